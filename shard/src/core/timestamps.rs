//! What a core keeps to ask for timestamps.

use pinion_runtime::Instant;
use pinion_runtime::mailbox::oneshot;
use pinion_scheduler::spans::Spans;
use pinion_types::{Issued, Refusal, Timestamp};
use std::cell::{Cell, RefCell};

/// Who waits for a timestamp on this core.
#[derive(Default)]
pub(crate) struct TimestampQueue {
    pub(crate) waiting: RefCell<Vec<oneshot::Sender<Result<Issued, Refusal>>>>,
    /// Whether a question is under way.
    pub(crate) is_asking: Cell<bool>,
    /// The latest timestamp that the core was given, and when.
    pub(crate) latest: Cell<Option<(Timestamp, Instant)>>,
    /// The cluster's spans of time, as the core has last read them.
    pub(crate) spans: RefCell<Spans>,
}
