//! Plain calls for the other cores of a store that forwards nothing. Each core gets its gets in one
//! message, and its writes in another.

use super::{Reply, run_share};
use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::forwarding::spawn_in_order;
use crate::core::mailbox::NoAnswer;
use crate::core::writers::SlowedWrite;
use crate::services::raw_writes::has_moved;
use crate::services::tasks::ROOM_AT_FIRST;
use pinion_capnp::raw::{Each, EachAnswer, Progress};
use pinion_capnp::server::{AnswerRoom, PlainCalls, Ticket};
use pinion_capnp::{Context, OperationKind, OperationResult, RawService};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::spawn;
use pinion_types::{CoreId, Refusal};
use std::collections::BTreeMap;

/// The lists of one run of the queue.
#[derive(Default)]
pub(in crate::services) struct CoreLists(Vec<List>);

struct List {
    core: CoreId,
    is_write: bool,
    calls: PlainCalls,
    /// One for each call. They bound what waits for a stalled core.
    admitted: Vec<Admitted>,
}

impl CoreLists {
    /// Takes a call, if another core has the region of its stored key.
    pub(in crate::services) fn add(
        &mut self,
        shard: &Shard,
        calls: &PlainCalls,
        index: usize,
        key: &[u8],
    ) -> bool {
        let (router, operation) = (shard.router(), calls.operation(index));
        // A lone call has nothing to share.
        let route = router.find(key).filter(|it| it.core != shard.core() && calls.count() > 1);
        let Some(route) = route else { return false };
        let Ok(admitted) = shard.admit(operation.size_bytes()) else { return false };
        let (core, is_write) = (route.core, operation.kind != OperationKind::Get);
        let known = self.0.iter().position(|it| (it.core, it.is_write) == (core, is_write));
        let position = known.unwrap_or_else(|| {
            let admitted = Vec::with_capacity(calls.count() - index);
            self.0.push(List { core, is_write, calls: calls.sized_for_rest(index), admitted });
            self.0.len() - 1
        });
        let (list, region) = (&mut self.0[position], &route.region);
        let context =
            Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
        calls.move_to(index, &mut list.calls, context);
        list.admitted.push(admitted);
        true
    }

    pub(in crate::services) fn send(self, shard: &Shard) {
        for list in self.0 {
            spawn_in_order(list.run(shard.clone()));
        }
    }
}

impl List {
    async fn run(self, shard: Shard) {
        let Self { core, is_write, calls, admitted } = self;
        let call = calls.each().clone();
        let reply = shard.call(core, async move |shard| {
            match is_write && SlowedWrite::of(&shard).is_some() {
                true => Some(start_each(&shard, &call)),
                false => run_share(shard, call, ROOM_AT_FIRST).await,
            }
        });
        let Reply { answer, pending } = match reply.await {
            Ok(Some(reply)) => reply,
            Err(NoAnswer::Lost) if is_write => {
                return (0..calls.count()).for_each(|it| calls.refuse(it, Refusal::Undetermined));
            }
            _ => return calls.hand_back_rest(),
        };
        for (index, admitted) in admitted.into_iter().enumerate() {
            match (answer.progress[index], answer.results.at(index)) {
                (Progress::Skipped, _) => calls.hand_back(index),
                (Progress::Pending(ticket), _) => {
                    let outcome = pending.borrow_mut().remove(&ticket);
                    let outcome = outcome.expect("each write has its own ticket");
                    let call = calls.split_off(index);
                    spawn(async move {
                        end_write(&call, 0, outcome.await.unwrap_or(Err(Refusal::Undetermined)));
                        drop(admitted);
                    });
                }
                (_, OperationResult::Done) => calls.acknowledge(index),
                (_, OperationResult::Error(it)) => end_write(&calls, index, Err(it.clone())),
                (_, OperationResult::NotFound) => _ = calls.answer(index, None),
                (_, OperationResult::Value(value)) => _ = calls.answer(index, Some(value)),
            }
        }
        calls.hand_back_rest();
    }
}

fn end_write(calls: &PlainCalls, index: usize, outcome: Result<(), Refusal>) {
    match outcome {
        Ok(()) => calls.acknowledge(index),
        Err(refusal) if has_moved(&refusal) => calls.hand_back(index),
        Err(refusal) => calls.refuse(index, refusal),
    }
}

/// Starts each write as an ordinary call. A shared call would skip the writes of a slowed region,
/// and later writes could overtake them.
fn start_each(shard: &Shard, call: &Each) -> Reply {
    let (mut answer, mut pending) = (EachAnswer::skipped(call.operations.len()), BTreeMap::new());
    let room = AnswerRoom::new(0);
    for (index, progress) in answer.progress.iter_mut().enumerate() {
        let ((sender, outcome), ticket) = (oneshot::channel(), Ticket(index as u64));
        let write = RawService::call(shard, call.operations.request(index), room.clone());
        spawn_in_order(async move { drop(sender.send(write.await.map(drop))) });
        *progress = Progress::Pending(ticket);
        pending.insert(ticket, outcome);
    }
    Reply { answer, pending: pending.into() }
}
