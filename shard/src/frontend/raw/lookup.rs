//! Raw gets of many regions in memory, without a future or an allocation for each.

use super::disk_gets::MissedGets;
use super::route::has_raw_key;
use crate::core::Core;
use crate::frontend::calls::routing::{serving_peer, serving_peer_of};
use crate::reads::cold_gets::ColdGet;
use crate::replica::Peer;
use pinion_capnp::{Context, Operation, Results};
use pinion_engine::tree::{Cached, Get, Miss, Tree, get_many};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, RegionId};
use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

/// Bytes that are reserved for each key.
pub(super) const KEY_BYTES_EXPECTED: usize = 32;
/// A lookup leaves its memory to the next one, if it has capacity for at most so many gets.
const KEPT_GETS_MAX: usize = 64;

thread_local! {
    /// The empty buffers of an earlier lookup.
    static SPARE: Cell<(Vec<u8>, Vec<ReadRegion>, Vec<LookupGet>)> = Cell::default();
}

/// Gets that are looked up together. If anything waits between `add` and `run`, the caller must
/// call [`retain_unchanged`](Self::retain_unchanged) afterwards.
#[derive(Default)]
pub(super) struct Lookup {
    /// The stored keys, one after the other.
    keys: Vec<u8>,
    regions: Vec<ReadRegion>,
    gets: Vec<LookupGet>,
}

struct ReadRegion {
    peer: Rc<Peer>,
    tree: Tree,
    /// The version of the range that has the keys.
    version: u64,
}

struct LookupGet {
    index: usize,
    region: usize,
    family: ColumnFamily,
    key: Range<usize>,
}

type OnMiss<'a> = dyn FnMut(usize, &Rc<Peer>, &Miss<'_>) + 'a;

impl Lookup {
    /// Reserves capacity for so many gets, unless the lookup has some.
    #[inline]
    pub(super) fn reserve_once(&mut self, count: usize) {
        if self.gets.capacity() == 0 {
            (self.keys, self.regions, self.gets) = SPARE.take();
            self.keys.reserve_exact(count * KEY_BYTES_EXPECTED);
            self.regions.reserve_exact(count);
            self.gets.reserve_exact(count);
        }
    }

    /// Adds the get with this index in the caller's batch. Its key must be in the peer's region.
    #[inline]
    pub(super) fn add(&mut self, peer: &Rc<Peer>, index: usize, get: Operation<'_>) {
        let start = self.keys.len();
        self.keys.push(Zone::Raw.prefix());
        self.keys.extend_from_slice(get.key);
        if !self.regions.last().is_some_and(|last| Rc::ptr_eq(&last.peer, peer)) {
            let version = peer.region().epoch.version;
            self.regions.push(ReadRegion { peer: peer.clone(), tree: peer.tree(), version });
        }
        let region = self.regions.len() - 1;
        self.gets.push(LookupGet {
            index,
            region,
            family: get.family,
            key: start..self.keys.len(),
        });
    }

    pub(super) fn len(&self) -> usize {
        self.gets.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.gets.is_empty()
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = &Rc<Peer>> {
        self.regions.iter().map(|region| &region.peer)
    }

    pub(super) fn first_region(&self) -> Option<RegionId> {
        self.peers().next().map(|peer| peer.id())
    }

    /// Gives each get the index that it has in another batch.
    pub(super) fn renumber(&mut self, mut new_index: impl FnMut(usize) -> usize) {
        for get in &mut self.gets {
            get.index = new_index(get.index);
        }
    }

    /// Keeps the gets of the wanted peers that still serve the same range on this core.
    pub(super) fn retain_unchanged(&mut self, core: &Core, is_wanted: impl Fn(&Rc<Peer>) -> bool) {
        for region in &mut self.regions {
            region.tree = region.peer.tree();
        }
        let is_unchanged = |ReadRegion { peer, version, .. }: &ReadRegion| {
            peer.serves() && peer.region().epoch.version == *version && is_wanted(peer)
        };
        let has_failed = core.has_failed();
        self.gets.retain(|get| !has_failed && is_unchanged(&self.regions[get.region]));
    }

    /// Calls `found` with the index and the caller's value of each get. It leaves out those that
    /// need the disk, and damaged values.
    pub(super) fn run(&self, found: impl FnMut(usize, Option<&[u8]>)) {
        self.run_with(found, &mut |_, _, _| {});
    }

    /// The same, and gives `missed` the gets that need a small block. See
    /// [`is_single`](pinion_engine::tree::SmallRead::is_single).
    pub(super) fn run_or_miss(
        &self,
        is_single: bool,
        mut missed: impl FnMut(usize, ColdGet),
        found: impl FnMut(usize, Option<&[u8]>),
    ) {
        self.run_with(found, &mut |index, peer, miss| {
            missed(index, ColdGet::new(peer, miss.read(is_single)));
        });
    }

    /// The same with a list for those gets.
    pub(super) fn run_for_batch(
        &self,
        is_single: bool,
        missed: &mut MissedGets,
        found: impl FnMut(usize, Option<&[u8]>),
    ) {
        let add = |index, get| {
            if missed.is_empty() {
                missed.reserve_exact(self.len());
            }
            missed.push((index, get));
        };
        self.run_or_miss(is_single, add, found);
    }

    fn run_with(&self, mut found: impl FnMut(usize, Option<&[u8]>), missed: &mut OnMiss<'_>) {
        if self.is_empty() {
            return;
        }
        let key_of = |wanted: &LookupGet| &self.keys[wanted.key.clone()];
        let gets = self.gets.iter();
        let gets = gets.map(|it| Get::new(&self.regions[it.region].tree, it.family, key_of(it)));
        get_many(gets, |position, cached| {
            let wanted = &self.gets[position];
            let peer = &self.regions[wanted.region].peer;
            let stored = match cached {
                Cached::Known(stored) => stored,
                Cached::Small(miss) => return missed(wanted.index, peer, miss),
                Cached::Large => return,
            };
            if let Ok(value) = stored.map_or(Ok(None), |stored| peer.live_value(stored)) {
                peer.count_read(key_of(wanted));
                found(wanted.index, value);
            }
        });
    }

    /// The gets whose regions this core may read at once. Region 0 is the region of the key.
    /// With `needs_all`, it ends at the first other get.
    pub(super) fn of_readable<'a>(
        core: &Core,
        gets: impl ExactSizeIterator<Item = (Operation<'a>, &'a Context)>,
        needs_all: bool,
    ) -> Self {
        let mut lookup = Self::default();
        lookup.reserve_once(gets.len());
        let mut buffer = Vec::new();
        let mut last: Option<(&Context, Rc<Peer>)> = None;
        for (index, (get, context)) in gets.enumerate() {
            let has_key = |peer: &Peer| has_raw_key(&peer.region(), get.key);
            if !last.as_ref().is_some_and(|(same, peer)| *same == context && has_key(peer)) {
                let peer = match context.region {
                    RegionId(0) => serving_peer_of(core, Zone::Raw.stored_in(get.key, &mut buffer)),
                    _ => serving_peer(core, context),
                };
                let peer = peer.filter(|peer| peer.reads_at_once() && has_key(peer));
                last = peer.map(|peer| (context, peer));
            }
            match &last {
                Some((_, peer)) => lookup.add(peer, index, get),
                None if needs_all => break,
                None => {}
            }
        }
        lookup
    }

    fn leave_memory(&mut self) {
        self.keys.clear();
        self.keys.shrink_to(4 * KEPT_GETS_MAX * KEY_BYTES_EXPECTED);
        self.regions.clear();
        self.gets.clear();
        let Self { keys, regions, gets } = self;
        let buffers = (std::mem::take(keys), std::mem::take(regions), std::mem::take(gets));
        // A thread that is ending frees the buffers.
        let _ = SPARE.try_with(|spare| spare.set(buffers));
    }
}

impl Drop for Lookup {
    #[inline]
    fn drop(&mut self) {
        if (1..=KEPT_GETS_MAX).contains(&self.gets.capacity()) {
            self.leave_memory();
        }
    }
}

pub(super) fn set_value(results: &mut Results, index: usize, value: Option<&[u8]>) {
    match value {
        Some(value) => results.set_value(index, value),
        None => results.set_not_found(index),
    }
}
