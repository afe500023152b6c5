//! The connections of a core that are not served yet. They are bounded in number and in time, and
//! the oldest gives way, so that those who never finish keep nobody out.

use futures_util::future::{Either, select};
use pinion_capnp::server::turn_away;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::net::TcpStream;
use pinion_runtime::time::timeout;
use pinion_security::audit::Event;
use pinion_security::{Error, Gate, Session, Stream};
use std::collections::VecDeque;
use std::time::Duration;

/// Handshakes of one core at most.
const HANDSHAKES_MAX: usize = 512;
/// How long one may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Dropping a sender ends its handshake.
#[derive(Default)]
pub(super) struct Handshakes(VecDeque<oneshot::Sender<()>>);

impl Handshakes {
    /// Begins one. The future gives the connection, unless that is refused or takes too long. A
    /// store without a gate takes it at once, and without a session.
    pub(super) fn begin(
        &mut self,
        gate: Option<Gate>,
        socket: TcpStream,
    ) -> impl Future<Output = Option<(Stream, Option<Session>)>> + use<> {
        self.0.retain(|handshake| !handshake.is_canceled());
        if self.0.len() >= HANDSHAKES_MAX {
            self.end_oldest();
        }
        let (sender, ended) = oneshot::channel();
        self.0.push_back(sender);
        async move {
            let Some(gate) = gate else { return Some((socket.into(), None)) };
            let opening = Box::pin(timeout(HANDSHAKE_MAX, open(&gate, socket)));
            let Either::Left((opened, _)) = select(opening, ended).await else { return None };
            opened?.map(|(stream, session)| (stream, Some(session)))
        }
    }

    /// Ends the oldest one, and returns whether there was any.
    pub(super) fn end_oldest(&mut self) -> bool {
        std::iter::from_fn(|| self.0.pop_front()).any(|handshake| !handshake.is_canceled())
    }
}

async fn open(gate: &Gate, socket: TcpStream) -> Option<(Stream, Session)> {
    let address = socket.peer_addr().ok();
    let (stream, proof) = match gate.credentials().accept(socket).await {
        Ok(accepted) => accepted,
        Err(error) => {
            if let Some(why) = Error::within(&error) {
                gate.audit().record(Event::LoginFailed, "", address, &why.to_string());
            }
            return None;
        }
    };
    match Session::open(gate, proof, address) {
        Ok(session) => Some((stream, session)),
        Err(why) => {
            // The peer may have left.
            drop(turn_away(stream, &why).await);
            None
        }
    }
}
