//! A connection to the status port: it carries one request, and never blocks the thread.

use super::cores::{ANSWER_MAX, Cores};
use super::http::{self, Request, Response};
use super::pages::Page;
use bytes::{Buf as _, Bytes};
use mio::net::TcpStream;
use pinion_runtime::{Instant, now};
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::time::Duration;

/// How long a client may take to send its request, and again to read the response.
const CLIENT_MAX: Duration = Duration::from_secs(10);
/// Bytes that are read and discarded after the head of a request.
const DISCARDED_BYTES_MAX: usize = 1 << 20;

pub(super) struct Connection {
    stream: TcpStream,
    state: State,
    deadline: Instant,
}

enum State {
    /// The head of the request, as far as it has arrived.
    Reading(Vec<u8>),
    /// The page needs reports that the cores have made after `since`.
    Waiting {
        page: Page,
        has_body: bool,
        since: Instant,
    },
    /// The rest of the response.
    Writing(Bytes),
    /// The client has yet to close. Closing a socket with unread bytes would reset the connection,
    /// and the client might lose the response.
    Closing {
        discarded: usize,
    },
    Closed,
}

impl Connection {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, state: State::Reading(Vec::new()), deadline: now() + CLIENT_MAX }
    }

    /// When the connection needs a turn even if nothing happens.
    pub(super) fn due(&self) -> Instant {
        match self.state {
            State::Waiting { since, .. } => since + ANSWER_MAX,
            _ => self.deadline,
        }
    }

    pub(super) fn waits_for_client(&self) -> bool {
        !matches!(self.state, State::Waiting { .. })
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(self.state, State::Closed) || (self.waits_for_client() && self.deadline <= now())
    }

    /// Sends the page, if one was requested and the cores have reported or had their time.
    pub(super) fn answer(&mut self, cores: &mut Cores) {
        if let State::Waiting { page, has_body, since } = self.state
            && cores.refresh(since)
        {
            self.respond(&page.render(cores), has_body);
            self.advance();
        }
    }

    /// Reads and writes as much as the socket allows.
    pub(super) fn advance(&mut self) {
        loop {
            match self.step().map_err(|error| error.kind()) {
                Ok(()) | Err(io::ErrorKind::Interrupted) => {}
                Err(io::ErrorKind::WouldBlock) => return,
                Err(_) => self.state = State::Closed,
            }
        }
    }

    fn step(&mut self) -> io::Result<()> {
        let mut piece = [0; 4096];
        match &mut self.state {
            State::Reading(head) => {
                let read = self.stream.read(&mut piece)?;
                head.extend_from_slice(&piece[..read]);
                match http::parse(head) {
                    Ok(Some(request)) => self.begin(&request),
                    Ok(None) if read > 0 => {}
                    Ok(None) => self.respond(&Response::refusal(http::BAD_REQUEST), true),
                    Err(status) => self.respond(&Response::refusal(status), true),
                }
            }
            State::Writing(rest) if rest.is_empty() => {
                self.stream.shutdown(Shutdown::Write)?;
                self.state = State::Closing { discarded: 0 };
            }
            State::Writing(rest) => {
                let written = self.stream.write(rest)?;
                rest.advance(written);
            }
            State::Closing { discarded } => {
                let read = self.stream.read(&mut piece)?;
                *discarded += read;
                if read == 0 || *discarded > DISCARDED_BYTES_MAX {
                    self.state = State::Closed;
                }
            }
            State::Waiting { .. } | State::Closed => return Err(io::ErrorKind::WouldBlock.into()),
        }
        Ok(())
    }

    fn begin(&mut self, request: &Request) {
        let has_body = !request.is_head;
        match Page::at(&request.target) {
            Some(page) => self.state = State::Waiting { page, has_body, since: now() },
            None => self.respond(&Response::refusal(http::NOT_FOUND), has_body),
        }
    }

    fn respond(&mut self, response: &Response, has_body: bool) {
        self.state = State::Writing(response.encode(has_body).into());
        self.deadline = now() + CLIENT_MAX;
    }
}
