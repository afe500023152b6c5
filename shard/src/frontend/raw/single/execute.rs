//! Executes a raw call in one region of this core.

use super::{Moved, batch};
use crate::core::checks;
use crate::core::quotas::QuotaCheck;
use crate::core::waits::Stage;
use crate::frontend::calls::routing::{has_met_change, is_unsettled};
use crate::frontend::raw::RawCalls;
use crate::frontend::raw::local::{command_for, envelope};
use crate::reads::disk_reads::{Execution, GET_BYTES};
use crate::records::command;
use crate::replica::{Basis, Peer, Proposal, ReadValue, ScanLimits};
use bytes::Bytes;
use pinion_capnp::{
    OperationKind, Page, RawAnswer, RawCall, RawReply, RawRequest, ReadFrom, Remaining, Scan,
};
use pinion_engine::batch::WriteBatch;
use pinion_engine::tree::Probe;
use pinion_runtime::Instant;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Refusal, RegionId};
use std::rc::Rc;
use std::time::Duration;

impl RawCalls {
    /// Executes a call for a region, if this core still has it and can serve it soon.
    pub(super) async fn execute_for(
        &self,
        region: RegionId,
        request: &RawRequest,
        execution: &Execution,
    ) -> Result<RawAnswer, Moved> {
        self.core.metrics().is_for(region);
        let peer = self.core.peer(region).filter(|peer| !is_unsettled(peer)).ok_or(Moved)?;
        if peer.is_unsure_of_time() {
            return Err(Moved);
        }
        let answer = match replica_read(request) {
            Some(age_max) => {
                Box::pin(self.execute_on_replica(&peer, request, age_max, execution)).await
            }
            None if !peer.is_leader() && !peer.is_alone() => Err(peer.not_leader()),
            None if peer.serves() => self.execute(&peer, request, execution).await,
            None => Err(peer.refusal_if_stopped().ok_or(Moved)?),
        };
        match answer {
            Err(refusal) if has_met_change(&self.core, region, &refusal) => Err(Moved),
            answer => Ok(answer),
        }
    }

    /// Answers a read on any peer that has the data. The answer is no older than `age_max`.
    async fn execute_on_replica(
        &self,
        peer: &Rc<Peer>,
        request: &RawRequest,
        age_max: Duration,
        execution: &Execution,
    ) -> RawAnswer {
        self.core.check_failure()?;
        if peer.is_uninitialized() || peer.is_gone() || peer.is_merging() {
            return Err(peer.not_leader());
        }
        // A clock that has stopped understates the age.
        if peer.needs_quorum() || !peer.is_fresh(age_max) {
            self.reads.wait_until_readable(peer).await?;
        }
        checks::replica_context(peer, self.core.store(), request.context.as_deref())?;
        self.read(peer, request, true, execution).await
    }

    /// Executes a call on the peer of its region.
    async fn execute(
        &self,
        peer: &Rc<Peer>,
        request: &RawRequest,
        execution: &Execution,
    ) -> RawAnswer {
        // A read is confirmed by the core's loop, which does not run after the core has failed.
        self.core.check_failure()?;
        if reads(&request.call) {
            self.reads.wait_until_readable(peer).await?;
        }
        checks::context(peer, self.core.store(), request.context.as_deref())?;
        self.core.check_failure()?;
        QuotaCheck::of(&self.core).map_or(Ok(()), |quotas| quotas.call(&request.call))?;
        // The keys are checked against the region as it is now.
        let basis = peer.basis();
        let has_context = request.context.is_some();
        match &request.call {
            RawCall::Get { .. }
            | RawCall::TimeToLive { .. }
            | RawCall::Scan(_)
            | RawCall::ScanWithTtls(_) => self.read(peer, request, has_context, execution).await,
            RawCall::Put { family, key, value, ttl } => {
                let key = written_key(peer, key)?;
                let mut batch = command_for(1, key.len() + value.len());
                batch.put_parts(*family, &key, [&envelope(peer, *ttl), value]);
                self.write(peer, basis, batch, request.deadline).await
            }
            RawCall::Delete { family, key } => {
                let mut batch = WriteBatch::default();
                batch.delete(*family, &written_key(peer, key)?);
                self.proposer.propose_deletion(peer, basis, batch).await
            }
            RawCall::DeleteRange { family, start, end } => {
                let (start, end) = whole_range_of(peer, start, end)?;
                let mut batch = WriteBatch::default();
                batch.delete_range(*family, &start, &end);
                peer.count_write(&start);
                self.proposer.propose_deletion(peer, basis, batch).await
            }
            RawCall::Batch { operations, atomicity } => {
                batch::note_if_atomic(peer, operations, *atomicity);
                Box::pin(self.batch_in_region(peer, basis, operations, execution, request.deadline))
                    .await
            }
            RawCall::CompareAndSwap { family, key, expected, value, ttl } => {
                let command = command::CompareAndSwap {
                    family: *family,
                    key: written_key(peer, key)?.into(),
                    expected: expected.as_deref().map(Bytes::copy_from_slice),
                    new: Some([&envelope(peer, *ttl)[..], value].concat().into()),
                };
                Box::pin(self.compare_and_swap(peer, basis, command, execution, request.deadline))
                    .await
            }
        }
    }

    /// Answers a read from the peer's tree.
    async fn read(
        &self,
        peer: &Rc<Peer>,
        request: &RawRequest,
        has_context: bool,
        execution: &Execution,
    ) -> RawAnswer {
        match &request.call {
            RawCall::Get { family, key } => {
                let value = self.get(peer, *family, &key_of(peer, key)?, true, execution).await?;
                execution.check_value(value.as_deref().map_or(0, <[u8]>::len))?;
                if execution.is_in_connection() {
                    return Ok(RawReply::Value(value.map(ReadValue::into_bytes)));
                }
                // A task's answer may wait for long, and must not keep a larger buffer alive.
                Ok(RawReply::Value(value.map(|value| Bytes::copy_from_slice(&value))))
            }
            RawCall::TimeToLive { family, key } => {
                let value = self.get(peer, *family, &key_of(peer, key)?, true, execution).await?;
                Ok(RawReply::TimeToLive(match value.map(|value| value.expiry()) {
                    None => Remaining::NotFound,
                    Some(None) => Remaining::Forever,
                    Some(Some(expiry)) => Remaining::For(expiry.since(peer.stamp())),
                }))
            }
            RawCall::Scan(scan) | RawCall::ScanWithTtls(scan) => {
                let with_ttls = request.call.wants_ttls();
                Box::pin(self.scan_region(peer, scan, with_ttls, has_context, execution)).await
            }
            RawCall::Batch { operations, .. } => {
                let basis = peer.basis();
                Box::pin(self.batch_in_region(peer, basis, operations, execution, request.deadline))
                    .await
            }
            _ => Err(Refusal::Internal(
                "a call that writes came to where reads are answered".to_owned(),
            )),
        }
    }

    /// `is_single`: no write will read the key again.
    pub(super) async fn get(
        &self,
        peer: &Rc<Peer>,
        family: ColumnFamily,
        key: &[u8],
        is_single: bool,
        execution: &Execution,
    ) -> Result<Option<ReadValue>, Refusal> {
        peer.count_read(key);
        let found = match peer.tree().probe(family, key) {
            Probe::Known(stored) => Some(peer.opened(stored)),
            // If this read has no answer, the call runs again in a task, with all its checks.
            Probe::Small(mut read) if execution.is_in_connection() => {
                read.is_single = is_single;
                let stamp = peer.stamp();
                let read =
                    self.core.metrics().wait(Stage::Read, self.reads.small_reads().get(&read));
                Box::pin(read).await.map(|stored| ReadValue::live_at(stored, stamp))
            }
            _ => None,
        };
        let value = match found {
            Some(value) => value,
            None => {
                let _permit = self.reads.budgets().permit_to_read(execution, GET_BYTES).await?;
                // A split may have taken the key while the get waited.
                if !peer.region().contains(key) {
                    return Err(peer.epoch_not_match());
                }
                self.core.metrics().wait(Stage::Read, peer.get(family, key)).await
            }
        };
        value.map_err(|error| error.refusal())
    }

    pub(super) async fn write(
        &self,
        peer: &Rc<Peer>,
        basis: Basis,
        batch: WriteBatch,
        deadline: Option<Instant>,
    ) -> RawAnswer {
        self.proposer
            .propose_before(deadline, peer, basis, Proposal::Write(batch.into_bytes()))
            .await
    }

    async fn scan_region(
        &self,
        peer: &Rc<Peer>,
        scan: &Scan,
        with_ttls: bool,
        has_context: bool,
        execution: &Execution,
    ) -> RawAnswer {
        let epoch = peer.region().epoch;
        let _permit = self.reads.budgets().permit_to_scan(execution).await?;
        // The region may have been split, removed or moved while the scan waited.
        if peer.region().epoch.version != epoch.version || peer.is_gone() || peer.is_leaving() {
            return Err(peer.epoch_not_match());
        }
        let limits = ScanLimits {
            pairs: scan.limit,
            bytes: scan.bytes_max.min(self.core.live().scan_bytes_max()),
            entries: Some(self.core.limits().scan_entries_max),
            keys_only: scan.keys_only,
            with_ttls,
            reverse: scan.reverse,
            prefix_len: size_of_val(&Zone::Raw.prefix()),
        };
        if !has_context {
            // The region may have become smaller since the call was routed here.
            if scan.reverse {
                checks::key_in_region_inclusive(&peer.region(), &stored_end(&scan.end))?;
            } else {
                checks::key_in_region(&peer.region(), &Zone::Raw.stored(&scan.start))?;
            }
        }
        let (start, end) = range_of(peer, &scan.start, &scan.end, has_context && !scan.reverse)?;
        if start >= end || scan.limit == 0 {
            return Ok(RawReply::Page(Page::default()));
        }
        let scanning = peer.scan(scan.family, &start, &end, limits);
        let scanned = self.core.metrics().wait(Stage::Read, scanning).await;
        let mut page = scanned.map_err(|error| error.refusal())?;
        peer.count_scan(&start, &page.pairs, |key| Zone::Raw.stored(key));
        page.resume = match page.resume {
            Some(key) => Some(key),
            // The region ends before the range does.
            _ if scan.reverse && start > Zone::Raw.stored(&scan.start) => {
                Some(caller_key(&start).to_vec())
            }
            _ if !scan.reverse && end < stored_end(&scan.end) => Some(caller_key(&end).to_vec()),
            _ => None,
        };
        Ok(RawReply::Page(page))
    }
}

/// The stored form of a key, if the peer's region contains it.
fn key_of(peer: &Peer, key: &[u8]) -> Result<Vec<u8>, Refusal> {
    let stored = Zone::Raw.stored(key);
    checks::key_in_region(&peer.region(), &stored)?;
    Ok(stored)
}

/// The stored form of a range, if the peer's region contains all of it.
fn whole_range_of(peer: &Peer, start: &[u8], end: &[u8]) -> Result<(Vec<u8>, Vec<u8>), Refusal> {
    let (region, start, end) = (peer.region(), Zone::Raw.stored(start), stored_end(end));
    checks::key_in_region(&region, &start)?;
    checks::key_in_region_inclusive(&region, &end)?;
    Ok((start, end))
}

/// [`key_of`] for a key that is written, which counts for the region's load.
fn written_key(peer: &Peer, key: &[u8]) -> Result<Vec<u8>, Refusal> {
    key_of(peer, key).inspect(|stored| peer.count_write(stored))
}

/// The stored form of a range, limited to the peer's region. In a call with a context the range
/// must begin in the region.
fn range_of(
    peer: &Peer,
    start: &[u8],
    end: &[u8],
    has_context: bool,
) -> Result<(Vec<u8>, Vec<u8>), Refusal> {
    let region = peer.region();
    let stored_start = Zone::Raw.stored(start);
    if has_context {
        checks::key_in_region(&region, &stored_start)?;
    }
    let stored_end = stored_end(end);
    let start = stored_start.max(region.start.clone());
    let end = if region.end.is_empty() { stored_end } else { stored_end.min(region.end.clone()) };
    Ok((start, end))
}

/// The stored form of a range's end.
pub(super) fn stored_end(end: &[u8]) -> Vec<u8> {
    if end.is_empty() { Zone::Raw.end().to_vec() } else { Zone::Raw.stored(end) }
}

/// The caller's form of a key in the raw zone.
fn caller_key(stored: &[u8]) -> &[u8] {
    Zone::Raw.caller_key(stored).expect("raw scans are clipped to the raw zone")
}

/// How old the answer to a read may be if any peer may give it. `None` if only the leader may
/// answer the call.
fn replica_read(request: &RawRequest) -> Option<Duration> {
    let only_reads = match &request.call {
        RawCall::Batch { operations, .. } => {
            operations.iter().all(|operation| matches!(operation.kind, OperationKind::Get))
        }
        call => reads(call),
    };
    match request.context.as_ref()?.read_from {
        ReadFrom::Leader => None,
        _ if !only_reads => None,
        ReadFrom::Replica => Some(Duration::ZERO),
        ReadFrom::Stale(age_max) => Some(age_max),
    }
}

/// Whether the call only reads the tree.
fn reads(call: &RawCall) -> bool {
    match call {
        RawCall::Get { .. }
        | RawCall::TimeToLive { .. }
        | RawCall::Scan(_)
        | RawCall::ScanWithTtls(_) => true,
        RawCall::Batch { operations, .. } => {
            operations.iter().any(|operation| matches!(operation.kind, OperationKind::Get))
        }
        RawCall::Put { .. }
        | RawCall::Delete { .. }
        | RawCall::DeleteRange { .. }
        | RawCall::CompareAndSwap { .. } => false,
    }
}
