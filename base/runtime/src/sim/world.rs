//! The simulated world: its time, its events to come, its hosts, and the loop that drives it.

use super::config::Config;
use super::host::Node;
use super::net::Network;
use super::random::{Random, nanos};
use super::task::{DRIVER, Tasks};
use super::time::Timer;
use super::trace::{EventKind, Trace};
use crate::dispatch::{self, Backend};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::task::Context;

/// Where code runs: a core of one incarnation of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    pub(super) host: usize,
    /// Which of the host's incarnations.
    pub(super) incarnation: u64,
    pub(super) core: u16,
    /// Whether what runs is the dropping of tasks that end with their core or host.
    pub(super) dying: bool,
}

/// The world and the location in it of the code that is running.
#[derive(Clone)]
pub(crate) struct Here {
    pub(super) world: Rc<World>,
    pub(super) location: Location,
}

impl std::fmt::Debug for Here {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.location.fmt(f)
    }
}

thread_local! {
    /// It holds a location while the thread's backend is [`Backend::Simulated`].
    static HERE: RefCell<Option<Here>> = const { RefCell::new(None) };
}

/// The simulated location of the running code; `None` on the real backend.
pub(crate) fn current() -> Option<Here> {
    if is_simulated() { HERE.with_borrow(Clone::clone) } else { None }
}

/// Whether the running code is simulated.
pub(crate) fn is_simulated() -> bool {
    Backend::current() == Backend::Simulated
}

/// Puts the location back that was current before.
pub(super) struct LocationGuard {
    back: Option<Here>,
    backend: Option<dispatch::BackendGuard>,
}

impl Drop for LocationGuard {
    fn drop(&mut self) {
        drop(self.backend.take());
        let left = HERE.replace(self.back.take());
        drop(left);
    }
}

/// What is to happen at a time.
pub(super) enum Event {
    /// A sleep is over.
    Timer(Weak<Timer>),
    /// A disk has done an operation.
    Disk { host: usize, request: u64 },
    /// The oldest packet of one direction of a connection arrives.
    Packet { connection: u64, to: usize },
    /// A connection attempt arrives.
    Connect { attempt: u64 },
    /// A connection attempt has waited long enough.
    ConnectTimeout { attempt: u64 },
    /// A host's power is cut.
    PowerCut { host: usize },
    /// A core with a capacity can run its next task.
    CoreFree(Location),
}

/// An event's position in the queue.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scheduled {
    at: u64,
    /// Events of the same time happen in the order in which they were scheduled.
    sequence: u64,
}

pub(super) struct World {
    pub(super) config: Config,
    pub(super) trace: Trace,
    pub(super) tasks: Tasks,
    pub(super) network: Network,
    /// What the simulated code draws.
    pub(super) numbers: Random,
    /// What decides disks' latencies and faults.
    pub(super) disk_chance: Random,
    choices: Random,
    hosts: RefCell<Vec<Rc<Node>>>,
    now: Cell<u64>,
    events: RefCell<BTreeMap<Scheduled, Event>>,
    scheduled: Cell<u64>,
}

impl World {
    pub(super) fn new(config: Config) -> Rc<Self> {
        let seed = config.seed;
        Rc::new(Self {
            trace: Trace::default(),
            tasks: Tasks::new(),
            network: Network::new(seed),
            numbers: Random::new(seed, 1),
            disk_chance: Random::new(seed, 2),
            choices: Random::new(seed, 3),
            hosts: RefCell::default(),
            now: Cell::new(0),
            events: RefCell::default(),
            scheduled: Cell::new(0),
            config,
        })
    }

    /// Nanoseconds since the world's beginning.
    pub(super) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(super) fn event(&self, kind: EventKind, numbers: [u64; 3]) {
        self.trace.event(self.now(), kind, numbers);
    }

    pub(super) fn schedule(&self, at: u64, event: Event) -> Scheduled {
        let _paused = super::meter::pause();
        let sequence = self.scheduled.get();
        self.scheduled.set(sequence + 1);
        let scheduled = Scheduled { at: at.max(self.now()), sequence };
        self.events.borrow_mut().insert(scheduled, event);
        scheduled
    }

    pub(super) fn cancel(&self, scheduled: Scheduled) {
        self.events.borrow_mut().remove(&scheduled);
    }

    pub(super) fn schedule_after(&self, delay_nanos: u64, event: Event) {
        self.schedule(self.now().saturating_add(delay_nanos), event);
    }

    pub(super) fn host(&self, id: usize) -> Rc<Node> {
        self.hosts.borrow()[id].clone()
    }

    pub(super) fn hosts(&self) -> Vec<Rc<Node>> {
        self.hosts.borrow().clone()
    }

    pub(super) fn add_host(self: &Rc<Self>, name: &str) -> Rc<Node> {
        let id = self.hosts.borrow().len();
        let node = Rc::new(Node::new(id, name, self));
        self.hosts.borrow_mut().push(node.clone());
        node
    }

    /// Whether tasks may run at `location`.
    pub(super) fn is_alive(&self, location: Location) -> bool {
        !location.dying && self.host(location.host).is_incarnation(location.incarnation)
    }

    /// Makes `location` the current one until what comes back is dropped.
    pub(super) fn enter(self: &Rc<Self>, location: Location) -> LocationGuard {
        let backend = Some(Backend::Simulated.enter());
        LocationGuard { back: HERE.replace(Some(Here { world: self.clone(), location })), backend }
    }

    /// Runs the world until `driver` is done. The driver runs at the current location.
    pub(super) fn drive<T>(self: &Rc<Self>, driver: impl Future<Output = T>) -> T {
        let mut value = None;
        self.drive_to_end(std::pin::pin!(async { value = Some(driver.await) }));
        value.expect("the driver has ended")
    }

    fn drive_to_end(self: &Rc<Self>, mut driver: Pin<&mut dyn Future<Output = ()>>) {
        let waker = self.tasks.wake_driver();
        loop {
            self.fire_due();
            let drawn = self.tasks.draw(&self.choices, |location, id| {
                self.host(location.host).park(location.core, id) || self.queue_on_core(location, id)
            });
            match drawn {
                Some(DRIVER) => {
                    self.tasks.begin_driver();
                    self.event(EventKind::Poll, [DRIVER, 0, 0]);
                    if driver.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                        return;
                    }
                }
                Some(id) => self.poll_task(id),
                None => {
                    self.advance();
                    continue;
                }
            }
            self.now.set(self.now() + nanos(self.config.poll_cost));
        }
    }

    /// Lets happen what is due.
    fn fire_due(self: &Rc<Self>) {
        loop {
            let event = match self.events.borrow_mut().first_entry() {
                Some(first) if first.key().at <= self.now() => Some(first.remove()),
                _ => None,
            };
            match event {
                None => return,
                Some(Event::Timer(timer)) => timer.upgrade().expect("a drop cancels it").fire(),
                Some(Event::Disk { host, request }) => self.host(host).disk.complete(self, request),
                Some(Event::Packet { connection, to }) => self.packet_arrives(connection, to),
                Some(Event::Connect { attempt }) => self.attempt_arrives(attempt),
                Some(Event::ConnectTimeout { attempt }) => self.attempt_times_out(attempt),
                Some(Event::PowerCut { host }) => self.power_cut(host),
                Some(Event::CoreFree(location)) => self.run_core(location),
            }
        }
    }

    /// Lets time pass to the next event.
    fn advance(&self) {
        let Some(next) = self.events.borrow().first_key_value().map(|(first, _)| first.at) else {
            panic!(
                "seed {}: nothing is ready and nothing will happen; {}",
                self.config.seed,
                self.waiting()
            );
        };
        assert!(
            next <= nanos(self.config.time_max),
            "seed {}: the run is not over after {:?} of virtual time; {}",
            self.config.seed,
            self.config.time_max,
            self.waiting()
        );
        self.now.set(next.max(self.now()));
    }

    /// How many tasks wait where.
    fn waiting(&self) -> String {
        let counts: Vec<_> = self
            .hosts()
            .iter()
            .map(|node| format!("{}: {}", node.name, self.tasks.count_on(node.id)))
            .collect();
        format!("tasks that wait: {}", counts.join(", "))
    }

    /// Drops all that still runs; to be called once, at the end.
    pub(super) fn tear_down(self: &Rc<Self>) {
        self.drop_tasks(|_| true);
        assert!(self.tasks.is_empty(), "what is dropped at the end starts nothing");
        let events = std::mem::take(&mut *self.events.borrow_mut());
        drop(events);
    }
}
