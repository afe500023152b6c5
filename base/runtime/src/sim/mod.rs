//! The simulator: every core of every store on one thread, in virtual time, from one seed.
//!
//! A world has hosts. Each has a disk that loses, tears and reorders what was not synced when its
//! power is cut, an address on a network that delays, cuts and partitions, and clocks that drift
//! and jump. Nothing in it touches a file, a socket, a thread or a clock of the real machine; the
//! same seed gives the same run, event by event, which [`Simulation::trace_hash`] shows.
//!
//! ```
//! use pinion_runtime::sim;
//! use pinion_types::CoreId;
//! use std::time::Duration;
//!
//! let survived = sim::run(sim::Config::new(7), |simulation| {
//!     let host = simulation.add_host("store-1");
//!     simulation.block_on(async {
//!         host.spawn_core(CoreId(0), async {
//!             pinion_runtime::fs::create_dir_all("/data").await?;
//!             pinion_runtime::fs::sync_dir("/").await?;
//!             pinion_runtime::fs::write_atomically("/data/name", b"kept").await
//!         })
//!         .await;
//!         host.crash();
//!         host.start();
//!         host.spawn_core(CoreId(0), pinion_runtime::fs::read("/data/name")).await
//!     })
//! });
//! assert_eq!(survived.unwrap().unwrap(), b"kept");
//! ```
//!
//! Invariants:
//! - Time passes only when no task is ready, but for the cost of a poll ([`Config::poll_cost`]).
//!   A test may also give a host's cores a capacity, which their tasks then wait for.
//! - Which ready task is polled next is drawn from the seed over their ids, so that the order of
//!   wakes within a poll decides nothing.
//! - An operation of a disk, once begun, ends by itself: dropping its future makes a write late,
//!   not undone.
//! - A core's tasks end with its main future, and a host's with the host: they are dropped, in the
//!   order of their ids.
//!
//! Cost: an operation of a disk on a block takes under a microsecond of real time in an optimised
//! build, two in a test build; a world that does nothing takes 30.

mod clock;
mod config;
mod disk;
pub(crate) mod fs;
mod hash_state;
mod host;
mod host_disk;
pub mod meter;
pub(crate) mod net;
mod network;
mod processor;
mod random;
pub(crate) mod task;
mod time;
mod trace;
mod world;

pub use config::{Config, CrashOdds};
pub use disk::{DiskCopy, DiskError, Failing, IoCounts};
pub use host::{CoreHandle, Host};
pub(crate) use world::{current, is_simulated};

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;
use world::{Location, LocationGuard, World};

/// Stack of a simulation's thread: what is not used costs nothing.
const STACK_BYTES: usize = 16 << 20;

thread_local! {
    /// Each world has a thread of its own.
    static WORK_COST: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Sets the processor time that the cores of this world [report](crate::usage) for each unit of
/// work. It is zero at first, so that no core seems busy. No virtual time passes for it.
pub fn set_work_cost(cost: Duration) {
    WORK_COST.set(cost);
}

pub(crate) fn work_cost() -> Duration {
    WORK_COST.get()
}

/// Makes a world from `config` and hands it to `body`, on a thread of its own: std's hash maps take
/// their order from the thread, and this one's from the seed. A panic in `body` or in any task
/// comes out of this function; the thread's name, which is in the message, tells the seed.
pub fn run<T: Send>(config: Config, body: impl FnOnce(&Simulation) -> T + Send) -> T {
    let (mut body, mut value) = (Some(body), None);
    run_on_thread(config, &mut |simulation| value = body.take().map(|body| body(simulation)));
    value.expect("the thread has ended")
}

fn run_on_thread(config: Config, body: &mut (dyn FnMut(&Simulation) + Send)) {
    let seed = config.seed;
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .name(format!("seed-{seed}"))
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, move || {
                hash_state::seed_this_thread(seed);
                body(&Simulation::new(config));
            })
            .expect("the operating system gives a thread");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
}

/// A simulated world in the hands of a test.
pub struct Simulation {
    world: Rc<World>,
    driver: Host,
    /// Dropped after the world was torn down.
    _entered: LocationGuard,
}

/// Where and when the running code is, for a line of a log: virtual time in seconds, the host's
/// number, its incarnation, and the core. `None` on a real backend.
pub fn whereabouts() -> Option<String> {
    let world::Here { world, location } = current()?;
    let seconds = Duration::from_nanos(world.now()).as_secs_f64();
    Some(format!(
        "{seconds:.6} host {}.{} core {}",
        location.host, location.incarnation, location.core
    ))
}

impl Simulation {
    fn new(config: Config) -> Self {
        assert!(!is_simulated(), "there is no world within a world");
        let world = World::new(config);
        let node = world.add_host("driver");
        let location =
            Location { host: node.id, incarnation: node.incarnation(), core: 0, dying: false };
        let entered = world.enter(location);
        Self { driver: Host { world: world.clone(), node }, world, _entered: entered }
    }

    /// A new host, up, with an empty disk.
    pub fn add_host(&self, name: &str) -> Host {
        let node = self.world.add_host(name);
        Host { world: self.world.clone(), node }
    }

    /// The host on which the driver's own code runs. It has a disk and an address like any other.
    pub fn driver(&self) -> &Host {
        &self.driver
    }

    /// Runs the world until `driver` is done. What it spawned goes on when the world next runs.
    ///
    /// # Panics
    /// When a task panics, when nothing is left that could ever wake the driver, or after
    /// [`Config::time_max`].
    pub fn block_on<T>(&self, driver: impl Future<Output = T>) -> T {
        self.world.drive(driver)
    }

    /// Runs the world for `duration` of virtual time.
    pub fn run_for(&self, duration: Duration) {
        self.block_on(crate::sleep(duration));
    }

    /// Runs the world until `done` says so, which is asked every `interval` of virtual time.
    pub fn run_until(&self, interval: Duration, mut done: impl FnMut() -> bool) {
        self.block_on(async {
            while !done() {
                crate::sleep(interval).await;
            }
        });
    }

    /// Virtual time since the world began.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.world.now())
    }

    /// The hash of all that has happened: polls, operations of disks with their data, packets,
    /// faults, each with its time.
    pub fn trace_hash(&self) -> u64 {
        self.world.trace.hash()
    }

    /// How many events have gone into the hash.
    pub fn events(&self) -> u64 {
        self.world.trace.events()
    }

    /// A random number from the seed, for the test's own choices.
    pub fn random_u64(&self) -> u64 {
        self.world.numbers.next()
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        self.world.tear_down();
    }
}
