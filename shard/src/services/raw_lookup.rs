//! Raw gets of many regions from memory, without a future or an allocation for each.

use super::route::{serving_peer, serving_peer_of};
use crate::core::Shard;
use crate::core::metrics::CallKind;
use crate::core::waits::Waits;
use crate::replica::Peer;
use pinion_capnp::raw::{Each, RegionOperations};
use pinion_capnp::{Context, Operation, Operations, Results};
use pinion_engine::tree::{Get, Tree, get_many_cached};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, RegionId};
use std::ops::Range;
use std::rc::Rc;

/// Bytes that are reserved for each key.
pub(super) const KEY_BYTES_EXPECTED: usize = 32;

/// Gets that are looked up together. Nothing may wait between the first `add` and `run`.
pub(super) struct Lookup {
    /// The stored keys, one after the other.
    keys: Vec<u8>,
    regions: Vec<(Rc<Peer>, Tree)>,
    gets: Vec<Wanted>,
}

struct Wanted {
    index: usize,
    region: usize,
    family: ColumnFamily,
    key: Range<usize>,
}

impl Lookup {
    pub(super) fn with_capacity(count: usize) -> Self {
        Self {
            keys: Vec::with_capacity(count * KEY_BYTES_EXPECTED),
            regions: Vec::with_capacity(count),
            gets: Vec::with_capacity(count),
        }
    }

    /// Adds the get with this index in the caller's list, if its key is in the peer's region.
    pub(super) fn add(&mut self, peer: &Rc<Peer>, index: usize, get: Operation<'_>) -> bool {
        let start = self.keys.len();
        self.add_in_region(peer, index, get);
        let is_in_region = peer.region().contains(&self.keys[start..]);
        if !is_in_region {
            self.keys.truncate(start);
            self.gets.pop();
        }
        is_in_region
    }

    /// The same for a key that the caller has found in the peer's region.
    #[inline]
    pub(super) fn add_in_region(&mut self, peer: &Rc<Peer>, index: usize, get: Operation<'_>) {
        let start = self.keys.len();
        self.keys.push(Zone::Raw.prefix());
        self.keys.extend_from_slice(get.key);
        if !self.regions.last().is_some_and(|(last, _)| Rc::ptr_eq(last, peer)) {
            self.regions.push((peer.clone(), peer.tree()));
        }
        let (region, key) = (self.regions.len() - 1, start..self.keys.len());
        self.gets.push(Wanted { index, region, family: get.family, key });
    }

    pub(super) fn first_region(&self) -> Option<RegionId> {
        Some(self.regions.first()?.0.id())
    }

    pub(super) fn clear(&mut self) {
        self.keys.clear();
        self.regions.clear();
        self.gets.clear();
    }

    /// Calls `found` with the index and the caller's value of each get. It leaves out those that
    /// need the disk, and damaged values.
    pub(super) fn run(&self, mut found: impl FnMut(usize, Option<&[u8]>)) {
        let gets = self.gets.iter().map(|wanted| {
            Get::new(&self.regions[wanted.region].1, wanted.family, &self.keys[wanted.key.clone()])
        });
        get_many_cached(gets, |position, cached| {
            let Wanted { index, region, .. } = self.gets[position];
            let Some(stored) = cached else { return };
            if let Ok(value) =
                stored.map_or(Ok(None), |stored| self.regions[region].0.live_value(stored))
            {
                self.regions[region].0.count_read(&self.keys[self.gets[position].key.clone()]);
                found(index, value);
            }
        });
    }

    /// The gets whose regions this core may read at once. Region 0 is the region of the key.
    fn of_readable<'a>(
        shard: &Shard,
        gets: impl ExactSizeIterator<Item = (Operation<'a>, &'a Context)>,
    ) -> Self {
        let (mut lookup, mut buffer) = (Self::with_capacity(gets.len()), Vec::new());
        let mut last: Option<(&Context, Rc<Peer>)> = None;
        for (index, (get, context)) in gets.enumerate() {
            if last
                .as_ref()
                .is_some_and(|(same, peer)| *same == context && lookup.add(peer, index, get))
            {
                continue;
            }
            let peer = match context.region {
                RegionId(0) => serving_peer_of(shard, Zone::Raw.stored_in(get.key, &mut buffer)),
                _ => serving_peer(shard, context),
            };
            if let Some(peer) = peer.filter(|peer| peer.reads_at_once()) {
                lookup.add(&peer, index, get);
                last = Some((context, peer));
            }
        }
        lookup
    }
}

/// Answers and counts the gets that need no waiting.
pub(super) fn get_ready(
    shard: &Shard,
    gets: &RegionOperations,
    mut answer: impl FnMut(usize, Option<&[u8]>) -> bool,
) {
    if let Ok(_admitted) = shard.admit(gets.operations().size_bytes()) {
        let lookup = Lookup::of_readable(shard, gets.operations().iter().zip(gets.contexts()));
        let (metrics, mut count) = (&shard.0.metrics, 0);
        lookup.run(|index, value| count += usize::from(answer(index, value)));
        let waits = lookup.first_region().map(Waits::in_region).unwrap_or_default();
        metrics.called_together(CallKind::RawGet, count, metrics.arrived(), None, waits);
    }
}

/// The results of a list of gets without a context, if none of them needs waiting.
pub(super) fn get_all_ready(shard: &Shard, gets: &Operations) -> Option<Results> {
    if gets.len() > Each::COUNT_MAX {
        return None;
    }
    let no_context = Context::default();
    let lookup = Lookup::of_readable(shard, gets.iter().map(|get| (get, &no_context)));
    if lookup.gets.len() < gets.len() {
        return None;
    }
    let (mut results, mut count) = (Results::new(gets.len()), 0);
    lookup.run(|index, value| {
        // After a miss the values would be copied in vain.
        if index == count {
            set_value(&mut results, index, value);
            count += 1;
        }
    });
    (count == gets.len()).then_some(results)
}

pub(super) fn set_value(results: &mut Results, index: usize, value: Option<&[u8]>) {
    match value {
        Some(value) => results.set_value(index, value),
        None => results.set_not_found(index),
    }
}
