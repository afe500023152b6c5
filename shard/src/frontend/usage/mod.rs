//! Estimates what ranges of keys hold in the whole cluster.
//!
//! The store that is asked knows no regions of the others. It asks all stores for the parts that
//! they lead, and then for any replica of what is left. Nothing is proposed, and no region wakes.
//!
//! The caller must be able to read the range. That excludes a mere monitor, because the sizes of
//! chosen ranges would let it search for keys.

mod measure;
mod tally;

use self::tally::Tally;
use crate::core::{Core, RETRY_AFTER};
use crate::frontend::calls::Calls;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use pinion_capnp::ClientError;
use pinion_capnp::admin::{AskUsage, UsageReport};
use pinion_capnp_server::link::Measure;
use pinion_runtime::time::timeout;
use pinion_runtime::{Semaphore, compiled_once, now, should_yield, yield_now};
use pinion_types::{Refusal, StoreId};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// How long a round waits for slow stores before it asks the others for their replicas.
const ROUND_MAX: Duration = Duration::from_secs(1);
/// How long all rounds may take, and how long a user's call may wait before them. Together they are
/// less than the default timeout of clients.
const ROUNDS_MAX: Duration = Duration::from_secs(7);
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Bytes of the ranges in one message between stores. A later round has the others.
const RANGES_BYTES_MAX: usize = 2 << 20;

/// A handle to the estimates that a core makes.
#[derive(Clone)]
pub(crate) struct Estimator(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    calls: Calls,
    /// A core serves the calls of users one at a time. The cluster's own calls do not wait.
    user_permits: Semaphore<1>,
}

deref_to_inner!(Estimator);

/// How a store has last answered.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AnswerState {
    Answered,
    Asked,
    Failed,
}

impl Estimator {
    pub(super) fn new(core: &Core, calls: &Calls) -> Self {
        let (core, calls) = (core.clone(), calls.clone());
        Self(Rc::new(Inner { core, calls, user_permits: Semaphore::default() }))
    }

    /// Serves `Admin.usage`.
    #[compiled_once(?Send)]
    pub(crate) async fn estimate(&self, call: AskUsage) -> Result<UsageReport, Refusal> {
        let _admitted = self.calls.admit(call.ranges.iter().map(bytes_of).sum())?;
        let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
        let _permit = match call.is_of_user && !call.ranges.is_empty() {
            true => Some(timeout(WAIT_MAX, self.user_permits.acquire()).await.ok_or(busy)?),
            false => None,
        };
        let mut tally = Tally::new(&call.ranges);
        let stores = gather(self, &mut tally, &call).await;
        let mut report = tally.into_report(call.ranges);
        for (store, state) in stores.into_iter().filter(|_| !report.missing.is_empty()) {
            match state {
                AnswerState::Answered => {}
                AnswerState::Asked | AnswerState::Failed => report.silent_stores.push(store),
            }
        }
        Ok(report)
    }
}

/// Asks the stores until the tally is complete, or until none can add to it.
async fn gather(
    estimator: &Estimator,
    tally: &mut Tally,
    asked_for: &AskUsage,
) -> Vec<(StoreId, AnswerState)> {
    let (transport, deadline) = (estimator.core.transport(), now() + ROUNDS_MAX);
    let all = transport.stores().others().into_iter().chain([estimator.core.store()]);
    let mut stores: Vec<_> = all.map(|store| (store, AnswerState::Answered)).collect();
    let is_awaited = |(store, state): &(StoreId, AnswerState)| {
        *state == AnswerState::Asked && !transport.reachability().is_down(*store)
    };
    let (mut asked, mut leaders_only) = (FuturesUnordered::new(), true);
    while !tally.open().is_empty() && now() < deadline {
        let count = fitting(&mut tally.open().iter()).min(Measure::RANGES_MAX as usize);
        let ranges = tally.open()[..count].to_vec();
        // The lookups for waste are too dear to leave them to users.
        let waste_sample_bytes =
            if asked_for.is_of_user { 0 } else { asked_for.waste_sample_bytes };
        let usage = AskUsage { ranges, waste_sample_bytes, is_of_user: false, ..*asked_for };
        let call = Rc::new(Measure { usage, leaders_only });
        for (index, (store, state)) in stores.iter_mut().enumerate() {
            if matches!(state, AnswerState::Answered | AnswerState::Failed) {
                *state = AnswerState::Asked;
                let (store, call) = (*store, call.clone());
                asked.push(async move { (index, ask(estimator, store, &call).await) });
            }
        }
        let (end, mut has_grown) = (deadline.min(now() + ROUND_MAX), false);
        while !tally.open().is_empty()
            && (!leaders_only || stores.iter().any(is_awaited))
            && let Some(Some((index, answer))) = timeout(end.since(now()), asked.next()).await
        {
            stores[index].1 = match answer {
                Ok(report) => {
                    has_grown |= tally.add(report);
                    AnswerState::Answered
                }
                Err(_) => AnswerState::Failed,
            };
            if should_yield() {
                yield_now().await;
            }
        }
        // Even the followers have added nothing, so a further round would not either.
        if !leaders_only && !has_grown && !stores.iter().any(is_awaited) {
            break;
        }
        leaders_only = false;
    }
    stores
}

async fn ask(
    estimator: &Estimator,
    store: StoreId,
    call: &Measure,
) -> Result<UsageReport, ClientError> {
    if store == estimator.core.store() {
        return Ok(estimator.measure(call.clone()).await);
    }
    let link = estimator.core.transport().link(store).ok_or(Refusal::TimedOut)?;
    link.ask(call).await
}

/// About how many bytes a range takes in a message, with its numbers.
fn bytes_of(range: &Range<Vec<u8>>) -> usize {
    range.start.len() + range.end.len() + 64
}

/// How many of these ranges go into one message; at least the first.
fn fitting(ranges: &mut dyn Iterator<Item = &Range<Vec<u8>>>) -> usize {
    let mut bytes = 0;
    let fits = |range: &&Range<Vec<u8>>| {
        let fits = bytes < RANGES_BYTES_MAX;
        bytes += bytes_of(range);
        fits
    };
    ranges.take_while(fits).count()
}

/// Keeps evenly spaced samples if there are too many.
fn thin_out(samples: &mut Vec<Vec<u8>>) {
    let (spacing, mut number) = (samples.len().div_ceil(UsageReport::SAMPLES_MAX), 0);
    samples.retain(|_| {
        number += 1;
        number % spacing == 0
    });
}
