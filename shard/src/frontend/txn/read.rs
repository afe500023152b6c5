//! Reads of transactional keys.
//!
//! A read at `T` goes in this order:
//! 1. The region's clock is raised to `T`: later writes commit above it.
//! 2. The read waits for writes in flight that may commit at or below `T`. A read of keys does not
//!    wait for the cleanup of an async commit, but takes the outcome from it.
//! 3. The leader makes sure that it has led since `T` was issued. Whoever leads later begins above
//!    `T`.
//! 4. It looks at a key's lock and takes its view of the tree, without waiting between the two.
//! 5. If it had to wait for anything, it compares range and GC safe point again.

mod page;
pub(super) mod replica;
pub(super) mod resolved_ts;
pub(super) mod values;

use self::page::read_page;
use self::replica::Follower;
use super::budget::{lock_bytes, value_bytes};
use super::commands::{patience_ends, wait_for_lock};
use super::facts::{BoundedReader, check_read_bytes, get_bytes_max};
use super::read_ahead::ReadAhead;
use super::reader::{MemoryReader, PeerReader};
use super::{Transactions, latest_named};
use crate::core::{Core, checks};
use crate::error::ShardError;
use crate::frontend::calls::routing::serving_peer_of;
use crate::reads::read_rounds::ReadCheck;
use crate::replica::{Leadership, Peer};
use bytes::{Buf as _, Bytes};
use futures_util::FutureExt as _;
use pinion_capnp::txn::{
    FlatPage, Found, GetKeys, Header, KeysAt, LockPage, RefreshKeys, ScanKeys, ScanLocks,
};
use pinion_capnp_server::FallbackReason;
use pinion_engine::table::Value;
use pinion_engine::tree::{Get, Tree, touch_gets};
use pinion_txn::read::{self, Refreshed};
use pinion_txn::{Key, record, scan};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LockInfo, Refusal, Region, Timestamp, TxnRefusal, memcomparable};
use std::rc::Rc;

/// How often a read of the newest versions begins again because something was written meanwhile.
const NEWEST_TRIES_MAX: usize = 5;

impl Transactions {
    /// Reads keys. Gives up with `TooLarge` if their values have much more than `answer_bytes`.
    pub(super) async fn txn_get(
        &self,
        header: &Header,
        get: &GetKeys,
        answer_bytes: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        let bytes_max = get_bytes_max(get.keys.len(), answer_bytes);
        self.past_locks(header, async || self.try_get(header, get, bytes_max).await).await
    }

    /// Answers a get of one key at a timestamp, if that [needs no waiting](Self::read_at_once).
    pub(super) fn txn_get_at_once(&self, header: &Header, get: &GetKeys) -> Option<Found> {
        let ([key], Some(at), Some(_)) = (get.keys.as_slice(), get.read_ts, &header.context) else {
            return None;
        };
        let peer = self.txn_peer(header).ok().filter(|peer| {
            !peer.needs_quorum() || self.reads.is_confirmed_at(peer, &peer.leadership(), at)
        });
        let mut check = ReadCheck::new(&self.reads);
        let found = peer.and_then(|it| self.read_at_once(&it, header, key, at, &mut check));
        let found = found.filter(|_| check.round().is_none());
        if found.is_none() {
            self.core.metrics().count_fallbacks(FallbackReason::TxnRead, 1);
        }
        found
    }

    /// Answers the gets that [need no waiting](Self::read_at_once), until their values have
    /// `bytes_max` bytes. The keys may be of any region that this core leads. With quorum reads
    /// the answers wait for one round at most.
    pub(super) async fn txn_get_batch(
        &self,
        header: &Header,
        KeysAt(gets): &KeysAt,
        bytes_max: usize,
    ) -> Result<Vec<Option<Found>>, TxnRefusal> {
        let peers = prefetched_peers(&self.core, self.txn_peer(header)?, gets);
        let mut check = ReadCheck::new(&self.reads);
        let (mut answers, mut bytes) = (vec![None; gets.len()], 0);
        for ((answer, (key, at)), peer) in answers.iter_mut().zip(gets).zip(peers) {
            let Some(peer) = peer else { continue };
            let found = self.read_at_once(&peer, header, key, *at, &mut check);
            bytes += found.as_ref().map_or(0, value_bytes);
            if bytes > bytes_max {
                break;
            }
            *answer = found;
        }
        if let Some(round) = check.round()
            && !round.succeeds(&self.core).await
        {
            answers.fill(None);
        }
        let skipped = answers.iter().filter(|answer| answer.is_none()).count();
        self.core.metrics().count_fallbacks(FallbackReason::Skipped, skipped);
        Ok(answers)
    }

    /// The most common read: one key with no lock or write in the way, whose newest version is
    /// in memory and visible to the reader. It takes the same steps as any read, without a future.
    /// `None` if a step would wait or refuse. The answer must wait for the round of `check`.
    fn read_at_once(
        &self,
        peer: &Peer,
        header: &Header,
        key: &Key,
        at: Timestamp,
        check: &mut ReadCheck<'_>,
    ) -> Option<Found> {
        if !self.cluster.is_expected(latest_named(header, at), self.core.metrics().arrived()) {
            return None;
        }
        checks::key_in_region(&peer.region(), key.stored()).ok()?;
        let leadership = peer.leadership();
        let mut clock = leadership.clock.borrow_mut();
        clock.learn_issued(header.issued_ts);
        let may_read = clock.is_started()
            && at <= clock.issued_ts().next()
            && clock.admit_read(at).is_ok()
            && (self.is_confirmed_at(peer, &leadership, at) || check.admits(peer));
        if !may_read {
            return None;
        }
        let latches = &leadership.latches;
        if !latches.is_free(key) || peer.with_locks(|locks| locks.get(key).is_some()) {
            if latches.holds_up_reads(key) {
                return None;
            }
            let known = latches.add_outcomes(&header.known, std::slice::from_ref(key));
            let found = read::get(&MemoryReader::new(peer), key, at, &known).now_or_never()?;
            let found = found.ok()?.ok()?;
            peer.count_read(key.stored());
            return Some(answer(found.as_ref()));
        }
        let record = peer.tree().get_cached(ColumnFamily::Write, key.stored())?;
        peer.count_read(key.stored());
        let Some(record) = record else {
            return Some(answer(None));
        };
        let version = record::Version::newest(&*record).ok().filter(|it| it.commit_ts <= at)?;
        if let Some(reference) = version.unread() {
            let value = Some(values::cached(peer, key, reference)?);
            return Some(Found { value, commit_ts: version.commit_ts });
        }
        let (commit_ts, len) = (version.commit_ts, version.value().map(<[u8]>::len));
        // The value is the end of its record, which may be a copy already.
        let value = len.map(|len| {
            let mut bytes = record.into_bytes();
            bytes.advance(bytes.len() - len);
            bytes
        });
        Some(Found { value, commit_ts })
    }

    async fn try_get(
        &self,
        header: &Header,
        get: &GetKeys,
        bytes_max: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        if let (Some(follower), Some(at)) = (Follower::of(self, header), get.read_ts) {
            return Box::pin(follower.get(&get.keys, at, bytes_max)).await;
        }
        self.check_header(header, get.read_ts.unwrap_or_default()).await?;
        let peer = self.txn_peer(header)?;
        for key in &get.keys {
            checks::key_in_region(&peer.region(), key.stored())?;
            peer.count_read(key.stored());
        }
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(header.issued_ts);
        match get.read_ts {
            None => {
                Box::pin(self.get_newest(&peer, &leadership, header, &get.keys, bytes_max)).await
            }
            Some(at) => {
                self.admit_read(&peer, &leadership, at, &get.keys, &[]).await?;
                let found = self.read_keys(&peer, header, &get.keys, at, bytes_max).await;
                let found = found.map_err(|it| values::reason(&peer, &leadership, at, it))?;
                finish_read(&peer, &leadership, at)?;
                Ok(found)
            }
        }
    }

    /// Step 4 of a read of keys.
    async fn read_keys(
        &self,
        peer: &Peer,
        header: &Header,
        keys: &[Key],
        at: Timestamp,
        bytes_max: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        PeerReader(peer).prefetch(keys.iter());
        let (mut found, mut bytes) = (Vec::with_capacity(keys.len()), 0);
        let permit = self.reads.budgets().permit_to_read_versions(keys.len()).await;
        let list = || keys.to_vec();
        let (ahead, leadership) = (ReadAhead::new(self, &list), peer.leadership());
        for key in keys {
            // The newest version may be large and not visible, so the answer is counted apart.
            let reader = match permit {
                Some(_) => BoundedReader::new(peer, &ahead, None, usize::MAX),
                None => BoundedReader::new(peer, &ahead, Some(self), bytes_max),
            };
            let known = leadership.latches.add_outcomes(&header.known, std::slice::from_ref(key));
            let there = read::get(&reader, key, at, &known).await;
            let there = there.map_err(|error| error.refusal())?.map_err(TxnRefusal::Locked)?;
            bytes += there.as_ref().and_then(read::Found::value).map_or(0, <[u8]>::len);
            check_read_bytes(bytes, bytes_max).map_err(|error| error.refusal())?;
            found.push(answer(there.as_ref()));
        }
        Ok(found)
    }

    /// Reads, and again when the lock is gone that was in the way, for as long as the call waits.
    async fn past_locks<T>(
        &self,
        header: &Header,
        read: impl AsyncFn() -> Result<T, TxnRefusal>,
    ) -> Result<T, TxnRefusal> {
        let mut ends = None;
        loop {
            match read().await {
                Err(TxnRefusal::Locked(lock)) => {
                    let peer = self.txn_peer(header)?;
                    let ends = *ends.get_or_insert_with(|| patience_ends(header, header.lock_wait));
                    let released = self.past_deferred(&peer, wait_for_lock(&peer, &lock, ends));
                    let metrics = self.core.metrics();
                    if !Box::pin(metrics.wait_for_key(&lock.key, Timestamp::ZERO, released)).await {
                        return Err(TxnRefusal::Locked(lock));
                    }
                }
                read => return read,
            }
        }
    }

    /// Steps 1 to 3 of a read of keys, and of ranges of stored keys.
    async fn admit_read(
        &self,
        peer: &Rc<Peer>,
        leadership: &Leadership,
        at: Timestamp,
        keys: &[Key],
        ranges: &[(Vec<u8>, Vec<u8>)],
    ) -> Result<(), TxnRefusal> {
        // A new leader does not know yet which versions are removed.
        if !leadership.clock.borrow().is_started() {
            leadership.hear(self.cluster.timestamp().await?);
        }
        // Nothing could commit in the region until a timestamp of the future is issued.
        let is_issued = || at <= leadership.clock.borrow().issued_ts().next();
        if !is_issued() {
            leadership.hear(self.cluster.timestamp().await?);
            if !is_issued() {
                return Err(TxnRefusal::FromFuture(leadership.clock.borrow().issued_ts()));
            }
        }
        leadership.clock.borrow_mut().admit_read(at)?;
        for key in keys {
            self.past_deferred(peer, leadership.latches.wait_for_write(key, at)).await;
        }
        for (number, (start, end)) in ranges.iter().enumerate() {
            // Each range is compared with all commands in flight.
            if number > 0 && pinion_runtime::should_yield() {
                pinion_runtime::yield_now().await;
            }
            self.past_deferred(peer, leadership.latches.wait_for_writes(start..end, at)).await;
        }
        if !self.is_confirmed_at(peer, leadership, at) {
            self.reads.wait_until_readable(peer).await?;
        }
        Ok(())
    }

    /// Whether an earlier round of quorum reads has done step 3 for a read at `at`.
    fn is_confirmed_at(&self, peer: &Peer, leadership: &Leadership, at: Timestamp) -> bool {
        if !peer.needs_quorum() {
            return false;
        }
        let is_confirmed = self.reads.is_confirmed_at(peer, leadership, at);
        if !is_confirmed && self.reads.wants_timestamp_for(at) {
            self.cluster.refresh_timestamp();
        }
        is_confirmed
    }

    /// Reads the newest versions, all of one moment.
    async fn get_newest(
        &self,
        peer: &Rc<Peer>,
        leadership: &Leadership,
        header: &Header,
        keys: &[Key],
        bytes_max: usize,
    ) -> Result<Vec<Found>, TxnRefusal> {
        for _ in 0..NEWEST_TRIES_MAX {
            // With quorum reads the confirmation after the read is enough.
            if !(peer.needs_quorum() && peer.is_readable_by_lease()) {
                self.reads.wait_until_readable(peer).await?;
            }
            let permit = self.reads.budgets().permit_to_read_versions(keys.len()).await;
            check_led(peer, leadership)?;
            let before = peer.applied();
            let floor = header.observed_ts.max(leadership.clock.borrow().gc_safe_point());
            let list = || keys.to_vec();
            let ahead = ReadAhead::new(self, &list);
            let reader =
                BoundedReader::new(peer, &ahead, permit.is_none().then_some(self), bytes_max);
            let known = leadership.latches.add_outcomes(&header.known, keys);
            let found = read::get_newest(&reader, keys, floor, &known).await;
            drop((permit, ahead));
            // An entry may have deleted a value record after its reference was read.
            if matches!(found, Err(ShardError::TxnRecord(_))) {
                break;
            }
            let (at, found) =
                found.map_err(|error| error.refusal())?.map_err(TxnRefusal::Locked)?;
            // An entry was applied during the reads, so the values may not be of one moment.
            if peer.applied() != before {
                continue;
            }
            // One step: what was read is the newest at `at`, and stays so. The GC safe point may
            // have passed that meanwhile.
            if leadership.clock.borrow_mut().admit_read(at).is_err() {
                continue;
            }
            let mut has_waited = false;
            for key in keys {
                has_waited |=
                    self.past_deferred(peer, leadership.latches.wait_for_write(key, at)).await;
            }
            if has_waited {
                continue;
            }
            if !peer.reads_at_once() {
                self.reads.wait_until_readable(peer).await?;
            }
            match finish_read(peer, leadership, at) {
                Err(TxnRefusal::TooOld(_)) => continue,
                finished => finished?,
            }
            return Ok(found.iter().map(|found| answer(found.as_ref())).collect());
        }
        // The keys change all the time, or seem damaged: read at a timestamp.
        let issued = self.cluster.timestamp().await?;
        leadership.hear(issued);
        let get = GetKeys { keys: keys.to_vec(), read_ts: Some(issued.first) };
        Box::pin(self.try_get(header, &get, bytes_max)).await
    }

    pub(super) async fn txn_scan(
        &self,
        header: &Header,
        scan: &ScanKeys,
    ) -> Result<FlatPage, TxnRefusal> {
        self.past_locks(header, async || self.try_scan(header, scan).await).await
    }

    async fn try_scan(&self, header: &Header, scan: &ScanKeys) -> Result<FlatPage, TxnRefusal> {
        if let Some(follower) = Follower::of(self, header) {
            return Box::pin(follower.scan(scan)).await;
        }
        self.check_header(header, scan.read_ts).await?;
        let peer = self.txn_peer(header)?;
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(header.issued_ts);
        check_start(&peer.region(), scan)?;
        let border = border_within(&peer.region(), &scan.start, &scan.end, scan.is_reverse);
        let (start, end) = range_within(&peer.region(), &scan.start, &scan.end);
        if start >= end || scan.limit == 0 {
            return Ok(FlatPage::empty(border));
        }
        let ranges = [(start, end)];
        self.admit_read(&peer, &leadership, scan.read_ts, &[], &ranges).await?;
        let [(start, end)] = &ranges;
        let page = read_page(&peer, header, scan, (start, end), border).await;
        let page =
            page.map_err(|it| values::reason(&peer, &leadership, scan.read_ts, it.into()))?;
        finish_read(&peer, &leadership, scan.read_ts)?;
        let page = page.map_err(TxnRefusal::Locked)?;
        peer.count_scan(start, page.pairs(), stored_start);
        Ok(page)
    }

    pub(super) async fn txn_refresh(
        &self,
        header: &Header,
        refresh: &RefreshKeys,
    ) -> Result<(), TxnRefusal> {
        self.past_locks(header, async || self.try_refresh(header, refresh).await).await
    }

    async fn try_refresh(&self, header: &Header, refresh: &RefreshKeys) -> Result<(), TxnRefusal> {
        self.check_header(header, refresh.to_ts).await?;
        let peer = self.txn_peer(header)?;
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(header.issued_ts);
        for key in &refresh.keys {
            checks::key_in_region(&peer.region(), key.stored())?;
            peer.count_read(key.stored());
        }
        let has_epoch = header.context.as_ref().is_some_and(|context| context.epoch.is_some());
        for (start, end) in &refresh.ranges {
            checks::key_in_region(&peer.region(), &stored_start(start))?;
            // Who knows the region's range goes on in the next one.
            if !has_epoch {
                checks::key_in_region_inclusive(&peer.region(), &stored_end(end))?;
            }
        }
        let scanned =
            refresh.ranges.iter().map(|(start, end)| range_within(&peer.region(), start, end));
        let ranges: Vec<_> = scanned.collect();
        let (from, to) = (refresh.from_ts, refresh.to_ts);
        self.admit_read(&peer, &leadership, to, &refresh.keys, &ranges).await?;
        let reader = PeerReader(&peer);
        let known = leadership.latches.add_outcomes(&header.known, &refresh.keys);
        let (own, known) = (refresh.start_ts, &*known);
        let found = read::refresh(&reader, &refresh.keys, (from, to), own, known).await;
        unchanged(found.map_err(|error| error.refusal())?)?;
        for (start, end) in &ranges {
            let found = scan::refresh_range(&reader, start..end, (from, to), own, known).await;
            unchanged(found.map_err(|error| error.refusal())?)?;
        }
        // Below the GC safe point a change may have been removed.
        finish_read(&peer, &leadership, from)
    }

    pub(super) async fn txn_locks(
        &self,
        header: &Header,
        scan: &ScanLocks,
    ) -> Result<LockPage, TxnRefusal> {
        let peer = self.txn_peer(header)?;
        let leadership = peer.leadership();
        self.reads.wait_until_readable(&peer).await?;
        check_led(&peer, &leadership)?;
        checks::key_in_region(&peer.region(), &stored_start(&scan.start))?;
        let (start, end) = range_within(&peer.region(), &scan.start, &scan.end);
        let border = border_within(&peer.region(), &scan.start, &scan.end, false);
        let mut page = LockPage { locks: Vec::new(), resume: border };
        let mut bytes = 0;
        peer.with_locks(|locks| {
            let is_wanted = |lock: &record::LockSummary| lock.start_ts < scan.started_before;
            for (key, lock) in locks.range(&start..&end).filter(|(_, lock)| is_wanted(lock)) {
                if page.locks.len() == scan.limit || bytes > self.core.live().scan_bytes_max() {
                    page.resume = Some(key.caller_key());
                    return;
                }
                let lock = lock.info(key);
                bytes += lock_bytes(&lock);
                page.locks.push(lock);
            }
        });
        Ok(page)
    }
}

/// The serving peer for each get, which has been told to prefetch the key.
fn prefetched_peers(
    core: &Core,
    named: Rc<Peer>,
    gets: &[(Key, Timestamp)],
) -> Vec<Option<Rc<Peer>>> {
    let keys = gets.iter().map(|(key, _)| key);
    let mut last = named;
    let mut has_others = false;
    let peer_of = |key: &Key| {
        if !last.region().contains(key.stored()) {
            has_others = true;
            last = serving_peer_of(core, key.stored())?;
        }
        Some(last.clone())
    };
    let peers: Vec<Option<Rc<Peer>>> = keys.clone().map(peer_of).collect();
    if has_others {
        let trees: Vec<Option<Tree>> = peers.iter().map(|it| Some(it.as_ref()?.tree())).collect();
        touch_gets(trees.iter().zip(keys).filter_map(|(tree, key)| {
            Some(Get::new(tree.as_ref()?, ColumnFamily::Write, key.stored()))
        }));
    } else {
        PeerReader(&last).prefetch(keys);
    }
    peers
}

/// Step 5 of a read: it may have waited for the disk.
fn finish_read(peer: &Peer, leadership: &Leadership, at: Timestamp) -> Result<(), TxnRefusal> {
    check_led(peer, leadership)?;
    leadership.clock.borrow().check_read(at)
}

/// Refuses a call whose region has another range or another leader by now.
fn check_led(peer: &Peer, leadership: &Leadership) -> Result<(), Refusal> {
    match peer.is_led_by(leadership) {
        true => Ok(()),
        false if peer.is_leader() => Err(peer.epoch_not_match()),
        false => Err(peer.not_leader()),
    }
}

fn answer(found: Option<&read::Found<Value>>) -> Found {
    Found {
        value: found.and_then(read::Found::value).map(Bytes::copy_from_slice),
        commit_ts: found.map_or(Timestamp::ZERO, read::Found::commit_ts),
    }
}

fn unchanged(found: Result<Refreshed, LockInfo>) -> Result<(), TxnRefusal> {
    match found {
        Ok(Refreshed::Unchanged) => Ok(()),
        Ok(Refreshed::Changed(key)) => Err(TxnRefusal::RefreshFailed(key.caller_key())),
        Err(lock) => Err(TxnRefusal::Locked(lock)),
    }
}

/// Refuses a scan that does not begin in a region. The region may have been split since the call
/// was routed, and an empty page would mean that the range is empty.
fn check_start(region: &Region, scan: &ScanKeys) -> Result<(), Refusal> {
    match scan.is_reverse {
        true => checks::key_in_region_as_end(region, &stored_end(&scan.end)),
        false => checks::key_in_region(region, &stored_start(&scan.start)),
    }
}

/// The stored key at which a range begins; an empty one begins with the first key.
fn stored_start(start: &[u8]) -> Vec<u8> {
    match start.is_empty() {
        true => vec![Zone::Transactional.prefix()],
        false => Key::new(start).stored().to_vec(),
    }
}

/// The stored key at which a range ends; an empty one is the end of all keys.
fn stored_end(end: &[u8]) -> Vec<u8> {
    match end.is_empty() {
        true => Zone::Transactional.end().to_vec(),
        false => Key::new(end).stored().to_vec(),
    }
}

/// The part of a range of callers' keys that is in a region, as stored keys.
fn range_within(region: &Region, start: &[u8], end: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let region_end = match region.end.is_empty() {
        true => Zone::Transactional.end().to_vec(),
        false => region.end.clone(),
    };
    (stored_start(start).max(region.start.clone()), stored_end(end).min(region_end))
}

/// The caller's key at which another region goes on with a range of callers' keys; `None` if the
/// range ends in this one.
fn border_within(region: &Region, start: &[u8], end: &[u8], is_reverse: bool) -> Option<Vec<u8>> {
    let border = if is_reverse { &region.start } else { &region.end };
    let border = memcomparable::decode(Zone::Transactional.caller_key(border)?)?;
    let is_within = border.as_slice() > start && (end.is_empty() || border.as_slice() < end);
    is_within.then_some(border)
}
