//! Spreads the connections to a store's first port over its cores.
//!
//! A socket changes cores before a byte is read from it. So its handshake, its rights and all its
//! calls are on one core. Core 0 keeps the clients that route, and what no other core takes.
//!
//! Core 0 has no further port for those clients, because firewalls and neighbouring stores rely on
//! the range of ports.

use crate::connection_limit::ConnectionPermit;
use crate::core::Core;
use crate::frontend::connections::Connections;
use crate::frontend::connections::server::CoreServer;
use pinion_runtime::net::TcpStream;
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_security::opening;
use pinion_types::CoreId;
use std::io::ErrorKind;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// How long a client's first message is waited for. One that routes sends it at once.
const OPENING_MAX: Duration = Duration::from_millis(200);
/// Connections that are waited for at a time. They cannot give their permits to others yet.
const WAITING_MAX: usize = 64;
/// The first and the longest pause between two looks at the socket.
const PAUSE_MIN: Duration = Duration::from_micros(50);
const PAUSE_MAX: Duration = Duration::from_millis(10);
/// A core that takes longer to answer counts as stalled.
const ANSWER_MAX: Duration = Duration::from_millis(200);
/// Cores that are offered one connection at most.
const OFFERS_MAX: usize = 3;

pub(super) struct Spreader {
    connections: Connections,
    server: Rc<CoreServer>,
    /// One for each core. Each connection that was given to the core holds a clone.
    shares: Vec<Arc<CoreShare>>,
}

struct CoreShare {
    core: CoreId,
    /// The core has not answered in time, and has not run since.
    is_stalled: AtomicBool,
}

impl Spreader {
    /// `None` unless this is the first of several cores.
    pub(super) fn new(connections: &Connections, server: Rc<CoreServer>) -> Option<Rc<Self>> {
        let share = |core| Arc::new(CoreShare { core, is_stalled: AtomicBool::new(false) });
        let shares: Vec<_> = connections.core.all_cores().map(share).collect();
        let spreads = connections.core.id() == CoreId(0) && shares.len() > 1;
        spreads.then(|| Rc::new(Self { connections: connections.clone(), server, shares }))
    }

    /// Chooses the core that serves a connection, and hands the socket to it.
    pub(super) async fn spread(self: Rc<Self>, socket: TcpStream, permit: ConnectionPermit) {
        let own = self.connections.core.id();
        let is_crowded = Rc::strong_count(&self) > WAITING_MAX;
        let patience = if is_crowded { Duration::ZERO } else { OPENING_MAX };
        let share = if routes(&socket, patience).await { None } else { self.choose().await };
        let (core, held) =
            (share.as_ref().map_or(own, |share| share.core), Box::new((permit, share)));
        match if core == own { Err(socket) } else { socket.detach() } {
            Err(socket) => self.server.clone().take(socket, own, held),
            Ok(socket) => self.connections.core.tell(core, move |connections: &Connections| {
                if let Some((server, socket)) = connections.server().zip(socket.attach().ok()) {
                    server.take(socket, own, held);
                }
            }),
        }
    }

    /// The core with the fewest connections that answers and is below its limit.
    async fn choose(&self) -> Option<Arc<CoreShare>> {
        let mut asked = Vec::new();
        while asked.len() < OFFERS_MAX {
            let running = self.shares.iter().filter(|share| !share.is_stalled.load(Relaxed));
            let others = running.filter(|share| !asked.contains(&share.core));
            let share = others.min_by_key(|share| Arc::strong_count(share))?.clone();
            let core = share.core;
            let has_capacity = async |connections: Connections| {
                connections.server().is_some_and(|server| server.has_capacity())
            };
            match timeout(ANSWER_MAX, self.connections.core.call(core, has_capacity)).await {
                Some(Ok(true)) => return Some(share),
                Some(Ok(false)) => {}
                _ if share.is_stalled.swap(true, Relaxed) => {}
                _ => self
                    .connections
                    .core
                    .tell(core, move |_: &Core| share.is_stalled.store(false, Relaxed)),
            }
            asked.push(core);
        }
        None
    }
}

/// Whether the client has chosen core 0.
async fn routes(socket: &TcpStream, patience: Duration) -> bool {
    peek_until(socket, patience, opening::routes).await.unwrap_or(false)
}

/// Shows `judge` the first bytes of a connection as they arrive, until it knows enough. `None` if
/// the connection ends before, or takes too long.
pub(super) async fn peek_until<T>(
    socket: &TcpStream,
    patience: Duration,
    judge: impl Fn(&[u8]) -> Option<T>,
) -> Option<T> {
    let look = || {
        let mut first = [0; opening::SEARCHED_BYTES];
        match socket.peek(&mut first) {
            Ok(count @ 1..) => Ok(judge(&first[..count])),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            _ => Err(()),
        }
    };
    let begun = now();
    loop {
        match look().ok()? {
            None if begun.elapsed() < patience => {}
            found => return found,
        }
        sleep(begun.elapsed().clamp(PAUSE_MIN, PAUSE_MAX)).await;
    }
}
