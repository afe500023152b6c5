//! The services of the whole cluster, which run on the leader of the system region.
//!
//! - `oracle`: timestamps, the cluster's time, and the safe points;
//! - `scheduler`: where regions are kept and led, and which ones merge;
//! - `leases`: grants, prolongs and ends leases;
//! - `quotas`: finds the quotas that are exceeded;
//! - `stores`, `formats`, `access`, `restores`, `backups`: the other records of the cluster.
//!
//! A [`Coordinator`] serves one term on one core. A call may hold it for longer, but its
//! [`SystemRegion`] then refuses to confirm and to write. So no service compares terms.

mod access;
mod backups;
mod formats;
mod generations;
mod leases;
mod oracle;
mod quotas;
mod region;
mod restores;
mod scheduler;
mod stores;

pub(crate) use oracle::spans_of;
pub(crate) use region::{KeyRange, SystemRegion};
pub(crate) use scheduler::{MERGE_BUSY, named};

use crate::replica::clock::{monotonic, wall_time};
use crate::transport::Transport;
use futures_util::future::{join4, select};
use pinion_capnp::txn::Cycle;
use pinion_scheduler::WallClocks;
use pinion_txn::deadlock::Detector;
use pinion_txn::deadlock::Wait;
use pinion_types::{Refusal, StoreId};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// The most attempts to change an entry while other changes come first.
const TRIES_MAX: usize = 100;
/// How long a caller should wait if nobody leads the system region.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(50);

pub(crate) struct Coordinator<R> {
    region: R,
    this: Weak<Self>,
    carryover: Rc<Carryover>,
    oracle: oracle::Oracle,
    safe_points: oracle::safe_points::SafePointKeeper,
    scheduler: scheduler::Scheduler,
    leases: leases::Leases,
    formats: formats::Adoption,
    quotas: quotas::QuotaMeter,
    last_backup: backups::LastBackup,
    deadlocks: RefCell<Detector>,
}

/// A core's coordinator, if it has one.
pub(crate) struct CoordinatorSlot<R> {
    current: RefCell<Weak<Coordinator<R>>>,
    carryover: Rc<Carryover>,
}

/// The state that outlives a term.
#[derive(Default)]
struct Carryover {
    /// The wall clocks of the stores that have reported to this core.
    clocks: RefCell<WallClocks>,
    timestamps_issued: Cell<u64>,
    operators_begun: Cell<u64>,
}

impl<R: SystemRegion> CoordinatorSlot<R> {
    pub(crate) fn new() -> Self {
        Self { current: RefCell::default(), carryover: Rc::default() }
    }

    pub(crate) fn get(&self) -> Option<Rc<Coordinator<R>>> {
        self.current.borrow().upgrade().filter(|it| it.region.is_current())
    }

    /// Makes the coordinator of a new term. A task owns it, because `region` owns this slot.
    pub(crate) fn begin(&self, region: R) -> Rc<Coordinator<R>> {
        let new = Rc::new_cyclic(|this| Coordinator {
            region,
            this: this.clone(),
            carryover: self.carryover.clone(),
            oracle: oracle::Oracle::default(),
            safe_points: oracle::safe_points::SafePointKeeper::default(),
            scheduler: scheduler::Scheduler::default(),
            leases: leases::Leases::default(),
            formats: formats::Adoption::default(),
            quotas: quotas::QuotaMeter::default(),
            last_backup: backups::LastBackup::default(),
            deadlocks: RefCell::default(),
        });
        self.current.replace(Rc::downgrade(&new));
        new.spawn(async |this| this.region.ended().await);
        new
    }

    pub(crate) fn timestamps_issued(&self) -> u64 {
        self.carryover.timestamps_issued.get()
    }

    /// The operators that have begun, and those that have ended. All end with their term.
    pub(crate) fn operators(&self) -> (u64, u64) {
        let running = self
            .get()
            .and_then(|it| it.with_view(|view| view.operators_begun() - view.operators_ended()));
        let begun = self.carryover.operators_begun.get();
        (begun, begun - running.unwrap_or(0))
    }
}

impl<R: SystemRegion> Coordinator<R> {
    /// Does the background work of the services until the term ends.
    pub(crate) async fn run(&self) {
        let work = join4(
            leases::keep(self),
            self.plan_merges(),
            self.watch_quotas(),
            self.load_last_backup(),
        );
        select(pin!(self.region.ended()), pin!(work)).await;
    }

    /// Records that a transaction waits for another one. Returns the deadlock, if that makes one.
    pub(crate) fn report_wait(&self, wait: Wait, now_ms: u64) -> Cycle {
        Cycle(self.deadlocks.borrow_mut().report(wait, now_ms).unwrap_or_default())
    }

    fn transport(&self) -> &Transport {
        self.region.transport()
    }

    fn store(&self) -> StoreId {
        self.transport().store()
    }

    fn cluster(&self) -> u64 {
        self.transport().cluster()
    }

    fn spawn(&self, task: impl AsyncFnOnce(&Self) + 'static) {
        if let Some(this) = self.this.upgrade() {
            pinion_runtime::spawn(async move { task(&this).await });
        }
    }
}

fn damaged(error: impl std::error::Error) -> Refusal {
    Refusal::Internal(error.to_string())
}
