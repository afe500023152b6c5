//! Patience and tickets of batch calls, raw and transactional.
//!
//! A batch call has one answer, but its parts end at different times. Once the first part has
//! ended, it waits for the others for the call's *patience*. A write that is still under way then
//! goes on like a call of its own, and the answer has a *ticket* for its outcome.

use crate::core::Core;
use crate::core::metrics::CallKind;
use crate::replica::ProposalResult;
use pinion_capnp_server::CallerId;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{Instant, compiled_once, now};
use pinion_types::{Outcome, Refusal, RegionId};
use std::pin::pin;
use std::time::Duration;

/// Waits for the `count` parts of a call, until the patience or the deadline is over. Returns
/// whether all have ended. `wait(n)` must wait until at most `n` parts are open.
pub(crate) async fn wait_with_patience(
    core: &Core,
    count: usize,
    patience: Duration,
    deadline: Option<Instant>,
    mut wait: impl AsyncFnMut(usize),
) -> bool {
    until(core, deadline, wait(count.saturating_sub(1))).await;
    let patience_ends = now() + patience;
    let end = deadline.map_or(patience_ends, |deadline| deadline.min(patience_ends));
    core.timer().until(end, wait(0)).await.is_some()
}

/// A write that has outlasted the patience of its call.
pub(crate) struct SlowWrite {
    pub(crate) result: oneshot::Receiver<ProposalResult>,
    pub(crate) begun: Instant,
    pub(crate) caller: CallerId,
    pub(crate) deadline: Option<Instant>,
    /// How the write counts in the metrics. `None` if another core counts it.
    pub(crate) counted_as: Option<(CallKind, RegionId)>,
}

impl SlowWrite {
    /// Waits for the write's entry.
    #[compiled_once(?Send)]
    pub(crate) async fn finish(self, core: &Core) -> Result<(), Refusal> {
        let Self { result, begun, caller, deadline, counted_as } = self;
        let metrics = core.metrics();
        let waiting = pin!(async {
            counted_as.inspect(|(_, region)| metrics.is_for(*region));
            let result = until(core, deadline, result).await.ok_or(Refusal::TimedOut)?;
            match metrics.proposed(result.map_err(|_| Refusal::Undetermined)?) {
                Outcome::Refused(refusal) => Err(refusal),
                _ => Ok(()),
            }
        });
        let (outcome, waits) = metrics.watch(begun, waiting).await;
        if let Some((kind, _)) = counted_as {
            metrics.called(kind, begun, outcome.as_ref().err(), waits.by(caller));
        }
        outcome
    }
}

/// `None` if there is a deadline, and it comes first.
async fn until<T>(
    core: &Core,
    deadline: Option<Instant>,
    work: impl Future<Output = T>,
) -> Option<T> {
    match deadline {
        Some(deadline) => core.timer().until(deadline, work).await,
        None => Some(work.await),
    }
}
