//! A connection to the status port: it carries one request, and never blocks the thread.

use super::assets;
use super::cores::{ANSWER_MAX, Cores};
use super::http::{self, Request, Response};
use super::pages::Page;
use super::socket::Socket;
use super::survey::Surveyor;
use super::views::{self, Views};
use super::visitor;
use bytes::buf::Chain;
use bytes::{Buf as _, Bytes};
use mio::net::TcpStream;
use pinion_runtime::{Instant, now};
use pinion_security::Gate;
use std::io::{self, IoSlice};
use std::time::Duration;

/// How long a client may take to send its request, and again to read the response.
const CLIENT_MAX: Duration = Duration::from_secs(10);
/// How long a request waits for the first view.
const VIEW_MAX: Duration = Duration::from_secs(8);
/// How long the refusal of a token takes.
const WRONG_TOKEN_PAUSE: Duration = Duration::from_secs(1);
/// Bytes that are read and discarded after the head of a request.
const DISCARDED_BYTES_MAX: usize = 1 << 20;

pub(super) struct Connection {
    stream: Socket,
    gate: Gate,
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
    /// The request is for the view of the cluster.
    Viewing {
        has_body: bool,
        accepts_gzip: bool,
        since: Instant,
    },
    /// The request has a wrong token. Its refusal waits.
    Refusing {
        response: Response,
        has_body: bool,
        at: Instant,
    },
    /// The rest of the response's head and body.
    Writing(Chain<Bytes, Bytes>),
    /// The client has yet to close. Closing a socket with unread bytes would reset the connection,
    /// and the client might lose the response.
    Closing {
        discarded: usize,
    },
    Closed,
}

impl Connection {
    pub(super) fn new(stream: TcpStream, gate: Gate) -> Self {
        let stream = Socket::new(stream, gate.credentials());
        Self { stream, gate, state: State::Reading(Vec::new()), deadline: now() + CLIENT_MAX }
    }

    /// When the connection must be polled even if nothing happens.
    pub(super) fn due(&self) -> Instant {
        match self.state {
            State::Waiting { since, .. } => since + ANSWER_MAX,
            State::Viewing { since, .. } => since + VIEW_MAX,
            State::Refusing { at, .. } => at,
            _ => self.deadline,
        }
    }

    fn waits_for_client(&self) -> bool {
        !matches!(self.state, State::Waiting { .. } | State::Viewing { .. })
    }

    /// Viewers may wait for seconds, and must not keep probes out.
    pub(super) fn may_be_replaced(&self) -> bool {
        !matches!(self.state, State::Waiting { .. })
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(self.state, State::Closed) || (self.waits_for_client() && self.deadline <= now())
    }

    /// Sends the page, if one was requested and the cores have reported or had their time.
    pub(super) fn answer(&mut self, cores: &mut Cores, views: &mut Views, survey: &mut Surveyor) {
        let (response, has_body) = match self.state {
            State::Waiting { page, has_body, since } if cores.refresh(since) => {
                if page.question().is_some_and(|question| !survey.refresh(question, since)) {
                    return;
                }
                (page.render(cores, &self.gate, survey), has_body)
            }
            State::Viewing { has_body, accepts_gzip, since } => match views.request(accepts_gzip) {
                Some(response) => (response, has_body),
                None if since.elapsed() < VIEW_MAX => return,
                None => (views::unavailable("the stores have not answered yet"), has_body),
            },
            State::Refusing { ref response, has_body, at } if at <= now() => {
                (response.clone(), has_body)
            }
            _ => return,
        };
        self.respond(&response, has_body);
        self.advance();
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
            State::Writing(rest) if !rest.has_remaining() => {
                self.stream.finish()?;
                self.state = State::Closing { discarded: 0 };
            }
            State::Writing(rest) => {
                let parts = [IoSlice::new(rest.first_ref()), IoSlice::new(rest.last_ref())];
                let written = self.stream.write_vectored(&parts)?;
                rest.advance(written);
            }
            State::Closing { discarded } => {
                let read = self.stream.read(&mut piece)?;
                *discarded += read;
                if read == 0 || *discarded > DISCARDED_BYTES_MAX {
                    self.state = State::Closed;
                }
            }
            State::Waiting { .. }
            | State::Viewing { .. }
            | State::Refusing { .. }
            | State::Closed => {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        Ok(())
    }

    fn begin(&mut self, request: &Request) {
        let (has_body, accepts_gzip) = (!request.is_head, request.accepts_gzip);
        if let Some(response) = visitor::refusal(&self.gate, &self.stream, request) {
            let pause = if request.token.is_some() { WRONG_TOKEN_PAUSE } else { Duration::ZERO };
            self.state = State::Refusing { response, has_body, at: now() + pause };
            return;
        }
        let path = request.target.split('?').next().unwrap_or_default();
        match Page::at(&request.target) {
            Some(page) => self.state = State::Waiting { page, has_body, since: now() },
            None if path == "/view.json" => {
                self.state = State::Viewing { has_body, accepts_gzip, since: now() };
            }
            None => {
                let file = assets::at(path).unwrap_or_else(|| Response::refusal(http::NOT_FOUND));
                self.respond(&file, has_body);
            }
        }
    }

    fn respond(&mut self, response: &Response, has_body: bool) {
        self.state = State::Writing(response.encode(has_body));
        self.deadline = now() + CLIENT_MAX;
    }
}
