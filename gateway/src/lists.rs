//! Forwarding plain gets, puts and deletes as lists (decision 0060).
//!
//! The calls of all ready connections gather in lists, by store. One task then sends each list as a
//! `Raw.each`. Gets and writes have separate lists, because only a get may be sent twice.
//!
//! A get that its list leaves open goes back to its connection, which has room for large values. A
//! write that is surely not done goes on alone at once, ahead of later writes.

use crate::client::TIMEOUT;
use crate::{Gateway, raw, refusal};
use futures_util::future::join_all;
use pinion_capnp::raw::{Each, EachAnswer, Progress, RegionOperations};
use pinion_capnp::server::{PlainCalls, Ticket};
use pinion_capnp::{Client as Connection, OperationKind, OperationResult, RawReply, RawRequest};
use pinion_client::{ClientError, Cluster, Error, Refusal, StoreId};
use pinion_runtime::{Instant, now, spawn};
use pinion_shard::Shard;
use pinion_shard::core::forwarding::{self, Permit, spawn_in_order};
use std::cell::RefCell;
use std::rc::{Rc, Weak};

/// Calls of a list at most. More would save little, and the first would wait for the last.
const CALLS_MAX: usize = 256;

/// The lists that have not left yet. The task that will send them owns them.
#[derive(Default)]
pub(crate) struct Lists(RefCell<Weak<RefCell<Vec<List>>>>);

struct List {
    way: Way,
    calls: PlainCalls,
    /// One for each call.
    permits: Vec<Permit>,
}

/// What the calls of a list have in common.
#[derive(Clone)]
struct Way {
    gateway: Gateway,
    shard: Shard,
    cluster: Cluster,
    store: StoreId,
    is_write: bool,
    begun: Instant,
}

impl Lists {
    /// Sends the lists now, so that a later write does not overtake them.
    pub(crate) fn send_now(&self) {
        let unsent = self.0.borrow().upgrade();
        for list in unsent.map(|lists| lists.take()).unwrap_or_default() {
            spawn_in_order(list.run());
        }
    }

    fn unsent(&self) -> Rc<RefCell<Vec<List>>> {
        let known = self.0.borrow().upgrade();
        known.unwrap_or_else(|| {
            let unsent = Rc::<RefCell<Vec<List>>>::default();
            self.0.replace(Rc::downgrade(&unsent));
            let owned = unsent.clone();
            spawn(async move {
                let lists = owned.take();
                drop(owned);
                join_all(lists.into_iter().map(List::run)).await;
            });
            unsent
        })
    }
}

/// Moves a call to the list of its leader, if that is known and the call is admitted.
pub(crate) fn enlist(
    gateway: &Gateway,
    shard: &Shard,
    calls: &PlainCalls,
    index: usize,
    stored_key: &[u8],
) -> Option<()> {
    let (cluster, operation) = (gateway.client.connected(shard)?, calls.operation(index));
    let (store, context) = cluster.known_leader(stored_key)?;
    let permit = forwarding::admit_listed(shard, operation.size_bytes()).ok()?;
    let (is_write, unsent) = (operation.kind != OperationKind::Get, gateway.lists.unsent());
    let mut lists = unsent.borrow_mut();
    let last = lists.iter().rposition(|it| (it.way.store, it.way.is_write) == (store, is_write));
    let position = last.filter(|it| lists[*it].takes(calls, index)).unwrap_or_else(|| {
        let (gateway, shard) = (gateway.clone(), shard.clone());
        let way = Way { gateway, shard, cluster, store, is_write, begun: now() };
        let permits = Vec::with_capacity(calls.count() - index);
        lists.push(List { way, calls: calls.sized_for_rest(index), permits });
        lists.len() - 1
    });
    calls.forward_to(index, &mut lists[position].calls, context);
    lists[position].permits.push(permit);
    Some(())
}

impl List {
    /// A list waits until its last deadline. Only a call with a deadline of its own ends earlier,
    /// so the two kinds do not share a list.
    fn takes(&self, calls: &PlainCalls, index: usize) -> bool {
        let bytes = RegionOperations::message_bytes_of(calls.operation(index));
        self.calls.count() < CALLS_MAX
            && self.calls.each().operations.message_bytes() + bytes <= Each::BYTES_MAX
            && self.calls.deadline(0).is_some() == calls.deadline(index).is_some()
    }

    async fn run(self) {
        let Self { way, calls, .. } = &self;
        // An ordinary call is never skipped, so a lone caller needs one round trip.
        if calls.count() == 1 {
            return way.run_alone(calls).await;
        }
        let (mut first, mut last) = (way.deadline(calls, 0), way.deadline(calls, 0));
        for deadline in (1..calls.count()).filter_map(|index| calls.deadline(index)) {
            (first, last) = (first.min(deadline), last.max(deadline));
        }
        match way.cluster.try_list(way.store, calls.each(), first..=last).await {
            Ok(Some((answer, connection))) => self.end(&answer, Some(&connection)),
            Ok(None) => {
                let skipped = EachAnswer::skipped(calls.count());
                self.end(&skipped, None);
            }
            Err(error) => way.refuse(calls, &refusal::of_forwarded(error, true)),
        }
    }

    /// Answers the finished calls, and lets each of the others go on alone.
    fn end(self, answer: &EachAnswer, connection: Option<&Connection>) {
        let (Self { way, calls, permits }, mut answered) = (self, 0);
        for (index, permit) in permits.into_iter().enumerate() {
            let rest = match (answer.progress[index], answer.results.at(index), connection) {
                (Progress::Finished, OperationResult::Value(value), _) if !way.is_write => {
                    answered += usize::from(calls.answer(index, Some(value)));
                    continue;
                }
                (Progress::Finished, OperationResult::NotFound, _) if !way.is_write => {
                    answered += usize::from(calls.answer(index, None));
                    continue;
                }
                _ if !way.is_write => continue,
                (Progress::Finished, OperationResult::Done, _) => {
                    calls.acknowledge(index);
                    answered += 1;
                    continue;
                }
                (Progress::Skipped, ..) => Rest::Skipped,
                (Progress::Pending(ticket), _, Some(it)) => Rest::Pending(it.clone(), ticket),
                (_, OperationResult::Error(refusal), _) => Rest::Refused(refusal.clone()),
                _ => Rest::Refused(Refusal::Undetermined),
            };
            spawn_in_order(way.clone().finish_write(calls.split_off(index), rest, permit));
        }
        way.count(answered, None);
        calls.hand_back_rest();
    }
}

/// What a list says of a write that it has not done.
enum Rest {
    Skipped,
    Pending(Connection, Ticket),
    Refused(Refusal),
}

impl Way {
    fn deadline(&self, calls: &PlainCalls, index: usize) -> Instant {
        calls.deadline(index).unwrap_or(self.begun + TIMEOUT)
    }

    async fn finish_write(self, call: PlainCalls, rest: Rest, _permit: Permit) {
        let outcome = match rest {
            Rest::Skipped => return self.run_alone(&call).await,
            Rest::Refused(refusal) => Err(ClientError::Refused(refusal)),
            Rest::Pending(connection, ticket) => {
                let (at, deadline) =
                    ((self.store, call.context(0).region), self.deadline(&call, 0));
                self.cluster.pending_outcome(at, &connection, ticket, deadline).await
            }
        };
        match outcome {
            Ok(()) => {
                call.acknowledge(0);
                self.count(1, None);
            }
            Err(error) if error.may_be_done() => {
                self.refuse(&call, &refusal::of_forwarded(Error::Undetermined(error), true));
            }
            Err(_) => self.run_alone(&call).await,
        }
    }

    /// Forwards the only call of a list, with all its tries.
    async fn run_alone(&self, call: &PlainCalls) {
        let request = RawRequest { deadline: Some(self.deadline(call, 0)), ..call.request(0) };
        match raw::start(self.gateway.clone(), self.shard.clone(), request).await {
            Ok(RawReply::Value(value)) => {
                if !call.answer(0, value.as_deref()) {
                    return call.hand_back(0);
                }
            }
            Ok(_) => call.acknowledge(0),
            Err(refusal) => return self.refuse(call, &refusal),
        }
        self.count(1, None);
    }

    fn refuse(&self, calls: &PlainCalls, refusal: &Refusal) {
        (0..calls.count()).for_each(|index| calls.refuse(index, refusal.clone()));
        self.count(calls.count(), Some(refusal));
    }

    fn count(&self, calls: usize, refusal: Option<&Refusal>) {
        forwarding::count_listed(&self.shard, self.is_write, calls, self.begun, refusal);
    }
}
