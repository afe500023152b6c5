//! Finds the route of each operation of a batch.

use super::batch::{Access, BatchSource, Part, operations_of, part_at};
use super::local::{Leader, Local, LocalReads};
use super::remote::CoreBatches;
use crate::core::Core;
use crate::frontend::calls::routing::{serving_peer, serving_peer_of};
use crate::frontend::raw::RawCalls;
use crate::replica::Peer;
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::{Context, ReadFrom};
use pinion_capnp_server::FallbackReason;
use pinion_types::key::Zone;
use pinion_types::map::HashMap;
use pinion_types::{CoreId, Region, RegionId};
use std::cmp::Ordering;

/// Where a part of a batch goes.
enum RouteTarget<'a> {
    Local(&'a mut Leader),
    /// Another core of this store has the region with this context.
    Core(CoreId, Context),
    /// The gateway finds the leader of this stored key.
    Store(&'a [u8]),
    Single,
}

/// Gives each part of a batch its route. The local writes are proposed, and the sub-batches for
/// other cores are sent. The caller must answer the local gets, which this returns.
///
/// With `forwards`, a part that names no region and is not led here is left to the gateway.
pub(super) fn divide<B: BatchSource>(
    raw: &RawCalls,
    call: &OperationBatch,
    batch: &mut B,
    forwards: bool,
) -> LocalReads {
    let cores = HashMap::default();
    let spare_key = &raw.stored_key;
    let mut finder =
        TargetFinder { raw, call, forwards, last: None, cores, stored_key: spare_key.take() };
    let mut local = Local::new(raw, call);
    let mut core_batches = CoreBatches::default();
    let mut part = 0..0;
    while part.end < call.operations.len() {
        part = part_at(call, part.end);
        let access = Access::of(call, part.clone());
        let may_start = batch.may_start(part.start, access != Access::Reads);
        if !may_start {
            batch.fall_back(part.clone(), FallbackReason::Order);
            continue;
        }
        let remote = |is_taken: bool| if is_taken { Ok(()) } else { Err(FallbackReason::Remote) };
        let taken: Result<(), FallbackReason> = match finder.target(part.clone()) {
            RouteTarget::Local(leader) => local.add(batch, part.clone(), access, leader),
            RouteTarget::Core(core, context) => remote(core_batches.add(
                raw,
                (call, batch),
                (part.clone(), access),
                (core, context),
            )),
            RouteTarget::Store(stored_key) => remote(batch.forward(part.start, stored_key)),
            RouteTarget::Single => Err(FallbackReason::Leader),
        };
        if let Err(why) = taken {
            batch.fall_back(part.clone(), why);
        }
    }
    spare_key.set(finder.stored_key);
    core_batches.send(raw);
    local.into_reads()
}

/// Finds the targets of one batch.
struct TargetFinder<'a> {
    raw: &'a RawCalls,
    call: &'a OperationBatch,
    forwards: bool,
    /// The last local leader, and the context that named it. The next part is often for it too.
    last: Option<(&'a Context, Leader)>,
    /// The cores of the regions that were named and not served here. The router is slower.
    cores: HashMap<RegionId, Option<CoreId>>,
    stored_key: Vec<u8>,
}

impl TargetFinder<'_> {
    #[inline]
    fn target(&mut self, part: Part) -> RouteTarget<'_> {
        let Self { raw, call, .. } = *self;
        let context = &call.operations.contexts()[part.start];
        let has_context = context.region != RegionId(0);
        let has_keys = |peer: &Peer| {
            let region = peer.region();
            operations_of(call, part.clone()).all(|operation| has_raw_key(&region, operation.key))
        };
        let is_last = |(named_by, last): &(&Context, Leader)| {
            (!has_context || *named_by == context) && has_keys(last.peer())
        };
        // For a part without a context, this leaves its stored key for the match below.
        if !self.last.as_ref().is_some_and(is_last) {
            let peer = if has_context {
                serving_peer(&raw.core, context)
            } else {
                let key = call.operations.operations().at(part.start).key;
                serving_peer_of(&raw.core, Zone::Raw.stored_in(key, &mut self.stored_key))
            };
            self.last = peer.filter(|peer| has_keys(peer)).map(|peer| (context, Leader::new(peer)));
        }
        match &mut self.last {
            Some((_, leader)) => RouteTarget::Local(leader),
            None if has_context => other_core_named(raw, context, &mut self.cores),
            None if self.forwards => RouteTarget::Store(&self.stored_key),
            None => other_core_of(&raw.core, &self.stored_key),
        }
    }
}

fn other_core_named(
    raw: &RawCalls,
    context: &Context,
    cores: &mut HashMap<RegionId, Option<CoreId>>,
) -> RouteTarget<'static> {
    let look_up = || raw.core.router().get(context.region).map(|route| route.core);
    match *cores.entry(context.region).or_insert_with(look_up) {
        Some(core) if core != raw.core.id() && context.read_from == ReadFrom::Leader => {
            RouteTarget::Core(core, *context)
        }
        _ => RouteTarget::Single,
    }
}

fn other_core_of(core: &Core, stored_key: &[u8]) -> RouteTarget<'static> {
    match core.router().find(stored_key) {
        Some(route) if route.core != core.id() => {
            let epoch = Some(route.region.epoch);
            RouteTarget::Core(
                route.core,
                Context { region: route.region.id, epoch, ..Context::default() },
            )
        }
        _ => RouteTarget::Single,
    }
}

/// Whether a region has a caller's raw key. It needs no copy of the key in its stored form.
#[inline]
pub(super) fn has_raw_key(region: &Region, key: &[u8]) -> bool {
    let is_above_key = |bound: &[u8]| {
        let (zone, rest) = bound.split_first()?;
        Some(zone.cmp(&Zone::Raw.prefix()).then_with(|| rest.cmp(key)) == Ordering::Greater)
    };
    is_above_key(&region.start) != Some(true) && is_above_key(&region.end) != Some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_raw_key_is_in_the_region_that_has_its_stored_form() {
        let bounds: [&[u8]; 8] = [b"", b"q", b"qz", b"r", b"ra", b"rab", b"s", b"xa"];
        for (start, end) in bounds.iter().flat_map(|start| bounds.map(|end| (start, end))) {
            let region = Region { start: start.to_vec(), end: end.to_vec(), ..Region::default() };
            for key in [&b""[..], b"a", b"aa", b"ab", b"z"] {
                let expected = region.contains(&Zone::Raw.stored(key));
                assert_eq!(has_raw_key(&region, key), expected, "{key:?} in {region:?}");
            }
        }
    }
}
