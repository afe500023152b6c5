//! Raw calls. A core checks the call, admits it, and passes it to the core that has the region.
//! Calls with many operations are in `raw_batch`, compare-and-swap is in `raw_swap`, and what runs
//! in tasks is in `tasks`. The queue of plain calls is in `raw_queue`, and the call for many
//! regions is in `raw_each`. Calls that other stores may have to answer are in `forward`.

use crate::core::Shard;
use crate::core::disk_reads::{Answer, Execution, GET_BYTES};
use crate::core::metrics::CallKind;
use crate::core::waits::Stage;
use crate::records::command;
use crate::records::value;
use crate::replica::{Basis, Peer, Proposal, ReadValue, ScanLimits};
use crate::services::route::{
    RETRY_AFTER, ROUTE_ATTEMPTS_MAX, ROUTE_WAIT, check_may_settle, has_met_change, is_unsettled,
};
use crate::services::{checks, forward, raw_batch, raw_each, raw_lookup, raw_queue, raw_relay};
use bytes::Bytes;
use pinion_capnp::raw::{Each, EachAnswer, RegionOperations};
use pinion_capnp::server::{AnswerRoom, PlainCalls, ReadyGets};
use pinion_capnp::{
    OperationKind, Page, RawAnswer, RawCall, RawReply, RawRequest, RawService, ReadFrom, Remaining,
    Scan,
};
use pinion_engine::batch::WriteBatch;
use pinion_engine::tree::Probe;
use pinion_runtime::Instant;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, CoreId, Refusal, RegionId};
use std::future::Future;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long a scan without a context goes on to further regions, before it returns what it has.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// The region is no longer on the core that was asked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moved;

impl RawService for Shard {
    fn call(
        &self,
        request: RawRequest,
        room: AnswerRoom,
    ) -> impl Future<Output = RawAnswer> + 'static {
        let shard = self.clone();
        async move {
            let (kind, begun) = (CallKind::of(&request.call), shard.0.metrics.arrived());
            let serving = pin!(shard.serve(request, &room));
            let (answer, waits) = shard.0.metrics.watch(begun, serving).await;
            shard.0.metrics.called(kind, begun, answer.as_ref().err(), waits);
            answer
        }
    }

    async fn run_each(&self, call: Each, room: &AnswerRoom) -> Result<EachAnswer, Refusal> {
        let begun = self.0.metrics.arrived();
        match raw_relay::is_needed(self, &call) {
            true => raw_relay::run(self, &call, room).await,
            false => raw_each::run(self, &call, room, begun, raw_each::VALUES_BYTES_MAX).await,
        }
    }

    fn address_of(&self, store: pinion_types::StoreId) -> Option<String> {
        self.0.transport.stores().advertised(store)
    }

    fn ready_gets(&self) -> Option<&ReadyGets> {
        Some(&self.0.expected_keys.raw_gets)
    }

    fn get_ready(&self, gets: &RegionOperations, answer: impl FnMut(usize, Option<&[u8]>) -> bool) {
        raw_lookup::get_ready(self, gets, answer);
    }

    fn run_plain(&self, calls: &PlainCalls) {
        raw_queue::run(self, calls);
    }
}

impl Shard {
    async fn serve(&self, request: RawRequest, room: &AnswerRoom) -> RawAnswer {
        if let Some(forwarder) = forward::forwarder(self).filter(|_| request.context.is_none()) {
            return Box::pin(forward::serve(self, forwarder, request, room)).await;
        }
        let _admitted = self.admit(size_bytes(&request.call))?;
        if request.context.is_some() {
            return self.routed(&request, room, Answer::Sent).await;
        }
        // Boxes are for what is rarer or larger than a call for one key: each call in flight takes
        // as much memory as the largest future that is not boxed.
        match request.call {
            RawCall::Scan(scan) => Box::pin(self.scan(scan, request.deadline, room)).await,
            RawCall::DeleteRange { family, start, end } => {
                Box::pin(self.delete_range(family, start, end, room)).await
            }
            RawCall::Batch { .. } => Box::pin(self.batch(request, room)).await,
            _ => self.routed(&request, room, Answer::Sent).await,
        }
    }

    /// Passes a call to the core of its region, and tries again if the region moves or is split in
    /// the meantime. All keys of the call are in one region.
    pub(super) async fn routed(
        &self,
        request: &RawRequest,
        room: &AnswerRoom,
        answer: Answer,
    ) -> RawAnswer {
        for _ in 0..ROUTE_ATTEMPTS_MAX {
            let (region, core) = self.locate(request)?;
            let answer = if core == self.0.core {
                let execution = Execution::in_connection(answer);
                let answer = self.execute_for(region, request, &execution).await;
                match execution.given_up().is_some() {
                    true => Box::pin(self.execute_in_task(core, region, request, room)).await?,
                    false => answer,
                }
            } else {
                Box::pin(self.execute_in_task(core, region, request, room)).await?
            };
            match answer {
                Ok(Err(error))
                    if request.context.is_none() && was_elsewhere(&error, &request.call) => {}
                Ok(answer) => return answer,
                Err(Moved) => {}
            }
            check_may_settle(self, region)?;
            pinion_runtime::sleep(ROUTE_WAIT).await;
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }

    /// The region that a call is for, and the core that has it.
    fn locate(&self, request: &RawRequest) -> Result<(RegionId, CoreId), Refusal> {
        let router = self.router();
        let route = match &request.context {
            Some(context) if self.peer(context.region).is_some_and(|peer| peer.serves()) => {
                return Ok((context.region, self.0.core));
            }
            Some(context) => {
                router.get(context.region).ok_or(Refusal::RegionNotFound(context.region))?
            }
            None => {
                let key = Zone::Raw.stored(first_key(&request.call));
                router.find(&key).ok_or(Refusal::RegionNotFound(RegionId(0)))?
            }
        };
        Ok((route.region.id, route.core))
    }

    /// Executes a call for a region, if this core still has it and can serve it soon.
    pub(crate) async fn execute_for(
        &self,
        region: RegionId,
        request: &RawRequest,
        execution: &Execution,
    ) -> Result<RawAnswer, Moved> {
        self.0.metrics.is_for(region);
        let peer = self.peer(region).filter(|peer| !is_unsettled(peer)).ok_or(Moved)?;
        let answer = match replica_read(request) {
            Some(age_max) => {
                Box::pin(self.execute_on_replica(&peer, request, age_max, execution)).await
            }
            None if !peer.is_leader() && !peer.is_alone() => Err(peer.not_leader()),
            None if peer.serves() => self.execute(&peer, request, execution).await,
            None => return Err(Moved),
        };
        match answer {
            Err(refusal) if has_met_change(self, region, &refusal) => Err(Moved),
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
        self.check_failure()?;
        if peer.is_uninitialized() || peer.is_gone() || peer.is_merging() {
            return Err(peer.not_leader());
        }
        // A clock that has stopped understates the age.
        if peer.needs_quorum() || !peer.is_fresh(age_max) {
            self.wait_until_readable(peer).await?;
        }
        checks::replica_context(peer, self.0.store, request.context.as_deref())?;
        self.read(peer, request, true, execution).await
    }

    /// Executes a call on the peer of its region.
    async fn execute(
        &self,
        peer: &Rc<Peer>,
        request: &RawRequest,
        execution: &Execution,
    ) -> RawAnswer {
        // A read is confirmed in a turn, and a core that has failed has no more turns.
        self.check_failure()?;
        if reads(&request.call) {
            self.wait_until_readable(peer).await?;
        }
        checks::context(peer, self.0.store, request.context.as_deref())?;
        self.check_failure()?;
        // The keys are checked against the region as it is now.
        let basis = peer.basis();
        let has_context = request.context.is_some();
        match &request.call {
            RawCall::Get { .. } | RawCall::TimeToLive { .. } | RawCall::Scan(_) => {
                self.read(peer, request, has_context, execution).await
            }
            RawCall::Put { family, key, value, ttl } => {
                let key = written_key(peer, key)?;
                let mut batch = WriteBatch::with_capacity(
                    key.len()
                        + value.len()
                        + value::ENVELOPE_BYTES_MAX
                        + WriteBatch::OPERATION_OVERHEAD_MAX,
                );
                batch.put_parts(*family, &key, [&envelope(peer, *ttl), value]);
                self.write(peer, basis, batch).await
            }
            RawCall::Delete { family, key } => {
                let mut batch = WriteBatch::default();
                batch.delete(*family, &written_key(peer, key)?);
                self.propose_deletion(peer, basis, batch).await
            }
            RawCall::DeleteRange { family, start, end } => {
                let (start, end) = whole_range_of(peer, start, end)?;
                let mut batch = WriteBatch::default();
                batch.delete_range(*family, &start, &end);
                peer.count_write(&start);
                self.propose_deletion(peer, basis, batch).await
            }
            RawCall::Batch { operations, atomicity } => {
                raw_batch::note_if_atomic(peer, operations, *atomicity);
                Box::pin(self.batch_in_region(peer, basis, operations, execution)).await
            }
            RawCall::CompareAndSwap { family, key, expected, value, ttl } => {
                let command = command::CompareAndSwap {
                    family: *family,
                    key: written_key(peer, key)?.into(),
                    expected: expected.as_deref().map(Bytes::copy_from_slice),
                    new: Some([&envelope(peer, *ttl)[..], value].concat().into()),
                };
                Box::pin(self.compare_and_swap(peer, basis, command, execution)).await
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
                Ok(RawReply::Value(value.map(|value| Bytes::copy_from_slice(&value))))
            }
            RawCall::TimeToLive { family, key } => {
                let value = self.get(peer, *family, &key_of(peer, key)?, true, execution).await?;
                Ok(RawReply::TimeToLive(match value.map(|value| value.expiry_ms()) {
                    None => Remaining::NotFound,
                    Some(None) => Remaining::Forever,
                    Some(Some(expiry)) => Remaining::For(Duration::from_millis(
                        expiry.saturating_sub(peer.stamp_ms()),
                    )),
                }))
            }
            RawCall::Scan(scan) => {
                Box::pin(self.scan_region(peer, scan, has_context, execution)).await
            }
            RawCall::Batch { operations, .. } => {
                let basis = peer.basis();
                Box::pin(self.batch_in_region(peer, basis, operations, execution)).await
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
        let stored = match peer.tree().probe(family, key) {
            Probe::Known(stored) => Some(stored),
            // If this read has no answer, the call runs again in a task, with all its checks.
            Probe::Small(mut read) if execution.is_in_connection() => {
                read.is_single = is_single;
                Box::pin(self.0.metrics.wait(Stage::Read, self.0.budgets.small.get(&read))).await
            }
            _ => None,
        };
        let value = match stored {
            Some(stored) => peer.opened(stored),
            None => {
                if !execution.is_in_connection() {
                    self.0.metrics.wait(Stage::Read, peer.tree().until_indexed(family)).await;
                }
                let _turn = self.0.budgets.turn_to_read(execution, GET_BYTES).await?;
                // A split may have taken the key while the get waited.
                if !peer.region().contains(key) {
                    return Err(peer.epoch_not_match());
                }
                self.0.metrics.wait(Stage::Read, peer.get(family, key)).await
            }
        };
        value.map_err(|error| error.refusal())
    }

    pub(super) async fn write(
        &self,
        peer: &Rc<Peer>,
        basis: Basis,
        batch: WriteBatch,
    ) -> RawAnswer {
        self.propose(peer, basis, Proposal::Write(batch.into_bytes())).await
    }

    async fn scan_region(
        &self,
        peer: &Rc<Peer>,
        scan: &Scan,
        has_context: bool,
        execution: &Execution,
    ) -> RawAnswer {
        let epoch = peer.region().epoch;
        let _turn = self.0.budgets.turn_to_scan(execution).await?;
        // The region may have been split, removed or moved while the scan waited.
        if peer.region().epoch.version != epoch.version || peer.is_gone() || peer.is_leaving() {
            return Err(peer.epoch_not_match());
        }
        let limits = ScanLimits {
            pairs: scan.limit,
            bytes: scan.bytes_max.min(self.0.limits.scan_bytes_max),
            entries: Some(self.0.limits.scan_entries_max),
            keys_only: scan.keys_only,
            reverse: scan.reverse,
        };
        if !has_context {
            // The region may have become smaller since the call was routed here.
            match scan.reverse {
                true => checks::key_in_region_inclusive(&peer.region(), &stored_end(&scan.end))?,
                false => checks::key_in_region(&peer.region(), &Zone::Raw.stored(&scan.start))?,
            }
        }
        let (start, end) = range_of(peer, &scan.start, &scan.end, has_context && !scan.reverse)?;
        let mut page = Page::default();
        if start >= end || scan.limit == 0 {
            return Ok(RawReply::Page(page));
        }
        let scanning = peer.scan(scan.family, &start, &end, limits);
        let scanned = self.0.metrics.wait(Stage::Read, scanning).await;
        let scanned = scanned.map_err(|error| error.refusal())?;
        peer.count_scan(&start, &scanned.pairs, |(key, _)| key.clone());
        for (key, value) in &scanned.pairs {
            page.pairs.push(caller_key(key), value);
        }
        page.resume = match scanned.resume {
            Some(key) => Some(caller_key(&key).to_vec()),
            // The region ends before the range does.
            _ if scan.reverse && start > Zone::Raw.stored(&scan.start) => {
                Some(caller_key(&start).to_vec())
            }
            _ if !scan.reverse && end < stored_end(&scan.end) => Some(caller_key(&end).to_vec()),
            _ => None,
        };
        Ok(RawReply::Page(page))
    }

    /// Scans one region after the other until a limit or the end of the range is reached.
    async fn scan(
        &self,
        mut scan: Scan,
        deadline: Option<Instant>,
        room: &AnswerRoom,
    ) -> RawAnswer {
        let mut page = Page::default();
        let (mut attempts, begun) = (0, pinion_runtime::now());
        scan.bytes_max = scan.bytes_max.min(self.0.limits.scan_bytes_max);
        while scan.limit > 0 {
            if deadline.is_some_and(|deadline| pinion_runtime::now() >= deadline) {
                return Err(Refusal::TimedOut);
            }
            let border = self.region_border(&scan).ok_or(Refusal::RegionNotFound(RegionId(0)))?;
            let mut part = scan.clone();
            match scan.reverse {
                true => part.start = part.start.max(border.clone()),
                false if !border.is_empty() && (part.end.is_empty() || border < part.end) => {
                    part.end.clone_from(&border);
                }
                false => {}
            }
            let request = RawRequest { context: None, deadline, call: RawCall::Scan(part) };
            let got = match self.routed(&request, room, Answer::Sent).await {
                Ok(RawReply::Page(got)) => got,
                Ok(_) => {
                    return Err(Refusal::Internal(
                        "a scan was answered with something else".to_owned(),
                    ));
                }
                // A split has moved the border.
                Err(Refusal::KeyNotInRegion { .. }) if attempts < ROUTE_ATTEMPTS_MAX => {
                    attempts += 1;
                    pinion_runtime::sleep(ROUTE_WAIT).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            for (key, value) in got.pairs.iter() {
                page.pairs.push(key, value);
            }
            scan.limit -= got.pairs.len().min(scan.limit);
            scan.bytes_max = scan.bytes_max.saturating_sub(got.pairs.size_bytes());
            let is_last = got.resume.is_none() && ends_at(&scan, &border);
            if is_last {
                break;
            }
            // The region had more, or it was split since its border was looked up.
            let is_limited = got.resume.is_some();
            let next = got.resume.unwrap_or(border);
            let is_long = begun.elapsed() >= PAGE_TIME;
            if is_limited || is_long || scan.limit == 0 || scan.bytes_max == 0 {
                page.resume = Some(next);
                break;
            }
            match scan.reverse {
                true => scan.end = next,
                false => scan.start = next,
            }
        }
        Ok(RawReply::Page(page))
    }

    /// The caller's key at the border of the region that contains the scan's next key: the end of
    /// the region, or its start in a reverse scan. Empty at the border of the zone.
    fn region_border(&self, scan: &Scan) -> Option<Vec<u8>> {
        let router = self.router();
        if scan.reverse {
            let route = router.find_before(&stored_end(&scan.end))?;
            Some(Zone::Raw.caller_key(&route.region.start).unwrap_or_default().to_vec())
        } else {
            let route = router.find(&Zone::Raw.stored(&scan.start))?;
            Some(Zone::Raw.caller_key(&route.region.end).unwrap_or_default().to_vec())
        }
    }

    /// Deletes a range in one region after the other.
    async fn delete_range(
        &self,
        family: ColumnFamily,
        start: Vec<u8>,
        end: Vec<u8>,
        room: &AnswerRoom,
    ) -> RawAnswer {
        let mut scan = Scan { family, start, end, ..Scan::default() };
        let mut attempts = 0;
        loop {
            let border = self.region_border(&scan).ok_or(Refusal::RegionNotFound(RegionId(0)))?;
            let last = ends_at(&scan, &border);
            let end = if last { scan.end.clone() } else { border.clone() };
            let call = RawCall::DeleteRange { family, start: scan.start.clone(), end };
            match self.routed(&RawRequest::new(call), room, Answer::Sent).await {
                Ok(_) => {}
                // A split has moved the border.
                Err(Refusal::KeyNotInRegion { .. }) if attempts < ROUTE_ATTEMPTS_MAX => {
                    attempts += 1;
                    pinion_runtime::sleep(ROUTE_WAIT).await;
                    continue;
                }
                Err(error) => return Err(error),
            }
            if last {
                return Ok(RawReply::Done);
            }
            scan.start = border;
        }
    }
}

/// Whether a call was refused only because its region moved or was split after it was routed. Then
/// nothing was done, and the call can be routed again. Only calls without a context are: with one,
/// the caller chose the region.
fn was_elsewhere(error: &Refusal, call: &RawCall) -> bool {
    match error {
        Refusal::EpochNotMatch { .. } => true,
        Refusal::KeyNotInRegion { .. } => {
            !matches!(call, RawCall::Batch { .. } | RawCall::DeleteRange { .. } | RawCall::Scan(_))
        }
        _ => false,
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

/// Whether a scan's range ends in the region that ends at `border`. An empty border is the end of
/// the zone.
fn ends_at(scan: &Scan, border: &[u8]) -> bool {
    match scan.reverse {
        true => border <= scan.start.as_slice(),
        false => border.is_empty() || (!scan.end.is_empty() && scan.end.as_slice() <= border),
    }
}

/// The stored form of a range's end.
fn stored_end(end: &[u8]) -> Vec<u8> {
    if end.is_empty() { Zone::Raw.end().to_vec() } else { Zone::Raw.stored(end) }
}

/// The caller's form of a key in the raw zone.
fn caller_key(stored: &[u8]) -> &[u8] {
    Zone::Raw.caller_key(stored).expect("raw scans are clipped to the raw zone")
}

/// The header of a stored value. A time to live begins at the region's present time.
pub(super) fn envelope(peer: &Peer, ttl: Option<Duration>) -> value::Envelope {
    value::envelope(ttl.map(|ttl| {
        let ttl = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
        peer.stamp_ms().saturating_add(ttl)
    }))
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
        RawCall::Get { .. } | RawCall::TimeToLive { .. } | RawCall::Scan(_) => true,
        RawCall::Batch { operations, .. } => {
            operations.iter().any(|operation| matches!(operation.kind, OperationKind::Get))
        }
        RawCall::Put { .. }
        | RawCall::Delete { .. }
        | RawCall::DeleteRange { .. }
        | RawCall::CompareAndSwap { .. } => false,
    }
}

/// A key of the call. A call that is routed by this key has all its keys in one region.
pub(super) fn first_key(call: &RawCall) -> &[u8] {
    match call {
        RawCall::Get { key, .. }
        | RawCall::Put { key, .. }
        | RawCall::Delete { key, .. }
        | RawCall::CompareAndSwap { key, .. }
        | RawCall::TimeToLive { key, .. } => key,
        RawCall::DeleteRange { start, .. } => start,
        RawCall::Scan(scan) => &scan.start,
        RawCall::Batch { operations, .. } => {
            operations.iter().next().map_or(&[], |first| first.key)
        }
    }
}

pub(super) fn size_bytes(call: &RawCall) -> usize {
    match call {
        RawCall::Get { key, .. }
        | RawCall::Delete { key, .. }
        | RawCall::TimeToLive { key, .. } => key.len(),
        RawCall::Put { key, value, .. } => key.len() + value.len(),
        RawCall::CompareAndSwap { key, expected, value, .. } => {
            key.len() + value.len() + expected.as_ref().map_or(0, Vec::len)
        }
        RawCall::DeleteRange { start, end, .. } => start.len() + end.len(),
        RawCall::Scan(scan) => scan.start.len() + scan.end.len(),
        RawCall::Batch { operations, .. } => operations.size_bytes(),
    }
}
