//! The connections of a core that are not served yet. They are bounded in number and in time, and
//! the oldest gives way, so that those who never finish keep nobody out.

use crate::frontend::connections::closes::CloseReason;
use futures_util::future::{Either, select};
use pinion_capnp_server::reject_connection;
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

/// Why a connection has not come through its handshake.
pub(super) enum Unserved {
    /// The peer or the network has ended it.
    Left,
    /// The store has closed it, with this detail for the log.
    Closed(CloseReason, String),
}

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
    ) -> impl Future<Output = Result<(Stream, Option<Session>), Unserved>> + use<> {
        self.0.retain(|handshake| !handshake.is_canceled());
        if self.0.len() >= HANDSHAKES_MAX {
            self.end_oldest();
        }
        let (sender, ended) = oneshot::channel();
        self.0.push_back(sender);
        async move {
            let Some(gate) = gate else { return Ok((socket.into(), None)) };
            let mut barred = None;
            let opening = Box::pin(timeout(HANDSHAKE_MAX, open(&gate, socket, &mut barred)));
            let unserved = match select(opening, ended).await {
                Either::Left((Some(Ok((stream, session))), _)) => {
                    return Ok((stream, Some(session)));
                }
                Either::Left((Some(Err(unserved)), _)) => unserved,
                Either::Left((None, _)) => {
                    let detail = format!("no handshake within {HANDSHAKE_MAX:?}");
                    Unserved::Closed(CloseReason::Handshake, detail)
                }
                Either::Right(_) => {
                    let detail = "the store has too many connections, and this was the oldest \
                                  handshake";
                    Unserved::Closed(CloseReason::Descriptors, detail.to_owned())
                }
            };
            Err(barred.map_or(unserved, |why| Unserved::Closed(CloseReason::Refused, why)))
        }
    }

    /// Ends the oldest one, and returns whether there was any.
    pub(super) fn end_oldest(&mut self) -> bool {
        std::iter::from_fn(|| self.0.pop_front()).any(|handshake| !handshake.is_canceled())
    }
}

/// Sets `barred` before it turns a peer away, because that peer may stay until its time is over.
async fn open(
    gate: &Gate,
    socket: TcpStream,
    barred: &mut Option<String>,
) -> Result<(Stream, Session), Unserved> {
    let address = socket.peer_addr().ok();
    let (stream, proof) = match gate.credentials().accept(socket).await {
        Ok(accepted) => accepted,
        Err(error) => {
            let why = Error::within(&error).ok_or(Unserved::Left)?.to_string();
            gate.audit().record(Event::LoginFailed, "", address, &why);
            return Err(Unserved::Closed(CloseReason::Handshake, why));
        }
    };
    match Session::open(gate, proof, address) {
        Ok(session) => Ok((stream, session)),
        Err(why) => {
            *barred = Some(why.to_string());
            // The peer may have left.
            drop(reject_connection(stream, &why).await);
            Err(Unserved::Left)
        }
    }
}
