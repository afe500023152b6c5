//! Follows a piece through the applied entries of a region's log.
//!
//! The peer knows the last entry that has concerned the piece, and the reader skips all later ones.
//! A split hands parts of the piece to the new regions, whose logs begin there. After a merge, the
//! piece goes on in the log of the region that has taken it over.

use super::events::{Events, version_event};
use super::{Watches, is_within};
use crate::core::RETRY_AFTER;
use crate::core::mailbox::NoAnswer;
use crate::error::ShardError;
use crate::records::command::{self, Body, Command, NewRegion};
use crate::records::merge::MergeEntry;
use crate::records::value;
use crate::region_changes::RegionChanges;
use crate::replica::Peer;
use crate::replica::feed::{Tail, Tracked};
use crate::replica::storage::raft_entry;
use bytes::Bytes;
use pinion_capnp::watch::{Event, EventKind, Keys, LogPosition, Piece, Stop};
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_raft::Entry;
use pinion_txn::record::Version;
use pinion_txn::{DamagedRecord, Key};
use pinion_types::key::Zone;
use pinion_types::region::INITIAL_POSITION;
use pinion_types::{ColumnFamily, LogIndex, Refusal};
use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

/// Bytes of entries that are taken from the log at a time.
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// Whether an entry has had its effect, if that is known, and the version of the region's epoch at
/// the end of its log.
type EntryEffect = (Option<bool>, u64);

/// Where following a log has ended.
pub(super) enum End {
    /// All applied entries are read, and the piece lies within the region.
    CaughtUp,
    /// The answer is full, or the call has done enough.
    Paused,
    /// A split has cut the piece. These parts are in new regions.
    Split(Vec<Piece>),
}

/// An operation that concerns a piece.
enum WatchedChange<'a> {
    Raw(Event),
    Version(Key, Version<&'a [u8]>),
}

/// Reads one peer's log for one kind of keys.
pub(super) struct LogReader<'a> {
    pub(super) watches: &'a Watches,
    pub(super) peer: &'a Rc<Peer>,
    pub(super) keys: Keys,
}

/// The family in which a change of the keys shows.
fn family_of(keys: Keys) -> ColumnFamily {
    match keys {
        Keys::Raw(family) => family,
        Keys::Transactional => ColumnFamily::Write,
    }
}

/// Whether a peer has applied all that a reader has read of its log, a part of an entry included.
pub(super) fn has_applied(peer: &Peer, position: &LogPosition) -> bool {
    let last = if position.operations > 0 { position.entry.0.next() } else { position.entry.0 };
    position.region == peer.id() && last <= peer.applied().0
}

fn position_of(piece: &mut Piece) -> &mut LogPosition {
    piece.log.as_mut().expect("only a piece with a place is followed")
}

impl LogReader<'_> {
    /// Brings the piece's position to this peer's log, and waits until that is applied so far.
    pub(super) async fn enter(&self, piece: &mut Piece) -> Result<(), Stop> {
        let (peer, position) = (self.peer, position_of(piece));
        if position.region != peer.id() {
            let entry = peer.feed.continuation_of(position).ok_or(Stop::Lost)?;
            *position = LogPosition::after(entry, peer.id(), &peer.region().start);
        }
        if has_applied(peer, position) {
            return Ok(());
        }
        if !peer.leads() {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into());
        }
        self.watches.reads.wait_until_readable(peer).await?;
        // The cluster has gone back to an earlier state.
        if has_applied(peer, position) { Ok(()) } else { Err(Stop::Lost) }
    }

    /// Lets the peer note the entries that concern the piece, also for its next calls.
    pub(super) fn track(&self, piece: &Piece) -> Tracked {
        let tracked = self.peer.track(family_of(self.keys), &piece.start, &piece.end);
        self.watches.recent_ranges.keep(&tracked);
        tracked
    }

    /// Delivers the changes after the piece's position, and moves that. After an error too, the
    /// position is that of the last event.
    pub(super) async fn follow(&self, piece: &mut Piece, events: &mut Events) -> Result<End, Stop> {
        let tracked = self.track(piece);
        let log = self.watches.core.engine().log();
        loop {
            let (index, term) = position_of(piece).entry;
            let applied = self.peer.applied();
            let is_in_log = || log.term(self.peer.id(), index) == Some(term);
            let is_rest_quiet = (tracked.quiet_after()..=applied.0).contains(&index);
            if (index, term) == applied || (is_rest_quiet && is_in_log()) {
                piece.log = Some(self.peer.log_end());
                return if is_within(piece, self.peer) {
                    Ok(End::CaughtUp)
                } else {
                    Err(Stop::Lost)
                };
            }
            if !events.may_work() {
                return Ok(End::Paused);
            }
            if !is_in_log() {
                return Err(self.gap());
            }
            for entry in self.entries_after(index, tracked.quiet_after().min(applied.0)).await? {
                let effect =
                    (self.peer.feed.had_effect(entry.index), self.peer.region().epoch.version);
                if let Some(end) = self.pass(piece, &entry, effect, events).await? {
                    return Ok(end);
                }
            }
            if pinion_runtime::should_yield() {
                pinion_runtime::yield_now().await;
            }
        }
    }

    /// Like [`Self::follow`], for a position that a merge has taken out of the logs. Each step ends
    /// the answer, since the piece may go on in another region.
    pub(super) async fn follow_tail(
        &self,
        piece: &mut Piece,
        events: &mut Events,
    ) -> Result<End, Stop> {
        let tail = self.tail_after(position_of(piece)).await?;
        for (entry, had_effect) in tail.after(position_of(piece)).ok_or(Stop::Lost)? {
            if let Some(end) = self.pass(piece, entry, (*had_effect, tail.version), events).await? {
                return Ok(end);
            }
        }
        piece.log = Some(tail.end);
        Ok(End::Paused)
    }

    /// Looks for a tail on all cores: the region that has left it may have been on any.
    async fn tail_after(&self, position: &LogPosition) -> Result<Tail, Stop> {
        for core in [self.watches.core.id()].into_iter().chain(self.watches.core.other_cores()) {
            let position = position.clone();
            let find = async move |changes: RegionChanges| changes.merges().tails().find(&position);
            if let Some(tail) =
                self.watches.core.call(core, find).await.map_err(NoAnswer::for_read)?
            {
                return Ok(tail);
            }
        }
        Err(Stop::Lost)
    }

    /// Reads an entry, and moves the piece's position past it. Returns an end if the reading has
    /// one.
    async fn pass(
        &self,
        piece: &mut Piece,
        entry: &Entry,
        effect: EntryEffect,
        events: &mut Events,
    ) -> Result<Option<End>, Stop> {
        events.count_work(entry.data.len());
        self.peer.feed.count_entry_read();
        let read = self.read_entry(piece, entry, effect, events).await;
        let end = match read.map_err(|error| error.refusal())? {
            Continue(()) => None,
            Break(Ok(End::Split(parts))) => Some(End::Split(parts)),
            Break(end) => return end.map(Some),
        };
        let position = position_of(piece);
        (position.entry, position.operations) = ((entry.index, entry.term), 0);
        Ok(end)
    }

    /// Why the log has no entries after a position.
    fn gap(&self) -> Stop {
        match self.peer.is_leaving() || self.peer.is_gone() {
            true => Refusal::RegionNotFound(self.peer.id()).into(),
            false => Stop::Lost,
        }
    }

    /// Some applied entries, at least one, and none after `last`.
    async fn entries_after(&self, index: LogIndex, last: LogIndex) -> Result<Vec<Entry>, Stop> {
        let (log, region) = (self.watches.core.engine().log(), self.peer.id());
        let (low, high) = (index.next(), last.next());
        let entries = match log.entries_cached(region, low, high, CHUNK_BYTES_MAX) {
            Some(entries) => Ok(entries),
            None => Box::pin(log.entries(region, low, high, CHUNK_BYTES_MAX)).await,
        };
        let entries = match entries {
            Ok(entries) if !entries.is_empty() => entries,
            Err(error) if log.term(region, index).is_some() && !self.peer.is_silent() => {
                return Err(ShardError::from(error).refusal().into());
            }
            _ => return Err(self.gap()),
        };
        let entries = entries.into_iter().map(|entry| raft_entry(region, entry));
        entries.collect::<Result<_, _>>().map_err(|error| error.refusal().into())
    }

    async fn read_entry(
        &self,
        piece: &mut Piece,
        entry: &Entry,
        (had_effect, version): EntryEffect,
        events: &mut Events,
    ) -> Result<ControlFlow<Result<End, Stop>>, ShardError> {
        if entry.kind.is_conf_change() || entry.data.is_empty() {
            return Ok(Continue(()));
        }
        let writes = command::decode_writes(&entry.data);
        let is_notice = writes.as_ref().is_some_and(|(header, _)| header.is_notice());
        if had_effect == Some(false) && !is_notice {
            return Ok(Continue(()));
        }
        if let Some((header, batches)) = writes {
            let batches: Vec<_> = batches.map(WriteBatch::decode).collect::<Result<_, _>>()?;
            // Writes are refused only if the version has changed since they were proposed. A
            // notice is never certain, and so ends the watches of its keys.
            let is_certain =
                !is_notice && (had_effect.is_some() || header.epoch.version == version);
            return self.read_operations(piece, batches.iter().flatten(), is_certain, events).await;
        }
        let (region, index) = (self.peer.id(), entry.index);
        let malformed = |source| ShardError::MalformedEntry { region, index, source };
        if MergeEntry::decode(&entry.data).map_err(malformed)?.is_some() {
            return Ok(Continue(()));
        }
        match command::decode(&entry.data).map_err(malformed)?.1 {
            Body::Commands(commands) => {
                let swaps = commands.iter().filter_map(swap_as_operation);
                self.read_operations(piece, swaps, had_effect.is_some(), events).await
            }
            Body::Split(new) if new.first().is_some_and(|first| first.start < piece.end) => {
                Ok(Break(had_effect.map(|_| End::Split(divide(piece, &new))).ok_or(Stop::Lost)))
            }
            Body::Split(_) | Body::Compact(..) => Ok(Continue(())),
        }
    }

    /// Reads the operations of an entry. `is_certain` says that the entry has had its effect.
    async fn read_operations<'a>(
        &self,
        piece: &mut Piece,
        operations: impl Iterator<Item = Operation<'a>>,
        is_certain: bool,
        events: &mut Events,
    ) -> Result<ControlFlow<Result<End, Stop>>, ShardError> {
        let first = position_of(piece).operations;
        for (number, operation) in (0..).zip(operations).skip_while(|(at, _)| *at < first) {
            let Some(change) = self.change_of(piece, operation)? else { continue };
            if !is_certain {
                return Ok(Break(Err(Stop::Lost)));
            }
            if !events.has_budget() {
                return Ok(Break(Ok(End::Paused)));
            }
            events.push(match change {
                WatchedChange::Raw(event) => event,
                WatchedChange::Version(key, version) => {
                    // A split or a sweep may have taken the value record. The reader then goes on
                    // with the versions, which also tell whether it is too old or meets damage.
                    let Ok(event) = version_event(self.peer, &key, &version).await else {
                        return Ok(Break(Err(self.gap())));
                    };
                    event
                }
            });
            position_of(piece).operations = number + 1;
        }
        Ok(Continue(()))
    }

    fn change_of<'a>(
        &self,
        piece: &Piece,
        operation: Operation<'a>,
    ) -> Result<Option<WatchedChange<'a>>, ShardError> {
        let watched = family_of(self.keys);
        let has =
            |family, key: &[u8]| family == watched && *piece.start <= *key && *key < *piece.end;
        let caller_key = |stored: &[u8]| Zone::Raw.caller_key(stored).unwrap_or_default().to_vec();
        Ok(match (self.keys, operation) {
            (Keys::Transactional, Operation::Put { family, key, value }) if has(family, key) => {
                let damaged = |error| DamagedRecord { key: key.to_vec(), error };
                let version = Version::newest(value).map_err(damaged)?;
                let key = Key::parse(key).filter(|_| version.commit_ts > piece.mark);
                key.map(|(key, _)| WatchedChange::Version(key, version))
            }
            (Keys::Raw(_), Operation::Put { family, key, value }) if has(family, key) => {
                let opened = value::open(value).ok_or(ShardError::MalformedValue)?;
                let value = Bytes::copy_from_slice(&value[opened.value_offset..]);
                let mut event = Event::new(caller_key(key), EventKind::Put(value));
                if opened.expiry.is_some() {
                    let date = opened.date_of_expiry(self.peer.stamp_lead());
                    event.expiry_ms = date.map(pinion_types::ClusterTime::ms);
                }
                Some(WatchedChange::Raw(event))
            }
            (Keys::Raw(_), Operation::Delete { family, key }) if has(family, key) => {
                Some(WatchedChange::Raw(Event::new(caller_key(key), EventKind::Delete)))
            }
            (Keys::Raw(_), Operation::DeleteRange { family, start, end }) if family == watched => {
                let start = start.max(&piece.start);
                let end = if end.is_empty() { &piece.end } else { end.min(&piece.end) };
                let kind = EventKind::DeleteRange(caller_key(end));
                (start < end).then(|| WatchedChange::Raw(Event::new(caller_key(start), kind)))
            }
            _ => None,
        })
    }
}

/// What a compare-and-swap does if its condition holds.
fn swap_as_operation(command: &Command) -> Option<Operation<'_>> {
    let Command::CompareAndSwap(swap) = command else { return None };
    let (family, key) = (swap.family, &swap.key[..]);
    Some(match &swap.new {
        Some(value) => Operation::Put { family, key, value },
        None => Operation::Delete { family, key },
    })
}

/// Takes the parts of a piece that a split gives to new regions. The piece may be empty then.
fn divide(piece: &mut Piece, new: &[NewRegion]) -> Vec<Piece> {
    let mut parts = Vec::new();
    for region in new.iter().rev() {
        let start = region.start.as_slice().max(&piece.start).to_vec();
        if start < piece.end {
            let mut part = Piece::new(&start, &piece.end, piece.mark);
            part.log = Some(LogPosition::after(INITIAL_POSITION, region.id, &region.start));
            parts.push(part);
            piece.end = start;
        }
    }
    parts.reverse();
    parts
}

/// The pieces that stand for one after a split.
pub(super) fn after_split(piece: Piece, parts: Vec<Piece>) -> Vec<Piece> {
    (piece.start < piece.end).then_some(piece).into_iter().chain(parts).collect()
}
