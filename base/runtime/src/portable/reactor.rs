//! Waits for sockets, for the next timer and for other threads, all in one epoll.
//!
//! Events are edge-triggered: a socket counts as ready from an event until a call would block.

use super::alarm::Alarm;
use super::executor::core;
use crate::{Instant, now};
use mio::event::Source;
use mio::{Events, Interest, Registry, Token};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Events of one iteration at most. The others stay for the next iteration.
const EVENTS_MAX: usize = 1024;
/// The token of events that only end the sleep. A socket's token is its key in [`Sources`].
const WAKE_UP: Token = Token(usize::MAX);

/// A core's epoll.
pub(super) struct Reactor {
    poll: mio::Poll,
    events: Events,
    sources: Rc<Sources>,
    alarm: Alarm,
}

/// The sockets that a reactor watches.
pub(super) struct Sources {
    registry: Registry,
    all: RefCell<Slab<Rc<Readiness>>>,
}

/// What the reactor knows of a socket.
#[derive(Default)]
pub(super) struct Readiness {
    pub(super) read: Direction,
    pub(super) write: Direction,
    /// The peer has closed its side, or the connection has failed. No further event will say so.
    pub(super) has_ended: Cell<bool>,
}

/// Reading from a socket, or writing to it.
#[derive(Default)]
pub(super) struct Direction {
    /// A call would block until the next event.
    pub(super) is_blocked: Cell<bool>,
    /// Several tasks may accept from one listener.
    waiting: RefCell<Vec<Waker>>,
}

/// A socket that the core's reactor watches until this is dropped.
pub(super) struct Watched<S: Source> {
    pub(super) socket: S,
    pub(super) readiness: Rc<Readiness>,
    sources: Rc<Sources>,
    key: usize,
}

impl Reactor {
    pub(super) fn new() -> io::Result<Self> {
        let poll = mio::Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let alarm: Alarm = Alarm::new(&registry, WAKE_UP)?;
        let sources = Rc::new(Sources { registry, all: RefCell::default() });
        let events = Events::with_capacity(EVENTS_MAX);
        Ok(Self { poll, events, sources, alarm })
    }

    pub(super) fn sources(&self) -> Rc<Sources> {
        self.sources.clone()
    }

    /// Lets other threads end [`Self::wait`]. To be called once.
    pub(super) fn waker(&self) -> io::Result<mio::Waker> {
        mio::Waker::new(self.poll.registry(), WAKE_UP)
    }

    /// Wakes the tasks whose sockets have become ready.
    pub(super) fn look(&mut self) -> io::Result<()> {
        self.poll(Some(Duration::ZERO))
    }

    /// The same, but first sleeps until there is an event, or until `deadline` at the latest.
    pub(super) fn wait(&mut self, deadline: Option<Instant>) -> io::Result<()> {
        let now = now();
        let timeout: Option<Duration> = match deadline {
            Some(deadline) if deadline <= now => Some(Duration::ZERO),
            Some(deadline) => self.alarm.set(deadline, now)?,
            None => None,
        };
        self.poll(timeout)
    }

    fn poll(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return Ok(()),
            polled => polled?,
        }
        for event in &self.events {
            let Some(socket) = self.sources.all.borrow().get(event.token().0).cloned() else {
                continue;
            };
            let has_ended = event.is_read_closed() || event.is_error();
            socket.has_ended.update(|earlier| earlier || has_ended);
            if event.is_readable() || has_ended {
                socket.read.unblock();
            }
            if event.is_writable() || event.is_write_closed() || event.is_error() {
                socket.write.unblock();
            }
        }
        Ok(())
    }
}

impl Direction {
    /// Makes a call on the socket. If the call would block, the task is woken by the next event.
    pub(super) fn poll<T>(
        &self,
        context: &Context<'_>,
        mut call: impl FnMut() -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        while !self.is_blocked.get() {
            match call() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.is_blocked.set(true);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return Poll::Ready(result),
            }
        }
        let mut waiting = self.waiting.borrow_mut();
        if !waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            waiting.push(context.waker().clone());
        }
        Poll::Pending
    }

    fn unblock(&self) {
        self.is_blocked.set(false);
        self.waiting.borrow_mut().drain(..).for_each(Waker::wake);
    }
}

impl<S: Source> Watched<S> {
    pub(super) fn new(mut socket: S, interest: Interest) -> io::Result<Self> {
        let (sources, readiness) = (core().sources.clone(), Rc::<Readiness>::default());
        let key = sources.all.borrow().vacant_key();
        sources.registry.register(&mut socket, Token(key), interest)?;
        sources.all.borrow_mut().insert(readiness.clone());
        Ok(Self { socket, readiness, sources, key })
    }
}

impl<S: Source> Drop for Watched<S> {
    fn drop(&mut self) {
        // If this fails, the registration ends when the socket is closed.
        let _ = self.sources.registry.deregister(&mut self.socket);
        self.sources.all.borrow_mut().remove(self.key);
    }
}
