//! Identities for the simulator. Each end says who it is, and the other believes it.
//!
//! A greeting is the byte [`HANDSHAKE`], the length of a text, six bytes that a store without TLS
//! refuses, and the text: the subject's attributes with spaces between them, or nothing. Only
//! simulated credentials read one.

use crate::tls::HANDSHAKE;
use crate::{Digest, Error, Subject};
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _};
use pinion_runtime::net::TcpStream;
use std::io;

pub(crate) fn key_id(subject: &Subject) -> Digest {
    Digest::of(text(subject).as_bytes())
}

fn text(subject: &Subject) -> String {
    format!("{} {} {}", subject.cluster, subject.kind.unit(), subject.name)
}

pub(crate) async fn greet(
    socket: &mut TcpStream,
    own: Option<&Subject>,
    mark: Option<&[u8]>,
) -> io::Result<()> {
    let text = [own.map_or_default(text).as_bytes(), mark.unwrap_or_default()].concat();
    let length = u8::try_from(text.len()).map_err(io::Error::other)?;
    socket.write_all(&[&[HANDSHAKE, length, 1, 1, 0, 0, 0, 0], &text[..]].concat()).await
}

/// Reads a greeting whose first byte was read already.
pub(crate) async fn hear(socket: &mut TcpStream, first: u8) -> io::Result<Option<Subject>> {
    if first != HANDSHAKE {
        return Err(Error::NoTls.into());
    }
    let mut head = [0; 7];
    socket.read_exact(&mut head).await?;
    let mut text = vec![0; head[0].into()];
    socket.read_exact(&mut text).await?;
    let text = String::from_utf8_lossy(text.strip_suffix(crate::opening::ROUTES).unwrap_or(&text));
    let [cluster, unit, name] = text.split(' ').collect::<Vec<_>>()[..] else { return Ok(None) };
    Ok(Subject::parse(cluster, unit, name))
}
