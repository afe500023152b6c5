//! Finds the route of each operation, and says when a call must be routed again.

use super::batch::{Access, BatchSource, Part, operations_of, part_at};
use super::local::{Leader, Local, LocalReads};
use super::remote::CoreBatches;
use crate::core::Core;
use crate::core::admission::Admitted;
use crate::core::checks;
use crate::frontend::Frontend;
use crate::frontend::gateway::Gateway;
use crate::replica::Peer;
use pinion_capnp::raw::OperationBatch;
use pinion_capnp::{Context, ReadFrom};
use pinion_capnp_server::FallbackReason;
use pinion_types::key::Zone;
use pinion_types::map::HashMap;
use pinion_types::{CoreId, Refusal, Region, RegionId};
use std::cmp::Ordering;
use std::rc::Rc;
use std::time::Duration;

pub(crate) use crate::core::RETRY_AFTER;

/// The most attempts to find a region that is moving to another core. After that the caller is told
/// that the store is busy.
pub(crate) const ROUTE_ATTEMPTS_MAX: usize = 200;

/// How long a call waits before it looks for its region again.
pub(crate) const ROUTE_WAIT: Duration = Duration::from_millis(5);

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
pub(super) fn divide<B: BatchSource>(
    frontend: &Frontend,
    call: &OperationBatch,
    batch: &mut B,
) -> LocalReads {
    let cores = HashMap::default();
    let spare_key = &frontend.expected_keys.stored_key;
    let mut finder =
        TargetFinder { frontend, call, last: None, cores, stored_key: spare_key.take() };
    let mut local = Local::new(frontend, call);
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
                frontend,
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
    core_batches.send(frontend);
    local.into_reads()
}

/// Finds the targets of one batch.
struct TargetFinder<'a> {
    frontend: &'a Frontend,
    call: &'a OperationBatch,
    /// The last local leader, and the context that named it. The next part is often for it too.
    last: Option<(&'a Context, Leader)>,
    /// The cores of the regions that were named and not served here. The router is slower.
    cores: HashMap<RegionId, Option<CoreId>>,
    stored_key: Vec<u8>,
}

impl TargetFinder<'_> {
    #[inline]
    fn target(&mut self, part: Part) -> RouteTarget<'_> {
        let Self { frontend, call, .. } = *self;
        let context = &call.operations.contexts()[part.start];
        let has_context = context.region != RegionId(0);
        let has_keys = |peer: &Peer| {
            let region = peer.region();
            operations_of(call, part.clone()).all(|operation| has_raw_key(&region, operation.key))
        };
        let is_last = |(named_by, last): &(&Context, Leader)| {
            (!has_context || *named_by == context) && has_keys(last.peer())
        };
        if !self.last.as_ref().is_some_and(is_last) {
            let peer = if has_context {
                serving_peer(&frontend.core, context)
            } else {
                let key = call.operations.operations().at(part.start).key;
                serving_peer_of(&frontend.core, Zone::Raw.stored_in(key, &mut self.stored_key))
            };
            self.last = peer.filter(|peer| has_keys(peer)).map(|peer| (context, Leader::new(peer)));
        }
        match &mut self.last {
            Some((_, leader)) => RouteTarget::Local(leader),
            None if has_context => other_core_named(frontend, context, &mut self.cores),
            None if gateway(frontend).is_some() => RouteTarget::Store(&self.stored_key),
            None => other_core_of(&frontend.core, &self.stored_key),
        }
    }
}

fn other_core_named(
    frontend: &Frontend,
    context: &Context,
    cores: &mut HashMap<RegionId, Option<CoreId>>,
) -> RouteTarget<'static> {
    let look_up = || frontend.core.router().get(context.region).map(|route| route.core);
    match *cores.entry(context.region).or_insert_with(look_up) {
        Some(core) if core != frontend.core.id() && context.read_from == ReadFrom::Leader => {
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

/// The core's gateway, unless the store has never had another store in its cluster.
pub(crate) fn gateway(frontend: &Frontend) -> Option<&Gateway> {
    frontend.forwarding.gateway().filter(|_| !frontend.core.transport().stores().is_alone())
}

/// This core's peer of a region, if it may execute a call with this context now.
pub(crate) fn serving_peer(core: &Core, context: &Context) -> Option<Rc<Peer>> {
    core.peer(context.region).filter(|peer| {
        peer.serves()
            && !core.has_failed()
            && checks::context(peer, core.store(), Some(context)).is_ok()
    })
}

/// The same for the region of a stored key. The caller must still check the peer's range.
pub(crate) fn serving_peer_of(core: &Core, stored_key: &[u8]) -> Option<Rc<Peer>> {
    let region = core.router().find(stored_key)?.region.id;
    serving_peer(core, &Context { region, ..Context::default() })
}

/// Why a call has changed nothing, and may succeed if it is routed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) enum Reroute {
    /// The region has another range.
    Range,
    /// The region has left this core or store.
    Region,
    /// The region has another leader or term.
    Leader,
    /// The store is not the one that was meant, or is stopping. Only another store can help.
    Store,
}

impl Reroute {
    /// `None` if routing cannot help the refused call.
    pub(crate) fn of(refusal: &Refusal) -> Option<Self> {
        match refusal {
            Refusal::KeyNotInRegion { .. } | Refusal::EpochNotMatch { .. } => Some(Self::Range),
            Refusal::RegionNotFound(_) | Refusal::NoRegionForKey => Some(Self::Region),
            Refusal::NotLeader { .. } | Refusal::CutOff | Refusal::StaleCommand => {
                Some(Self::Leader)
            }
            Refusal::StoreNotMatch { .. }
            | Refusal::ClusterNotMatch { .. }
            | Refusal::ShuttingDown => Some(Self::Store),
            _ => None,
        }
    }
}

/// Whether a call has changed nothing, because its keys have another region, core or leader now.
pub(crate) fn has_moved(refusal: &Refusal) -> bool {
    Reroute::of(refusal).is_some_and(|why| why != Reroute::Store)
}

/// The same, if the reason is that the region has left this core or is unsettled.
pub(crate) fn has_met_change(core: &Core, region: RegionId, refusal: &Refusal) -> bool {
    has_moved(refusal) && core.peer(region).is_none_or(|peer| is_unsettled(&peer))
}

/// Whether the peer is changing cores or merging. Calls wait, and then look for their region again.
pub(crate) fn is_unsettled(peer: &Peer) -> bool {
    peer.is_leaving() || (peer.is_merging() && peer.is_leader())
}

/// Fails if it is no use to wait for a region that has left its core. A move or a removal does not
/// end while the disk hangs, and a caller who is told to come back would never ask another store.
pub(crate) fn check_may_settle(core: &Core, region: RegionId) -> Result<(), Refusal> {
    if core.transport().reachability().is_withdrawn() {
        return Err(Refusal::RegionNotFound(region));
    }
    Ok(())
}

impl Frontend {
    /// Admits a call of this size, if the core is not stopping and has memory for it. The memory is
    /// free again when the returned value is dropped.
    pub(crate) fn admit(&self, bytes: usize) -> Result<Admitted, Refusal> {
        if self.core.shutdown().is_draining() {
            return Err(Refusal::ShuttingDown);
        }
        self.core.admission().admit(bytes).ok_or(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }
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

    #[test]
    fn no_call_that_may_be_done_is_routed_again() {
        let unknown = [Refusal::TimedOut, Refusal::Undetermined, Refusal::Internal(String::new())];
        assert!(unknown.iter().all(|it| it.may_be_done() && Reroute::of(it).is_none()));
    }
}
