//! Gives each connection of a core its handshake, its task and the core's services.

use crate::core::Shard;
use crate::core::closes::Remote;
use crate::core::connections::Server;
use crate::core::pipe::Pipe;
use crate::core::slow_calls::SlowLog;
use crate::frontend::services::admin::StoreAdmin;
use crate::frontend::services::handshakes::{Handshakes, Unserved};
use crate::options::AcceptLimits;
use futures_util::future::Either;
use pinion_capnp::Limits;
use pinion_capnp::server::{Pool, Services, serve_from};
use pinion_runtime::net::TcpStream;
use pinion_runtime::{compiled_once, spawn};
use pinion_security::{Session, Stream};
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::rc::Rc;

/// Connections of one core.
const CONNECTIONS_MAX: usize = 10_000;

pub(crate) struct CoreServer {
    shard: Shard,
    admin: StoreAdmin,
    limits: Rc<Limits>,
    pub(super) pool: Rc<Pool>,
    handshakes: RefCell<Handshakes>,
}

impl CoreServer {
    /// Becomes the server of a core.
    pub(crate) fn install(shard: &Shard, admin: StoreAdmin, limits: AcceptLimits) -> Rc<Self> {
        let connections = &shard.0.connections;
        let pool = connections.pool.get_or_init(|| Pool::new(limits.connections_bytes_max)).clone();
        shard.0.metrics.accepts(pool.clone());
        SlowLog::install_relay(shard);
        pool.share_activity(connections.activity.borrow().clone());
        let (shard, limits) = (shard.clone(), Rc::new(limits.connection));
        let server = Rc::new(Self { shard, admin, limits, pool, handshakes: RefCell::default() });
        let weak = Rc::downgrade(&server);
        connections.server.get_or_init(|| weak);
        server
    }

    #[compiled_once(?Send)]
    async fn serve(
        &self,
        stream: Either<Stream, Pipe>,
        session: Option<Session>,
        remote: Remote,
        port: CoreId,
    ) {
        let (shard, admin) = (|| self.shard.clone(), self.admin.on_port_of(port));
        let services = Rc::new(Services { raw: shard(), admin, link: shard(), txn: shard() });
        let peer = match remote {
            Remote::Socket(address) => (address, StoreId(0)),
            Remote::Pipe => (None, self.shard.store()),
        };
        let served = serve_from(stream, peer, session, services, self.limits.clone(), &self.pool);
        if let Err(error) = served.await {
            let is_stopping = self.shard.0.shutdown.is_draining();
            self.shard.0.connections.closes.note_end(remote, &error, is_stopping);
        }
    }
}

impl Server for CoreServer {
    fn take(self: Rc<Self>, socket: TcpStream, port: CoreId, held: Box<dyn Send>) {
        let gate = self.shard.0.security.gate.clone();
        let remote = Remote::of(&socket);
        let handshake = self.handshakes.borrow_mut().begin(gate, socket);
        spawn(async move {
            match handshake.await {
                Ok((stream, session)) => {
                    self.serve(Either::Left(stream), session, remote, port).await;
                }
                Err(Unserved::Closed(reason, detail)) => {
                    self.shard.0.connections.closes.note(remote, reason, &detail);
                }
                Err(Unserved::Left) => {}
            }
            drop(held);
        });
    }

    fn open_pipe(self: Rc<Self>) -> Pipe {
        let (near, far) = Pipe::pair();
        spawn(async move {
            self.serve(Either::Right(far), None, Remote::Pipe, self.shard.core()).await;
        });
        near
    }

    fn has_room(&self) -> bool {
        self.pool.len() < CONNECTIONS_MAX
    }

    fn end_handshake(&self) -> bool {
        self.handshakes.borrow_mut().end_oldest()
    }
}
