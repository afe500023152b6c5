//! Executes raw calls on this store. A get, a put and a delete each take one of three routes.
//!
//! They arrive in batches ([`batch`]): the core's queue of point requests ([`point`]), or the
//! operations of one `Raw.each` ([`batch_call`]). [`route::divide`] gives each its route.
//!
//! | route | takes | file |
//! | --- | --- | --- |
//! | local | what this core leads, and can do from memory or with small reads | [`local`] |
//! | remote | what another core or store leads; it leaves in a `Raw.each` | [`remote`] |
//! | single | all others, and all other calls: each has a future | [`single`] |
//!
//! The first two routes are the hot path, and have no allocation, future or task for each call.
//! If a call would wait or fail there, it *falls back* to the single route, having changed nothing.
//! Only that route reads large values from disk, and waits for budget. The metrics count the calls
//! that fall back, each with its [`FallbackReason`](pinion_capnp_server::FallbackReason).
//!
//! The first two routes refuse a write themselves in two cases:
//! - The write exceeds a quota. If it fell back, it could be accepted after later writes.
//! - The write was proposed, and has failed. It falls back only if its key has moved.
//!
//! The routes do not know the gateway. The services give it the single calls for other stores, and
//! pass the queue a function that offers it point requests.
//!
//! A local get that misses a small block goes to [`cold_gets`](crate::reads::cold_gets). The gets
//! of a batch wait there together ([`disk_gets`]).
//!
//! # Memory
//!
//! A route takes budget for a large answer when it knows the size, and not while the call waits.
//! The core or store that has the answer says "too large: N", and is asked again once the
//! connection has budget for N bytes. `single/task.rs` does that between cores, and the gateway
//! between stores.
//!
//! # What can hold a write back
//!
//! | wait | for | at most |
//! | --- | --- | --- |
//! | the queue | the calls of other ready connections | 64 calls; no timer |
//! | a heavy connection's quantum | light connections | a round of 150 us for each |
//! | a low priority | the next burst, while others call | 0.5 s; 0.9 s if large |
//! | a slowed writer | flushes and compactions | 5 s, then `serverBusy` |
//! | group commit | further commands for the same sync | 0.5 ms |
//! | a paced round | the region's previous commit | 10 ms |
//! | a deferred cleanup | the region's next command | 40 ms |
//! | the log | its writes in flight | `log.groups_in_flight` of them |
//! | a commit's news to followers | further messages for the same frame | 2 ms |
//! | patience | the other parts of a batch (`calls/patience.rs`) | 10 ms on each core |
//! | the cork | the connection's other forwarded calls | 1 ms |
//! | the socket | the sends of other ready connections | one loop iteration |

mod batch;
mod batch_answer;
mod batch_call;
pub(crate) mod cursors;
mod disk_gets;
mod local;
mod lookup;
mod point;
mod remote;
mod route;
mod single;

pub(crate) use batch_call::Bounds;

use crate::core::Core;
use crate::frontend::calls::Calls;
use crate::proposals::Proposer;
use crate::reads::Reads;
use pinion_capnp_server::PointQueue;
use std::cell::Cell;
use std::rc::Rc;

/// A handle to the raw calls that a core executes.
#[derive(Clone)]
pub(crate) struct RawCalls(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    calls: Calls,
    queue: PointQueue,
    /// The memory for the stored form of the key that is being routed.
    stored_key: Cell<Vec<u8>>,
}

deref_to_inner!(RawCalls);

impl RawCalls {
    pub(super) fn new(core: &Core, reads: &Reads, proposer: &Proposer, calls: &Calls) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            calls: calls.clone(),
            queue: PointQueue::default(),
            stored_key: Cell::default(),
        }))
    }

    /// The queue in which the core's connections collect their gets, puts and deletes.
    #[inline]
    pub(super) fn queue(&self) -> &PointQueue {
        &self.queue
    }
}
