//! A TCP relay in front of a store. It counts the bytes that travel ahead of a marked get.
//!
//! Those are the bytes of large messages on the get's own connection: towards the store from the
//! moment at which the client sends the get until it passes, and back until its answer passes. So
//! they include what waits in the buffers of both stores. The relay is as slow as a network of
//! 1 Gbit/s, because no queue would form on loopback.

use anyhow::Result;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{sleep, spawn};
use std::time::Duration;

/// The get and its answer contain these bytes.
pub(super) const MARK: &[u8] = b"a small get that the relay knows";
/// A larger message is another client's.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// A large message is passed on in such pieces, each in this time.
const PIECE_BYTES: usize = 64 << 10;
const PIECE_TIME: Duration = Duration::from_micros(500);
/// Segments of a message at most, as in Cap'n Proto's own readers.
const SEGMENTS_MAX: usize = 512;

#[derive(Clone)]
pub(super) struct Relay {
    target: SocketAddr,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Clone, Copy)]
enum Direction {
    ToStore,
    FromStore,
}

#[derive(Default)]
struct Counts {
    /// For each connection, the bytes towards the store since the get was announced.
    to_store: Vec<usize>,
    get: Get,
}

#[derive(Clone, Copy, Default)]
enum Get {
    #[default]
    Unsent,
    AtStore {
        connection: usize,
        bytes_ahead: usize,
    },
    Answered {
        bytes_ahead: usize,
    },
}

impl Relay {
    /// A store advertises only a host, so the relay has the store's port on another loopback host.
    pub(super) const HOST: &str = "127.0.0.2";

    /// Its threads end with the process.
    pub(super) fn start() -> Result<Self> {
        let target = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let listener = TcpListener::bind((Self::HOST, target.port()))?;
        let relay = Self { target, counts: Arc::default() };
        let accepting = relay.clone();
        spawn(move || {
            for client in listener.incoming().flatten() {
                // The store is not up yet, or no longer. The client sees its connection end.
                let _ = accepting.serve(client);
            }
        });
        Ok(relay)
    }

    /// Where the store has to listen.
    pub(super) fn target(&self) -> SocketAddr {
        self.target
    }

    /// Says that a client sends the marked get now.
    pub(super) fn expect_get(&self) {
        let mut counts = self.counts();
        counts.to_store.fill(0);
        counts.get = Get::Unsent;
    }

    /// `None` until the get's answer has passed.
    pub(super) fn bytes_ahead(&self) -> Option<usize> {
        match self.counts().get {
            Get::Answered { bytes_ahead } => Some(bytes_ahead),
            Get::Unsent | Get::AtStore { .. } => None,
        }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve(&self, client: TcpStream) -> io::Result<()> {
        let store = TcpStream::connect(self.target)?;
        let connection = self.counts().add_connection();
        for (mut from, mut to, direction) in [
            (client.try_clone()?, store.try_clone()?, Direction::ToStore),
            (store, client, Direction::FromStore),
        ] {
            to.set_nodelay(true)?;
            let relay = self.clone();
            spawn(move || {
                while relay.pass_message(&mut from, &mut to, connection, direction).is_ok() {}
                // The other end may be gone too.
                let _ = to.shutdown(Shutdown::Both);
            });
        }
        Ok(())
    }

    fn pass_message(
        &self,
        from: &mut impl Read,
        to: &mut impl Write,
        connection: usize,
        direction: Direction,
    ) -> io::Result<()> {
        let (mut header, mut left) = read_header(from)?;
        if left <= SMALL_BYTES_MAX {
            let mut body = vec![0; left];
            from.read_exact(&mut body)?;
            if body.windows(MARK.len()).any(|window| window == MARK) {
                self.counts().note_mark(connection, direction);
            }
            header.extend(body);
            return to.write_all(&header);
        }
        to.write_all(&header)?;
        let mut buffer = vec![0; PIECE_BYTES];
        while left > 0 {
            let piece = &mut buffer[..left.min(PIECE_BYTES)];
            from.read_exact(piece)?;
            sleep(PIECE_TIME);
            self.counts().note_large(connection, direction, piece.len());
            to.write_all(piece)?;
            left -= piece.len();
        }
        Ok(())
    }
}

impl Counts {
    fn add_connection(&mut self) -> usize {
        self.to_store.push(0);
        self.to_store.len() - 1
    }

    fn note_large(&mut self, of: usize, direction: Direction, bytes: usize) {
        match (direction, &mut self.get) {
            (Direction::ToStore, _) => self.to_store[of] += bytes,
            (Direction::FromStore, Get::AtStore { connection, bytes_ahead })
                if *connection == of =>
            {
                *bytes_ahead += bytes;
            }
            (Direction::FromStore, _) => {}
        }
    }

    fn note_mark(&mut self, of: usize, direction: Direction) {
        self.get = match (direction, self.get) {
            (Direction::ToStore, Get::Unsent) => {
                Get::AtStore { connection: of, bytes_ahead: self.to_store[of] }
            }
            (Direction::FromStore, Get::AtStore { connection, bytes_ahead })
                if connection == of =>
            {
                Get::Answered { bytes_ahead }
            }
            (_, get) => get,
        };
    }
}

/// Reads a message's table of segments. Returns it, and the bytes that follow.
fn read_header(from: &mut impl Read) -> io::Result<(Vec<u8>, usize)> {
    let mut first = [0; 4];
    from.read_exact(&mut first)?;
    let segments = u32::from_le_bytes(first) as usize + 1;
    if segments > SEGMENTS_MAX {
        return Err(io::Error::other("this is no message of Cap'n Proto"));
    }
    let mut header = first.to_vec();
    header.resize((4 + 4 * segments).next_multiple_of(8), 0);
    from.read_exact(&mut header[4..])?;
    let sizes = header[4..].as_chunks().0.iter().take(segments);
    let words: usize = sizes.map(|size| u32::from_le_bytes(*size) as usize).sum();
    Ok((header, 8 * words))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(body: &[u8]) -> Vec<u8> {
        let words = u32::try_from(body.len() / 8).unwrap();
        [&[0; 4], &words.to_le_bytes(), body].concat()
    }

    #[test]
    fn only_large_messages_ahead_on_the_same_connection_count() {
        let relay = Relay { target: (Ipv4Addr::LOCALHOST, 0).into(), counts: Arc::default() };
        let own = relay.counts().add_connection();
        let other = relay.counts().add_connection();
        let pass = |connection, direction, body: &[u8]| {
            let (sent, mut passed) = (message(body), Vec::new());
            relay.pass_message(&mut &sent[..], &mut passed, connection, direction).unwrap();
            assert_eq!(passed, sent);
        };
        let large = vec![0; 8000];
        pass(own, Direction::ToStore, &large);
        relay.expect_get();
        for direction in [Direction::ToStore, Direction::FromStore] {
            assert_eq!(relay.bytes_ahead(), None);
            pass(other, direction, &large);
            pass(own, direction, &large);
            pass(own, direction, &[0; 8]);
            pass(own, direction, MARK);
            pass(own, direction, &large);
        }
        assert_eq!(relay.bytes_ahead(), Some(2 * large.len()));
    }
}
