//! A socket of the status port, with TLS if its first byte asks for it. It never blocks.

use mio::net::TcpStream;
use pinion_security::tls::{HANDSHAKE, ServerConnection};
use pinion_security::{Credentials, Mode, Proof};
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};

pub(super) struct Socket {
    stream: TcpStream,
    /// The store's credentials, until the first byte has come.
    undecided: Option<Credentials>,
    tls: Option<Box<ServerConnection>>,
}

impl Socket {
    pub(super) fn new(stream: TcpStream, credentials: &Credentials) -> Self {
        let undecided = (credentials.mode() != Mode::Plain).then(|| credentials.clone());
        Self { stream, undecided, tls: None }
    }

    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.stream.peer_addr().ok()
    }

    /// What the client has shown. `None` while the handshake is under way.
    pub(super) fn proof(&self) -> Option<Proof> {
        match &self.tls {
            Some(tls) if tls.is_handshaking() => None,
            Some(tls) => Proof::of(tls).ok(),
            None => Some(Proof::PLAIN),
        }
    }

    pub(super) fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(credentials) = &self.undecided {
            let mut first = [0];
            if self.stream.peek(&mut first)? == 1 && first == [HANDSHAKE] {
                self.tls = Some(Box::new(credentials.server()?));
            }
            self.undecided = None;
        }
        let Some(tls) = &mut self.tls else { return self.stream.read(buffer) };
        loop {
            send(tls, &mut self.stream)?;
            match tls.reader().read(buffer) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
            tls.read_tls(&mut self.stream)?;
            if let Err(error) = tls.process_new_packets() {
                // The alert says why.
                drop(send(tls, &mut self.stream));
                return Err(io::Error::other(error));
            }
        }
    }

    pub(super) fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return self.stream.write_vectored(parts) };
        send(tls, &mut self.stream)?;
        tls.writer().write_vectored(parts)
    }

    /// Sends the rest, and ends this direction. Later reads give bytes that mean nothing.
    pub(super) fn finish(&mut self) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
            send(tls, &mut self.stream)?;
        }
        self.tls = None;
        self.stream.shutdown(Shutdown::Write)
    }
}

fn send(tls: &mut ServerConnection, stream: &mut TcpStream) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(stream)?;
    }
    Ok(())
}
