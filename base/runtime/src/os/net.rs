//! Listening sockets, and names of hosts through the system's resolver.

use crate::compiled_once;
use rustix::net::{RecvFlags, recv};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Lookups of names at the same time, of the whole process; each has a thread.
const LOOKUPS_MAX: usize = 16;

/// An idle connection is probed after a minute, because address translators forget it after a few.
/// It ends half a minute later if the other end is gone.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_mins(1))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

static LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// Asks the system's resolver, which blocks its thread: neither the core's nor the one helper
/// thread that the core's files need.
#[compiled_once]
pub(crate) async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    let (answer, answered) = futures_channel::oneshot::channel();
    if LOOKUPS.fetch_add(1, Ordering::Relaxed) >= LOOKUPS_MAX {
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        return Err(io::Error::new(
            io::ErrorKind::WouldBlock,
            format!("{LOOKUPS_MAX} host names are being looked up already"),
        ));
    }
    let name = name.to_owned();
    let lookup = std::thread::Builder::new().name("resolver".to_owned()).spawn(move || {
        let found = name.to_socket_addrs().map(Iterator::collect);
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        // The caller may have stopped waiting; ignore the error.
        let _ = answer.send(found);
    });
    if let Err(error) = lookup {
        LOOKUPS.fetch_sub(1, Ordering::Relaxed);
        return Err(error);
    }
    answered.await.unwrap_or_else(|_| Err(io::Error::other("the resolver's thread panicked")))
}

/// A listening socket that owns its port alone, and the address that it is bound to.
pub(crate) fn listen(address: SocketAddr) -> io::Result<(mio::net::TcpListener, SocketAddr)> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // SO_REUSEADDR lets a restarted store have its port back from connections in TIME_WAIT.
    // SO_REUSEPORT would let a second server steal connections in silence.
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit it.
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    socket.bind(&address.into())?;
    socket.listen(crate::net::BACKLOG_MAX)?;
    let address = socket
        .local_addr()?
        .as_socket()
        .ok_or_else(|| io::Error::other("a TCP socket without an IP address"))?;
    socket.set_nonblocking(true)?;
    Ok((mio::net::TcpListener::from_std(socket.into()), address))
}

/// Gives a socket that this process has connected its keepalives.
pub(crate) fn keep_alive(socket: BorrowedFd<'_>) -> io::Result<()> {
    SockRef::from(&socket).set_tcp_keepalive(&KEEPALIVE)
}

/// See [`TcpStream::peek`](crate::net::TcpStream::peek).
pub(crate) fn peek(socket: BorrowedFd<'_>, buffer: &mut [u8]) -> io::Result<usize> {
    Ok(recv(socket, buffer, RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0)
}
