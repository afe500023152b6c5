//! What all kinds of calls share: deadlines and tries, admission, and batches.
//!
//! A caller makes a [`Retry`], waits in a window for capacity, and makes tries at a region's leader
//! or at a gateway. Each failed try corrects the router, and says when the next one is due.

mod attempt;
mod batcher;
mod gateway;
mod leader;
mod next_region;
mod read_budget;
mod retry;
mod rights;
mod sweeps;
mod windows;

pub(crate) use batcher::{Batch, Reply, Unfinished, outcome_of_command, outcome_of_operations};
pub use batcher::{Departure, Destination, Judge, Kind, UnfinishedOperation};
pub(crate) use gateway::{GRACE, may_pass, time_for_store};
pub(crate) use next_region::NextRegion;
pub(crate) use read_budget::ReadReservation;
pub(crate) use retry::Retry;
pub(crate) use windows::{Admitted, Beginning, NewWork, not_admitted};

use crate::Options;
use crate::routing::Router;
use batcher::Batcher;
use pinion_runtime::Instant;
use read_budget::ReadBudget;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use windows::Windows;

/// Makes calls over one pool of connections, with one set of options.
#[derive(Clone)]
pub(crate) struct Calls {
    inner: Rc<Inner>,
    options: Rc<Options>,
}

/// The state that belongs to a pool.
struct Inner {
    router: Router,
    batcher: Batcher,
    windows: Windows,
    common: Rc<Common>,
}

/// The state that all pools of a client share.
#[derive(Default)]
struct Common {
    /// Which core serves as the gateway.
    gateway_cursor: Cell<Option<u64>>,
    /// How often a store said that it was busy.
    busy: Cell<u64>,
    /// Whether the time in which stores are busy does not count towards a call's timeout.
    waits_for_limit: Cell<bool>,
    /// Whether the user's limit has caused the last `serverBusy`.
    was_limited: Cell<bool>,
    /// Until when new transactions ask their leaders for admission.
    asks_until: Cell<Option<Instant>>,
    /// When the last pause of a key ends.
    paused_until: Cell<Option<Instant>>,
    read_budget: ReadBudget,
}

impl Calls {
    pub(crate) fn new(router: Router, options: Options) -> Self {
        Self { inner: Inner::new(router, Rc::default()), options: Rc::new(options) }
    }

    /// The same client with a new pool.
    pub(crate) fn with_own_connections(&self) -> Self {
        let inner = Inner::new(self.router().with_pool(Rc::default()), self.inner.common.clone());
        Self { inner, options: self.options.clone() }
    }

    pub(crate) fn with_options(&self, options: Rc<Options>) -> Self {
        Self { inner: self.inner.clone(), options }
    }

    pub(crate) fn with_timeout(&self, call_timeout: Duration) -> Self {
        self.with_options(Rc::new(Options { call_timeout, ..Options::clone(&self.options) }))
    }

    #[inline]
    pub(crate) fn router(&self) -> &Router {
        &self.inner.router
    }

    pub(crate) fn batcher(&self) -> &Batcher {
        &self.inner.batcher
    }

    pub(crate) fn read_budget(&self) -> &ReadBudget {
        &self.inner.common.read_budget
    }

    pub(crate) fn options(&self) -> &Rc<Options> {
        &self.options
    }

    /// How long a call may take, with all its tries.
    #[inline]
    pub(crate) fn timeout(&self) -> Duration {
        self.options.call_timeout
    }

    /// The tries of a call that begins now.
    pub(crate) fn retry(&self) -> Retry {
        Retry::new(self.timeout())
    }

    pub(crate) fn busy_count(&self) -> u64 {
        self.inner.common.busy.get()
    }

    pub(crate) fn was_limited(&self) -> bool {
        self.inner.common.was_limited.get()
    }

    pub(crate) fn waits_for_limit(&self) -> bool {
        self.inner.common.waits_for_limit.get()
    }

    pub(crate) fn set_waits_for_limit(&self, waits: bool) {
        self.inner.common.waits_for_limit.set(waits);
    }
}

impl Inner {
    fn new(router: Router, common: Rc<Common>) -> Rc<Self> {
        Rc::new(Self { router, batcher: Batcher::default(), windows: Windows::default(), common })
    }
}
