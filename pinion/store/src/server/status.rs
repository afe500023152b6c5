//! The status port of a store: `/metrics` for Prometheus, `/healthz` for a supervisor that restarts
//! a store that hangs, `/readyz` for a load balancer, and the live view at `/` for people.
//!
//! A thread of its own serves the port, so the pages answer whichever core stalls. It uses epoll:
//! an executor would take locked memory from the cores.
//!
//! - [`cores`]: how the thread gets reports from the cores;
//! - [`pages`]: what the pages make of the reports;
//! - [`catch_up`], [`budget`]: the probes for rollouts and for Kubernetes;
//! - [`survey`], [`source`]: how those probes and the view ask the cluster;
//! - [`assets`], [`views`]: the files and the data of the live view;
//! - [`connection`], [`http`]: one request and its response;
//! - [`socket`], [`visitor`]: TLS, and who may see the pages.

mod assets;
mod budget;
mod catch_up;
mod connection;
mod cores;
mod http;
mod pages;
mod socket;
mod source;
mod survey;
mod views;
mod visitor;

pub(super) use cores::Reporter;
pub(super) use source::Source;

use crate::config::Config;
use connection::Connection;
use cores::Cores;
use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use pinion_runtime::{Instant, now};
use pinion_security::{Gate, Mode};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use survey::Surveyor;
use views::Views;

/// Connections at a time. A new one beyond that replaces the oldest that waits for its client.
const CONNECTIONS_MAX: usize = 256;
/// The connections get one in so many of the process's file descriptors, but at least
/// [`CONNECTIONS_MIN`].
const DESCRIPTORS_SHARE: u64 = 32;
const CONNECTIONS_MIN: usize = 4;
/// Connections that the kernel keeps until they are accepted.
const BACKLOG: i32 = 1024;
/// How long the listener rests after a connection could not be accepted.
const REST: Duration = Duration::from_millis(100);

const LISTENER: Token = Token(0);
const WAKER: Token = Token(1);

/// The thread that serves the status port. Dropping this closes the port.
pub(super) struct StatusPort {
    pub(super) address: SocketAddr,
    reporter: Reporter,
    waker: Arc<Waker>,
    stops: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl StatusPort {
    /// Begins to serve the pages. It fails if the settings name an address that the store cannot
    /// have. If only the default address is taken, the store does without the pages, and says so.
    pub(super) fn open(
        config: &Config,
        open_files_max: u64,
        source: Source,
    ) -> anyhow::Result<Option<Self>> {
        let share = usize::try_from(open_files_max / DESCRIPTORS_SHARE).unwrap_or(usize::MAX);
        let connections_max = share.clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        let address = config.status_address();
        let why = match Self::try_open(address, config.core_count(), connections_max, source) {
            Ok(port) => return Ok(Some(port)),
            Err(error) => {
                format!("cannot listen on {address}: {error}. Choose another address with --status")
            }
        };
        anyhow::ensure!(config.status.is_none(), "the status pages {why}");
        log::warn!("there are no status pages: {why}");
        Ok(None)
    }

    fn try_open(
        address: SocketAddr,
        cores: usize,
        connections_max: usize,
        source: Source,
    ) -> io::Result<Self> {
        let (poll, mut listener) = (Poll::new()?, TcpListener::bind(address)?);
        socket2::SockRef::from(&listener).listen(BACKLOG)?;
        let address = listener.local_addr()?;
        poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (cores, reporter) = Cores::new(cores, waker.clone());
        let stops = Arc::new(AtomicBool::new(false));
        let is_plain = source.gate.credentials().mode() == Mode::Plain;
        let scheme = if is_plain { "http" } else { "https" };
        let server = Server {
            gate: source.gate.clone(),
            poll,
            listener,
            accept_at: None,
            connections: BTreeMap::new(),
            connections_max,
            last_token: WAKER,
            cores,
            survey: Surveyor::new(source.clone(), waker.clone()),
            views: Views::new(source, waker.clone()),
            stops: stops.clone(),
        };
        let thread = std::thread::Builder::new().name("status".to_owned()).spawn(move || {
            if let Err(error) = server.run() {
                log::error!("the status pages are no longer served: {error}");
            }
        })?;
        log::info!("metrics are at {scheme}://{address}/metrics");
        log::info!("the live view is at {scheme}://{address}/");
        Ok(Self { address, reporter, waker, stops, thread: Some(thread) })
    }

    /// The means for one core to report to the pages.
    pub(super) fn reporter(&self) -> Reporter {
        self.reporter.clone()
    }
}

impl Drop for StatusPort {
    fn drop(&mut self) {
        self.stops.store(true, Ordering::Release);
        if let (Ok(()), Some(thread)) = (self.waker.wake(), self.thread.take()) {
            // A panic of the thread was printed when it happened.
            let _ = thread.join();
        }
    }
}

struct Server {
    gate: Gate,
    poll: Poll,
    listener: TcpListener,
    /// When to accept again, if the listener may have more connections.
    accept_at: Option<Instant>,
    /// The oldest comes first.
    connections: BTreeMap<Token, Connection>,
    connections_max: usize,
    last_token: Token,
    cores: Cores,
    survey: Surveyor,
    views: Views,
    stops: Arc<AtomicBool>,
}

impl Server {
    fn run(mut self) -> io::Result<()> {
        let mut events = Events::with_capacity(CONNECTIONS_MAX);
        while !self.stops.load(Ordering::Acquire) {
            let due = self.connections.values().map(Connection::due).chain(self.accept_at).min();
            match self.poll.poll(&mut events, due.map(|due| due.since(now()))) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            for event in &events {
                if event.token() == LISTENER {
                    self.accept_at = Some(now());
                } else if let Some(connection) = self.connections.get_mut(&event.token()) {
                    connection.advance();
                }
            }
            self.cores.receive();
            self.views.receive();
            self.survey.receive();
            for connection in self.connections.values_mut() {
                connection.answer(&mut self.cores, &mut self.views, &mut self.survey);
            }
            self.connections.retain(|_, connection| !connection.is_over());
            if self.accept_at.is_some_and(|at| at <= now()) {
                self.accept_at = match self.accept() {
                    Ok(()) => Some(now()),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
                    Err(_) => Some(now() + REST),
                };
            }
        }
        Ok(())
    }

    /// Accepts one connection. The next iteration reads its request before another can replace it.
    fn accept(&mut self) -> io::Result<()> {
        let mut replaced = None;
        if self.connections.len() >= self.connections_max {
            let oldest = self.connections.iter().find(|(_, open)| open.may_be_replaced());
            // If all wait for the cores, they are answered within a second.
            replaced = Some(*oldest.ok_or(io::ErrorKind::ResourceBusy)?.0);
        }
        let (mut stream, _) = self.listener.accept()?;
        if let Some(token) = replaced {
            self.connections.remove(&token);
        }
        self.last_token.0 += 1;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut stream, self.last_token, interest)?;
        self.connections.insert(self.last_token, Connection::new(stream, self.gate.clone()));
        Ok(())
    }
}
