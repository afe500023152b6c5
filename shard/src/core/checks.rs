//! Checks of what a call says about its region. They are made in the order that TinyKV's tests
//! expect.

use crate::replica::Peer;
use pinion_capnp::Context;
use pinion_txn::Key;
use pinion_types::key::Zone;
use pinion_types::{EpochCheck, Refusal, Region, StoreId, Term};

/// Checks that a stored key is in the region's range `[start, end)`.
pub fn key_in_region(region: &Region, stored_key: &[u8]) -> Result<(), Refusal> {
    if region.contains(stored_key) {
        return Ok(());
    }
    Err(not_in_region(region, stored_key))
}

/// Checks that a stored key is in `(start, end)`: the region can be split there.
pub fn key_in_region_exclusive(region: &Region, stored_key: &[u8]) -> Result<(), Refusal> {
    if region.contains_exclusive(stored_key) {
        return Ok(());
    }
    Err(not_in_region(region, stored_key))
}

/// Checks that a stored key is in `[start, end]`: a range of keys may end there.
pub fn key_in_region_inclusive(region: &Region, stored_key: &[u8]) -> Result<(), Refusal> {
    if region.contains_inclusive(stored_key) {
        return Ok(());
    }
    Err(not_in_region(region, stored_key))
}

/// Checks that a stored key is in `(start, end]`: the keys right before it are the region's.
pub(crate) fn key_in_region_as_end(region: &Region, stored_key: &[u8]) -> Result<(), Refusal> {
    if region.contains_inclusive(stored_key) && stored_key != region.start.as_slice() {
        return Ok(());
    }
    Err(not_in_region(region, stored_key))
}

fn not_in_region(region: &Region, stored_key: &[u8]) -> Refusal {
    Refusal::KeyNotInRegion {
        key: caller_key(stored_key),
        region: region.id,
        start: region.start.clone(),
        end: region.end.clone(),
    }
}

/// The key as its caller knows it.
fn caller_key(stored_key: &[u8]) -> Vec<u8> {
    let raw = Zone::Raw.caller_key(stored_key).map(<[u8]>::to_vec);
    let transactional = || Some(Key::parse(stored_key)?.0.caller_key());
    raw.or_else(transactional).unwrap_or_else(|| stored_key.to_vec())
}

/// Checks a call's context: store, leadership, peer, term, epoch.
pub(crate) fn context(
    peer: &Peer,
    store: StoreId,
    context: Option<&Context>,
) -> Result<(), Refusal> {
    checked(peer, store, context, true)
}

/// Checks the context of a read that any peer may answer: store, peer, epoch.
pub(crate) fn replica_context(
    peer: &Peer,
    store: StoreId,
    context: Option<&Context>,
) -> Result<(), Refusal> {
    checked(peer, store, context, false)
}

fn checked(
    peer: &Peer,
    store: StoreId,
    context: Option<&Context>,
    must_lead: bool,
) -> Result<(), Refusal> {
    if let Some(addressed) = context.and_then(|context| context.peer)
        && addressed.store != store
    {
        return Err(Refusal::StoreNotMatch { requested: addressed.store, actual: store });
    }
    let region = peer.region();
    // The tree of a replica that damage has stopped may lack writes, or be an empty stand-in.
    let may_answer = if must_lead { peer.is_leader() } else { !peer.is_broken() };
    if !may_answer {
        return Err(peer.refusal_if_stopped().unwrap_or_else(|| peer.not_leader()));
    }
    let Some(context) = context else { return Ok(()) };
    if let Some(addressed) = context.peer
        && addressed.id != peer.peer().id
    {
        return Err(Refusal::invalid(format!(
            "peer {} was addressed; this store's peer of region {} is {}",
            addressed.id,
            region.id,
            peer.peer().id
        )));
    }
    if context.term != Term(0) && peer.term().0 > context.term.0 + 1 {
        return Err(Refusal::StaleCommand);
    }
    match context.epoch {
        Some(requested) if !requested.matches(region.epoch, EpochCheck::Version) => {
            Err(peer.epoch_not_match())
        }
        _ => Ok(()),
    }
}
