//! The end of a connection that an administrator has closed.

use futures_util::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use pinion_capnp::frame::SendBuffer;
use std::io;
use std::time::Duration;

/// How long the peer may take to read its last answers and the reason.
const LINGER_MAX: Duration = Duration::from_secs(1);
/// Bytes that are read and discarded at most, and at a time.
const DISCARDED_BYTES_MAX: usize = 1 << 20;
const PIECE_BYTES: usize = 2 << 10;

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket for S {}

/// Sends what is left, which ends with the reason, and gives the peer time to read it.
pub(super) async fn finish(stream: &mut dyn Socket, unsent: SendBuffer) {
    let finishing = std::pin::pin!(send_and_wait(stream, unsent));
    // The peer may have left.
    drop(pinion_runtime::time::timeout(LINGER_MAX, finishing).await);
}

async fn send_and_wait(stream: &mut dyn Socket, unsent: SendBuffer) -> io::Result<()> {
    stream.write_all(unsent.pending()).await?;
    drop(unsent);
    stream.close().await?;
    // Closing a socket with unread bytes resets the connection, which could overtake the reason.
    let mut piece = vec![0; PIECE_BYTES];
    let mut discarded = 0;
    while discarded < DISCARDED_BYTES_MAX {
        match stream.read(&mut piece).await? {
            0 => return Ok(()),
            count => discarded += count,
        }
    }
    std::future::pending().await
}
