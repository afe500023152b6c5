//! Admits and counts the calls of all kinds, and has the rules that they share.
//!
//! - `routing`: the peer that serves a call, and when a call is routed again;
//! - `patience`: how long a batch waits for its slow parts;
//! - `raw_requests`: the sizes of raw requests, and the gets that a batch has skipped;
//! - `drain`: the wait for the calls in progress when a store stops.

mod drain;
pub(crate) mod patience;
pub(crate) mod raw_requests;
pub(crate) mod routing;

use crate::core::admission::Admitted;
use crate::core::{Core, RETRY_AFTER};
use crate::reads::Reads;
use pinion_capnp_server::Pool;
use pinion_runtime::{Semaphore, SemaphorePermit};
use pinion_types::Refusal;
use std::cell::OnceCell;
use std::rc::Rc;

/// Budget for an answer of unknown size that is taken if it is spare.
pub(crate) const INITIAL_BUDGET_BYTES: usize = 64 << 10;

/// A handle to the calls that a core has in progress.
#[derive(Clone)]
pub(crate) struct Calls(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    /// Calls in progress that other cores have sent here, or that this core has forwarded.
    of_others: Semaphore,
    pool: OnceCell<Rc<Pool>>,
}

deref_to_inner!(Calls);

impl Calls {
    pub(super) fn new(core: &Core, reads: &Reads) -> Self {
        let (core, reads) = (core.clone(), reads.clone());
        Self(Rc::new(Inner { core, reads, of_others: Semaphore::default(), pool: OnceCell::new() }))
    }

    /// Admits a call of this size, if the core is not stopping and has memory for it. The memory is
    /// free again when the returned value is dropped.
    pub(crate) fn admit(&self, bytes: usize) -> Result<Admitted, Refusal> {
        if self.core.shutdown().is_draining() {
            return Err(Refusal::ShuttingDown);
        }
        self.core.admission().admit(bytes).ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// Counts a call that another core has sent here, or that this core has forwarded, until the
    /// permit is dropped. A core that stops waits for it.
    #[inline]
    pub(super) fn enter(&self) -> SemaphorePermit {
        self.of_others.enter()
    }

    /// The connections that the calls come from, once the core accepts any.
    pub(super) fn pool(&self) -> Option<&Rc<Pool>> {
        self.pool.get()
    }

    /// Returns the pool. The first call creates it, with this bound on its memory.
    pub(super) fn open_pool(&self, bytes_max: usize) -> &Rc<Pool> {
        self.pool.get_or_init(|| Pool::new(bytes_max))
    }
}
