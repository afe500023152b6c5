//! Passes on the tunnels of other stores.

use crate::connection_limit::ConnectionLimit;
use crate::core::Core;
use crate::frontend::connections::Connections;
use crate::frontend::connections::closes::{CloseReason, RemoteEnd};
use crate::frontend::connections::spread::peek_until;
use crate::transport::Dialer;
use futures_util::future::select;
use futures_util::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use pinion_capnp::ClientError;
use pinion_capnp::tunnel::Preamble;
use pinion_runtime::net::TcpStream;
use std::io;
use std::pin::pin;
use std::time::Duration;

/// How long a preamble is waited for. A store sends it at once.
const PREAMBLE_MAX: Duration = Duration::from_secs(1);
/// Connections that are waited for at a time. They cannot give their permits to others yet.
const WAITING_MAX: usize = 64;
/// The buffer of each direction.
const BUFFER_BYTES: usize = 32 << 10;

/// The preamble of a connection that is a tunnel. Nothing is taken from the socket. So many
/// connections are `waiting` for theirs already.
pub(super) async fn preamble_of(socket: &TcpStream, waiting: usize) -> Option<Preamble> {
    let judge = |first: &[u8]| {
        let has_magic = first.iter().zip(Preamble::MAGIC).all(|(got, magic)| got == magic);
        if has_magic { first.get(..Preamble::BYTES).map(Preamble::decode) } else { Some(None) }
    };
    let patience = if waiting > WAITING_MAX { Duration::ZERO } else { PREAMBLE_MAX };
    peek_until(socket, patience, judge).await.flatten()
}

/// Serves a tunnel until one of its ends closes it. It leads only to a store of the cluster.
pub(super) async fn serve(
    connections: &Connections,
    preamble: Preamble,
    near: TcpStream,
    permits: &ConnectionLimit,
) {
    let closes = &connections.closes;
    if connections.core.transport().ticket() != Some(preamble.ticket) {
        return closes.note(
            RemoteEnd::of(&near),
            CloseReason::Refused,
            &"a tunnel with a wrong ticket",
        );
    }
    let Some(_permit) = permits.take() else {
        let detail = "the store has no descriptor for a tunnel";
        return closes.note(RemoteEnd::of(&near), CloseReason::Descriptors, &detail);
    };
    if let Err(error) = pass_on(&connections.core, preamble, near).await {
        log::debug!("a tunnel to store {} has ended: {error}", preamble.store);
    }
}

async fn pass_on(core: &Core, to: Preamble, mut near: TcpStream) -> Result<(), ClientError> {
    near.read_exact(&mut [0; Preamble::BYTES]).await?;
    let dialer = Dialer::direct(core.transport(), to.store);
    let far = dialer.open(to.core, |address, credentials| {
        Box::pin(async move { Ok(credentials.step(1, TcpStream::connect(address)).await??) })
    });
    let ((from_near, to_near), (from_far, to_far)) = (near.split(), far.await?.split());
    let (there, back) = (pin!(copy(from_near, to_far)), pin!(copy(from_far, to_near)));
    Ok(select(there, back).await.factor_first().0?)
}

/// Unlike the library's, this flushes after each read.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match from.read(&mut buffer).await? {
            0 => return to.close().await,
            count => to.write_all(&buffer[..count]).await?,
        }
        to.flush().await?;
        if pinion_runtime::should_yield() {
            pinion_runtime::yield_now().await;
        }
    }
}
