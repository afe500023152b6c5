//! Accepts the connections of clients and of other stores, and finds a permit for each.

use crate::connection_limit::{ConnectionLimit, ConnectionPermit};
use crate::frontend::connections::closes::{CloseReason, RemoteEnd};
use crate::frontend::connections::server::CoreServer;
use crate::frontend::connections::spread::Spreader;
use crate::frontend::connections::{Connections, tunnel};
use futures_util::future::{Either, select};
use pinion_capnp_server::Pool;
use pinion_engine::{ShortageWaits, WaitingStep};
use pinion_runtime::net::{TcpListener, TcpStream};
use pinion_runtime::time::timeout;
use std::io;
use std::rc::Rc;
use std::time::Duration;

/// How long a listener rests after a connection got no permit, at first and at most.
const REST: Duration = Duration::from_millis(20);
const REST_MAX: Duration = Duration::from_secs(1);
/// How often a listener looks whether a connection that has to leave has left.
const LEAVE_WAIT: Duration = Duration::from_millis(1);

/// A core's listener and its connections.
struct Listener {
    connections: Connections,
    server: Rc<CoreServer>,
    permits: ConnectionLimit,
    /// How many connections in a row got no permit, and how many in all.
    in_a_row: u32,
    refused: u64,
    /// Lets `cluster status` name the shortage.
    patience: ShortageWaits,
    waiting: Option<WaitingStep>,
}

impl Listener {
    /// The permit of a connection that was accepted. If none is free, another connection that is
    /// silent gives up its own: one of this core, or else one of another core.
    async fn acquire_permit(&self) -> Option<ConnectionPermit> {
        if let Some(permit) = self.try_permit() {
            return Some(permit);
        }
        if self.server.has_capacity() && self.server.end_handshake() {
            pinion_runtime::sleep(LEAVE_WAIT).await;
            if let Some(permit) = self.try_permit() {
                return Some(permit);
            }
        }
        // A pipe that ends frees no permit.
        while self.end_silent().await {
            if let Some(permit) = self.try_permit() {
                return Some(permit);
            }
        }
        None
    }

    async fn end_silent(&self) -> bool {
        evict_one(&self.server.pool).await || self.evict_elsewhere().await
    }

    fn try_permit(&self) -> Option<ConnectionPermit> {
        if self.server.has_capacity() { self.permits.take() } else { None }
    }

    /// Asks the other cores in turn to end a silent connection. Returns whether one did.
    async fn evict_elsewhere(&self) -> bool {
        if !self.server.has_capacity() {
            return false;
        }
        for core in self.connections.core.other_cores() {
            let asked = self.connections.core.call(core, async |connections: Connections| {
                if connections.server().is_some_and(|server| server.end_handshake()) {
                    pinion_runtime::sleep(LEAVE_WAIT).await;
                    return true;
                }
                let Some(pool) = connections.pool() else { return false };
                evict_one(pool).await
            });
            if matches!(timeout(REST_MAX, asked).await, Some(Ok(true))) {
                return true;
            }
        }
        false
    }

    /// Reports that a connection got no permit, and pauses. The pause grows with each such one.
    async fn rest(&mut self, why: &io::Error) {
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.refused += 1;
        let text = format!(
            "{} connections found no place since the start; {} are open on this core: {why}",
            self.refused,
            self.server.pool.len()
        );
        if self.refused.is_power_of_two() {
            log::warn!("{text}");
        }
        self.waiting = Some(self.patience.note(text));
        pinion_runtime::sleep((REST * self.in_a_row).min(REST_MAX)).await;
    }
}

/// Gives each connection that has a permit to whoever serves it.
struct Acceptor {
    connections: Connections,
    server: Rc<CoreServer>,
    spreader: Option<Rc<Spreader>>,
    permits: ConnectionLimit,
    /// Each connection whose first bytes are waited for holds a clone.
    waiting: Rc<()>,
}

impl Acceptor {
    fn admit(&self, stream: TcpStream, permit: ConnectionPermit) {
        match self.spreader.clone() {
            Some(spreader) => drop(pinion_runtime::spawn(spreader.spread(stream, permit))),
            None => self.server.clone().take(stream, self.connections.core.id(), Box::new(permit)),
        }
    }

    /// The same while other stores may open tunnels through this one.
    async fn sort(self: Rc<Self>, stream: TcpStream, permit: ConnectionPermit) {
        let waiting = self.waiting.clone();
        let preamble = tunnel::preamble_of(&stream, Rc::strong_count(&waiting)).await;
        drop(waiting);
        match preamble {
            Some(preamble) => {
                tunnel::serve(&self.connections, preamble, stream, &self.permits).await;
            }
            None => self.admit(stream, permit),
        }
    }
}

/// Lets a silent connection give up its permit, and waits until it has.
async fn evict_one(pool: &Pool) -> bool {
    let Some(leaving) = pool.evict_one() else { return false };
    let begun = pinion_runtime::now();
    while pool.has(leaving) && begun.elapsed() < REST_MAX {
        pinion_runtime::sleep(LEAVE_WAIT).await;
    }
    true
}

impl Connections {
    pub(crate) async fn accept_all(
        self,
        socket: TcpListener,
        server: Rc<CoreServer>,
        permits: ConnectionLimit,
    ) {
        let acceptor = Acceptor {
            connections: self.clone(),
            server: server.clone(),
            spreader: Spreader::new(&self, server.clone()),
            permits: permits.clone(),
            waiting: Rc::default(),
        };
        let acceptor = Rc::new(acceptor);
        let patience = self.core.engine().patience().clone();
        let connections = self.clone();
        let mut listener = Listener {
            connections,
            server,
            permits,
            in_a_row: 0,
            refused: 0,
            patience,
            waiting: None,
        };
        let mut closing = std::pin::pin!(self.core.shutdown().until_closing());
        loop {
            let accepted = {
                let accept = std::pin::pin!(socket.accept());
                match select(accept, &mut closing).await {
                    Either::Left((accepted, _)) => accepted,
                    Either::Right(_) => return,
                }
            };
            let (stream, permit) = match accepted {
                Ok(stream) => {
                    let Some(permit) = listener.acquire_permit().await else {
                        let why = io::Error::other("the store has no place for more");
                        let closes = &self.closes;
                        closes.note(RemoteEnd::of(&stream), CloseReason::Descriptors, &why);
                        drop(stream);
                        listener.rest(&why).await;
                        continue;
                    };
                    (stream, permit)
                }
                Err(error) => {
                    // The process may be out of descriptors. A silent connection then frees one.
                    listener.end_silent().await;
                    listener.rest(&error).await;
                    continue;
                }
            };
            listener.in_a_row = 0;
            listener.waiting = None;
            // Only a store that has issued a ticket looks for the preamble of a tunnel.
            match self.core.transport().ticket() {
                Some(_) => drop(pinion_runtime::spawn(acceptor.clone().sort(stream, permit))),
                None => acceptor.admit(stream, permit),
            }
        }
    }
}
