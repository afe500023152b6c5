//! A shared call with regions of other cores. Each core gets its share in one message, and runs it
//! as a call of its own.
//!
//! The shares that are much slower than the first do not hold up the answer: their gets are
//! skipped, and their writes get tickets. A ticket has no values, so a part with both is skipped.

mod lists;

pub(super) use lists::CoreLists;

use super::raw_each;
use super::route::RETRY_AFTER;
use super::tasks::ROOM_AT_FIRST;
use crate::core::Shard;
use crate::core::disk_reads::SMALL_ANSWER_BYTES_MAX;
use crate::core::forwarding::spawn_in_order;
use crate::core::mailbox::NoAnswer;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared, select_all};
use pinion_capnp::raw::{Each, EachAnswer, Progress};
use pinion_capnp::server::{AnswerRoom, Ticket};
use pinion_capnp::{OperationKind, OperationResult};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{compiled_once, now, spawn};
use pinion_types::{CoreId, Refusal};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

/// The operations of one core.
#[derive(Default)]
struct Share {
    call: Each,
    parts: Vec<Part>,
}

struct Part {
    /// Its operations in the whole call.
    indexes: Range<usize>,
    /// The first of them in the share.
    first: usize,
    writes: bool,
}

/// A core's answer to its share.
struct Reply {
    answer: EachAnswer,
    /// The outcomes of that core's tickets.
    pending: RefCell<BTreeMap<Ticket, oneshot::Receiver<Result<(), Refusal>>>>,
}

/// `None` if the core has stopped without an answer.
type Replying = Shared<LocalBoxFuture<'static, Option<Rc<Reply>>>>;

/// Whether another core has a region of the call.
pub(super) fn is_needed(shard: &Shard, call: &Each) -> bool {
    let mut regions = call.operations.contexts().iter().map(|context| context.region);
    shard.0.mailbox.cores() > 1
        && regions.any(|id| shard.peer(id).is_none() && shard.router().get(id).is_some())
}

#[compiled_once(?Send)]
pub(super) async fn run(
    shard: &Shard,
    call: &Each,
    room: &AnswerRoom,
) -> Result<EachAnswer, Refusal> {
    let mut answer = EachAnswer::skipped(call.operations.len());
    // A core that stops waits for this call.
    let _admitted = shard.admit(0)?;
    let (mut shares, taken) = (Vec::new(), room.try_take(ROOM_AT_FIRST));
    let room_bytes = if taken.is_some() { ROOM_AT_FIRST } else { SMALL_ANSWER_BYTES_MAX };
    let bytes_each = room_bytes / call.operations.len();
    for (core, Share { call, parts }) in divide(shard, call) {
        let bytes_max = bytes_each * call.operations.len();
        let reply = spawn_in_order(ask(shard.clone(), core, call, bytes_max));
        shares.push((parts, reply.boxed_local().shared()));
    }
    let replies = || shares.iter().map(|(_, replying)| replying.clone());
    let sent: usize = shares.iter().flat_map(|(parts, _)| parts).map(|it| it.indexes.len()).sum();
    if sent == call.operations.len() {
        select_all(replies()).await;
    }
    let all = async {
        for replying in replies() {
            replying.await;
        }
    };
    shard.0.watch.until(now() + call.patience, all).await;
    for (parts, replying) in shares {
        let reply = replying.clone().now_or_never().flatten();
        for part in parts {
            let is_known = reply.as_ref().is_some_and(|reply| reply.copy(&part, &mut answer));
            if is_known || !part.writes {
                continue;
            }
            let outcome = outcome(replying.clone(), part.first);
            if room.tickets().make_room(1) {
                answer.progress[part.indexes]
                    .fill(Progress::Pending(room.tickets().issue(outcome)));
                continue;
            }
            answer.progress[part.indexes.clone()].fill(Progress::Finished);
            if let Err(refusal) = outcome.await {
                part.indexes.for_each(|index| answer.results.set_error(index, refusal.clone()));
            }
        }
    }
    Ok(answer)
}

fn divide(shard: &Shard, call: &Each) -> BTreeMap<CoreId, Share> {
    let (operations, router) = (call.operations.operations(), shard.router());
    let (mut shares, mut indexes) = (BTreeMap::<CoreId, Share>::new(), 0..0);
    for same in call.operations.contexts().chunk_by(|a, b| call.is_batch && a == b) {
        indexes = indexes.end..indexes.end + same.len();
        let of_part = indexes.clone().map(|index| operations.at(index));
        let gets = of_part.clone().filter(|it| it.kind == OperationKind::Get).count();
        let route = router.get(same[0].region).filter(|_| gets == 0 || gets == same.len());
        let Some(route) = route else { continue };
        let Share { call: of_core, parts } = shares.entry(route.core).or_default();
        // Two parts would become one.
        if call.is_batch && of_core.operations.contexts().last() == same.first() {
            continue;
        }
        (of_core.is_batch, of_core.patience) = (call.is_batch, call.patience);
        let (indexes, first) = (indexes.clone(), of_core.operations.len());
        parts.push(Part { indexes, first, writes: gets == 0 });
        of_part.for_each(|operation| of_core.operations.push(same[0], operation));
    }
    shares
}

/// Lets a core run its share. It stays admitted here meanwhile, which bounds what waits for a
/// stalled core.
async fn ask(shard: Shard, core: CoreId, call: Each, bytes_max: usize) -> Option<Rc<Reply>> {
    let count = call.operations.len();
    let reply = if core == shard.core() {
        run_share(shard, call, bytes_max).await
    } else if let Ok(_admitted) = shard.admit(call.operations.message_bytes()) {
        match shard.call(core, async move |shard| run_share(shard, call, bytes_max).await).await {
            Err(NoAnswer::Lost) => return None,
            reply => reply.ok().flatten(),
        }
    } else {
        None
    };
    let skipped = || Reply { answer: EachAnswer::skipped(count), pending: RefCell::default() };
    Some(Rc::new(reply.unwrap_or_else(skipped)))
}

/// `None` if the core refuses the share, and has done nothing.
async fn run_share(shard: Shard, call: Each, bytes_max: usize) -> Option<Reply> {
    let (room, mut pending) = (AnswerRoom::new(bytes_max), BTreeMap::new());
    let answer = raw_each::run(&shard, &call, &room, now(), bytes_max).await.ok()?;
    for progress in &answer.progress {
        let Progress::Pending(ticket) = *progress else { continue };
        pending.entry(ticket).or_insert_with(|| {
            let ((sender, outcome), room) = (oneshot::channel(), room.clone());
            spawn(async move { drop(sender.send(room.tickets().redeem(ticket).await.flatten())) });
            outcome
        });
    }
    Some(Reply { answer, pending: pending.into() })
}

impl Reply {
    /// Copies the results of a part. Returns `false` if it is still under way.
    fn copy(&self, part: &Part, whole: &mut EachAnswer) -> bool {
        let progress = self.answer.progress[part.first];
        if progress != Progress::Finished {
            return progress == Progress::Skipped;
        }
        for (index, place) in part.indexes.clone().zip(part.first..) {
            whole.progress[index] = Progress::Finished;
            match self.answer.results.at(place) {
                OperationResult::Done => {}
                OperationResult::NotFound => whole.results.set_not_found(index),
                OperationResult::Value(value) => whole.results.set_value(index, value),
                OperationResult::Error(refusal) => whole.results.set_error(index, refusal.clone()),
            }
        }
        true
    }
}

/// Waits for the writes of the part that begins at `first`.
async fn outcome(replying: Replying, first: usize) -> Result<(), Refusal> {
    let reply = replying.await.ok_or(Refusal::Undetermined)?;
    match (reply.answer.progress[first], reply.answer.results.at(first)) {
        (Progress::Skipped, _) => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }),
        (Progress::Finished, OperationResult::Error(refusal)) => Err(refusal.clone()),
        (Progress::Finished, _) => Ok(()),
        (Progress::Pending(ticket), _) => {
            let outcome = reply.pending.borrow_mut().remove(&ticket);
            outcome.ok_or(Refusal::Undetermined)?.await.unwrap_or(Err(Refusal::Undetermined))
        }
    }
}
