//! Runs the core's queue of plain gets, puts and deletes (decision 0060).
//!
//! The queue is divided once. The gets that this core leads are looked up together, and its writes
//! are proposed. The other calls leave as lists, for the gateway or for other cores. A call that
//! would wait or be refused is handed back, so this module handles none of those cases.
//!
//! Hot path. What must not happen here for each call: an allocation, a future, a task.

use super::forward;
use super::raw_lookup::{KEY_BYTES_EXPECTED, Lookup};
use super::raw_relay::CoreLists;
use super::raw_writes::Proposer;
use super::route::{serving_peer, serving_peer_of};
use crate::core::Shard;
use crate::core::admission::Admitted;
use crate::core::forwarding::Forwarder;
use crate::core::metrics::CallKind;
use crate::core::read_rounds::{ReadCheck, RoundOutcome};
use crate::core::waits::Waits;
use crate::replica::Peer;
use pinion_capnp::server::PlainCalls;
use pinion_capnp::{Context, Operation, OperationKind};
use pinion_runtime::{Instant, spawn};
use pinion_types::RegionId;
use pinion_types::key::Zone;
use std::pin::pin;
use std::rc::Rc;

pub(super) fn run(shard: &Shard, calls: &PlainCalls) {
    let mut division = Division {
        shard,
        calls,
        forwarder: forward::forwarder(shard),
        key: Vec::with_capacity(KEY_BYTES_EXPECTED),
        last: None,
        gets: None,
        writes: Proposer::default(),
        others: CoreLists::default(),
    };
    for index in (0..calls.count()).filter(|it| calls.is_open(*it)) {
        if !division.take(index) {
            calls.hand_back(index);
        }
    }
    division.others.send(shard);
    if let Some(gets) = division.gets {
        gets.answer(shard, calls);
    }
}

struct Division<'a> {
    shard: &'a Shard,
    calls: &'a PlainCalls,
    forwarder: Option<&'a (dyn Forwarder + 'static)>,
    /// The stored key of the present call.
    key: Vec<u8>,
    /// The last peer that was found. Most often the next call is for it too.
    last: Option<Leader<'a>>,
    gets: Option<Gets<'a>>,
    writes: Proposer,
    others: CoreLists,
}

struct Leader<'a> {
    context: &'a Context,
    peer: Rc<Peer>,
    /// Whether it has passed the check for reads.
    is_readable: bool,
}

impl Division<'_> {
    /// Returns `false` if the call has to be an ordinary one.
    fn take(&mut self, index: usize) -> bool {
        let (shard, calls) = (self.shard, self.calls);
        let (operation, context) = (calls.operation(index), calls.context(index));
        let is_get = matches!(operation.kind, OperationKind::Get);
        if !is_get && calls.follows_returned_write(index) {
            return false;
        }
        let key = Zone::Raw.stored_in(operation.key, &mut self.key);
        let has_context = context.region != RegionId(0);
        let is_same = |last: &Leader<'_>| {
            (!has_context || last.context == context) && last.peer.region().contains(key)
        };
        if !self.last.as_ref().is_some_and(is_same) {
            let peer = match has_context {
                true => serving_peer(shard, context),
                false => serving_peer_of(shard, key),
            };
            let peer = peer.filter(|peer| peer.region().contains(key));
            self.last = peer.map(|peer| Leader { context, peer, is_readable: false });
        }
        match (&mut self.last, self.forwarder) {
            (Some(leader), _) if is_get => {
                if self.gets.is_none() {
                    self.gets = Gets::admit(shard, calls);
                }
                self.gets.as_mut().is_some_and(|gets| gets.add(leader, calls, index, operation))
            }
            (Some(leader), _) => self.writes.propose(shard, &leader.peer, calls, index, key),
            (None, _) if has_context => false,
            (None, Some(forwarder)) => forwarder.enlist(shard, calls, index, key),
            (None, None) => self.others.add(shard, calls, index, key),
        }
    }
}

/// The gets that this core leads. They are admitted as one call.
struct Gets<'a> {
    admitted: Admitted,
    check: ReadCheck<'a>,
    lookup: Lookup,
    held: Option<HeldGets>,
}

/// Gets that wait until a quorum has confirmed their leaders.
struct HeldGets {
    calls: PlainCalls,
    peers: Vec<Rc<Peer>>,
}

impl<'a> Gets<'a> {
    fn admit(shard: &'a Shard, calls: &PlainCalls) -> Option<Self> {
        let admitted = shard.admit(calls.each().operations.operations().size_bytes()).ok()?;
        let lookup = Lookup::with_capacity(calls.count());
        Some(Self { admitted, check: ReadCheck::new(shard), lookup, held: None })
    }

    fn add(
        &mut self,
        Leader { peer, is_readable, .. }: &mut Leader<'_>,
        calls: &PlainCalls,
        index: usize,
        get: Operation<'_>,
    ) -> bool {
        *is_readable = *is_readable || self.check.admits(peer);
        if !*is_readable {
            return false;
        }
        if peer.needs_quorum() {
            let held = self.held.get_or_insert_with(|| HeldGets {
                calls: calls.sized_for_rest(index),
                peers: Vec::with_capacity(calls.count() - index),
            });
            calls.move_to(index, &mut held.calls, *calls.context(index));
            held.peers.push(peer.clone());
        } else {
            self.lookup.add_in_region(peer, index, get);
        }
        true
    }

    fn answer(self, shard: &Shard, calls: &PlainCalls) {
        let Self { admitted, check, mut lookup, held } = self;
        let begun = shard.0.metrics.arrived();
        if let Some(region) = lookup.first_region() {
            look_up(shard, &lookup, calls, begun, Waits::in_region(region));
        }
        if let Some(held) = held {
            let round = check.round().expect("a leader that needs a quorum has joined a round");
            lookup.clear();
            spawn(held.answer(shard.clone(), round, lookup, begun, admitted));
        }
    }
}

impl HeldGets {
    async fn answer(
        self,
        shard: Shard,
        round: RoundOutcome,
        mut lookup: Lookup,
        begun: Instant,
        _admitted: Admitted,
    ) {
        let waiting = pin!(async {
            shard.0.metrics.is_for(self.peers[0].id());
            round.succeeds(&shard).await
        });
        let (is_confirmed, waits) = shard.0.metrics.watch(begun, waiting).await;
        if is_confirmed && !shard.has_failed() {
            // Any of the regions may have been split or moved in the meantime.
            for (index, peer) in self.peers.iter().enumerate().filter(|(_, it)| it.serves()) {
                lookup.add(peer, index, self.calls.operation(index));
            }
            look_up(&shard, &lookup, &self.calls, begun, waits);
        }
        self.calls.hand_back_rest();
    }
}

/// Answers and counts the gets whose values are in memory.
fn look_up(shard: &Shard, lookup: &Lookup, calls: &PlainCalls, begun: Instant, waits: Waits) {
    let mut count = 0;
    lookup.run(|index, value| count += usize::from(calls.answer(index, value)));
    shard.0.metrics.called_together(CallKind::RawGet, count, begun, None, waits);
}
