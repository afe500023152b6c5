//! Gives each connection of a core its handshake, its task and the core's services.

use crate::cluster::own_client::LocalServer;
use crate::cluster::pipe::Pipe;
use crate::core::slow_calls::SlowLog;
use crate::frontend::connections::Connections;
use crate::frontend::connections::closes::RemoteEnd;
use crate::frontend::connections::handshakes::{Handshakes, Unserved};
use crate::frontend::services::admin::StoreAdmin;
use crate::options::AcceptLimits;
use futures_util::future::Either;
use pinion_capnp::Limits;
use pinion_capnp_server::{Origin, Pool, Services, serve};
use pinion_runtime::net::TcpStream;
use pinion_runtime::{compiled_once, spawn};
use pinion_security::{Session, Stream};
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::rc::Rc;

/// Connections of one core.
const CONNECTIONS_MAX: usize = 10_000;

pub(crate) struct CoreServer {
    connections: Connections,
    admin: StoreAdmin,
    limits: Rc<Limits>,
    pub(super) pool: Rc<Pool>,
    handshakes: RefCell<Handshakes>,
}

impl CoreServer {
    /// Becomes the server of a core.
    pub(crate) fn install(
        connections: &Connections,
        admin: StoreAdmin,
        limits: AcceptLimits,
    ) -> Rc<Self> {
        let pool = connections.calls.open_pool(limits.connections_bytes_max).clone();
        connections.core.metrics().accepts(pool.clone());
        SlowLog::install_relay(&connections.core);
        pool.share_activity(connections.activity.borrow().clone());
        let limits = Rc::new(limits.connection);
        let server = Rc::new(Self {
            connections: connections.clone(),
            admin,
            limits,
            pool,
            handshakes: RefCell::default(),
        });
        connections.server.get_or_init(|| Rc::downgrade(&server));
        server.connections.cluster.set_local_server(Rc::<Self>::downgrade(&server));
        server
    }

    #[compiled_once(?Send)]
    async fn serve(
        &self,
        stream: Either<Stream, Pipe>,
        session: Option<Session>,
        remote: RemoteEnd,
        port: CoreId,
    ) {
        let (service, admin) = (|| self.connections.services.clone(), self.admin.on_port_of(port));
        let services = Rc::new(Services {
            raw: service(),
            admin,
            link: service(),
            txn: service(),
            watch: service(),
        });
        let (address, store) = match remote {
            RemoteEnd::Socket(address) => (address, StoreId(0)),
            RemoteEnd::Pipe => (None, self.connections.core.store()),
        };
        let origin = Origin { address, store, session };
        let served = serve(stream, origin, services, self.limits.clone(), &self.pool);
        if let Err(error) = served.await {
            let is_stopping = self.connections.core.shutdown().is_draining();
            self.connections.closes.note_end(remote, &error, is_stopping);
        }
    }

    /// Serves a socket that was accepted on the port of a core. `held` lives as long as it does.
    pub(super) fn take(self: Rc<Self>, socket: TcpStream, port: CoreId, held: Box<dyn Send>) {
        let gate = self.connections.core.gate().cloned();
        let remote = RemoteEnd::of(&socket);
        let handshake = self.handshakes.borrow_mut().begin(gate, socket);
        spawn(async move {
            match handshake.await {
                Ok((stream, session)) => {
                    self.serve(Either::Left(stream), session, remote, port).await;
                }
                Err(Unserved::Closed(reason, detail)) => {
                    self.connections.closes.note(remote, reason, &detail);
                }
                Err(Unserved::Left) => {}
            }
            drop(held);
        });
    }

    /// Whether the core may have another connection.
    pub(super) fn has_capacity(&self) -> bool {
        self.pool.len() < CONNECTIONS_MAX
    }

    /// Ends the oldest handshake, and returns whether there was one.
    pub(super) fn end_handshake(&self) -> bool {
        self.handshakes.borrow_mut().end_oldest()
    }
}

impl LocalServer for CoreServer {
    fn open_pipe(self: Rc<Self>) -> Pipe {
        let (near, far) = Pipe::pair();
        spawn(async move {
            self.serve(Either::Right(far), None, RemoteEnd::Pipe, self.connections.core.id()).await;
        });
        near
    }
}
