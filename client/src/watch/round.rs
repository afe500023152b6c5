//! One round of a watch: a call for each core that leads some of its pieces.
//!
//! A round works on a copy of the position. So a round that is dropped has delivered nothing.

use super::WatchClient;
use crate::call::Retry;
use crate::routing::{Entry, Failure, Pause};
use crate::{ClientError, Error, TxnOutcome};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::{self, FuturesUnordered};
use pinion_capnp::interface::Method;
use pinion_capnp::watch::{
    Advanced, Event, PIECES_MAX, Piece, PieceResults, Pieces, Position, ReadPieces, Stop,
    WaitForPieces, Watch,
};
use pinion_runtime::time::timeout;
use pinion_runtime::{compiled_once, random_u64};
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, LockInfo, Refusal, StoreId, Timestamp, TxnRefusal};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Bytes of events that one call asks for, and after which a round makes no further call.
const CALL_BYTES_MAX: usize = 128 << 10;
const ROUND_BYTES_MAX: usize = 1 << 20;
/// Reads under way at most.
const READS_MAX: usize = 16;
/// How long an answer may take at first, besides the time that the store is told to wait.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Expired locks that a round resolves at most. Each resolves others of its region too.
const LOCKS_MAX: usize = 16;

/// The mark of a piece that was read at a fresh timestamp, in a round that notes such fences.
pub(super) const FENCED: Timestamp = Timestamp::MAX;

/// A round under way.
pub(super) struct WatchRound<'a> {
    watches: &'a WatchClient,
    position: Position,
    /// What stands for the piece of each index, as far as answers have come.
    advanced: BTreeMap<usize, Vec<Piece>>,
    events: Vec<Event>,
    locks: Vec<LockInfo>,
    answer_max: Duration,
    /// Why some piece was not reached.
    pub(super) failure: Option<Failure>,
    pub(super) notes_fences: bool,
    /// Bytes of events after which it makes no further call.
    pub(super) bytes_max: usize,
}

/// The pieces of one call, by their indexes.
struct PieceGroup {
    store: StoreId,
    members: Vec<(usize, Rc<Entry>)>,
    pieces: Pieces,
}

impl<'a> WatchRound<'a> {
    pub(super) fn new(watches: &'a WatchClient, position: &Position, retry: &Retry) -> Self {
        let mut position = position.clone();
        position.is_busy = false;
        Self {
            watches,
            position,
            advanced: BTreeMap::new(),
            events: Vec::new(),
            locks: Vec::new(),
            answer_max: ANSWER_MAX * (1 + retry.tries.min(8) / 2),
            failure: None,
            notes_fences: false,
            bytes_max: ROUND_BYTES_MAX,
        }
    }

    /// Reads the pieces that `is_meant` accepts.
    pub(super) async fn read(&mut self, is_meant: impl Fn(&Piece) -> bool) -> Result<(), Error> {
        let groups = self.groups(is_meant).await;
        let (watches, keys, answer_max) = (self.watches, self.position.keys, self.answer_max);
        let bytes = Cell::new(0);
        let bytes_max = self.bytes_max;
        // The calls that are under way together share a bound that is smaller than usual.
        let sharers =
            if bytes_max < ROUND_BYTES_MAX { groups.len().clamp(1, READS_MAX) } else { 1 };
        let call_bytes_max = bytes_max.div_ceil(sharers).min(CALL_BYTES_MAX);
        let reads = groups.into_iter().map(async |mut group| {
            let call = ReadPieces(keys, std::mem::take(&mut group.pieces), call_bytes_max);
            match bytes.get() < bytes_max {
                true => Some((group.ask(watches, &call, answer_max).await, group)),
                false => None,
            }
        });
        let mut answers = stream::iter(reads).buffer_unordered(READS_MAX);
        while let Some(answered) = answers.next().await {
            let Some((answer, group)) = answered else { continue };
            let events = answer.iter().flat_map(|results| &results.1);
            bytes.update(|bytes| bytes + events.map(Event::byte_len).sum::<usize>());
            self.take(&group, answer)?;
        }
        // A gateway reads the pieces that exceeded its budget in its next round.
        let was_over_budget =
            |it: &mut Failure| matches!(it, Failure::Final(Error::Failed(ClientError::NoRoom(_))));
        self.failure.take_if(|failure| !self.events.is_empty() && was_over_budget(failure));
        // Other pieces may have events for ever, and must not hide the error.
        if let Some(Failure::Final(error)) = &self.failure {
            return Err(error.clone());
        }
        self.position.is_busy |= !self.events.is_empty();
        let txns = watches.txns.with_timeout(answer_max);
        let locks = self.locks.iter().take(LOCKS_MAX);
        // A lock that stays is reported again.
        let resolved = join_all(locks.map(|lock| txns.resolve(lock))).await;
        self.position.is_busy |=
            resolved.iter().any(|it| it.as_ref().is_ok_and(|it| *it != TxnOutcome::Alive));
        Ok(())
    }

    /// Waits until a piece has something to read, for `time` at most. A read meets any error again.
    #[compiled_once(?Send)]
    pub(super) async fn wait(&mut self, time: Duration) {
        let groups = self.groups(|_| true).await;
        let (watches, keys, answer_max) =
            (self.watches, self.position.keys, self.answer_max + time);
        let waits = groups.into_iter().map(async |mut group| {
            let call = WaitForPieces(keys, std::mem::take(&mut group.pieces), time);
            (group.ask(watches, &call, answer_max).await, group)
        });
        let mut answers: FuturesUnordered<_> = waits.collect();
        while !self.position.is_busy
            && let Some((answer, group)) = answers.next().await
        {
            let has_failed = self.take(&group, answer).is_err();
            self.position.is_busy |= has_failed;
        }
    }

    /// The position after the round, and the events up to there.
    pub(super) fn finish(mut self) -> (Position, Vec<Event>) {
        let mut pieces: Vec<Piece> = Vec::with_capacity(self.position.pieces.len());
        for (index, piece) in std::mem::take(&mut self.position.pieces).into_iter().enumerate() {
            for piece in self.advanced.remove(&index).unwrap_or_else(|| vec![piece]) {
                match pieces.last_mut() {
                    // Their regions were merged.
                    Some(last) if is_level(last, &piece) => {
                        (last.end, last.mark) = (piece.end, last.mark.min(piece.mark));
                    }
                    _ => pieces.push(piece),
                }
            }
        }
        self.position.pieces = pieces;
        let commits = self.events.iter().map(|event| event.commit_ts);
        self.position.newest_ts = commits.fold(self.position.newest_ts, Ord::max);
        (self.position, self.events)
    }

    fn fail(&mut self, mut failure: Failure) {
        // The next round also serves other regions.
        match &mut failure {
            Failure::Again(_, Pause::ForLeader(election)) => election.hold_nothing(),
            Failure::Again(_, pause @ Pause::ForRegion(_)) => *pause = Pause::Growing,
            _ => {}
        }
        self.position.is_busy = true;
        if !matches!(self.failure, Some(Failure::Final(_))) {
            self.failure = Some(failure);
        }
    }

    /// Finds the regions of the pieces. One without a position in a log is divided at their
    /// borders.
    async fn locate(&mut self, is_meant: impl Fn(&Piece) -> bool) -> Vec<(usize, Rc<Entry>)> {
        let (mut located, mut may_ask) = (Vec::new(), true);
        let mut rest = std::mem::take(&mut self.position.pieces);
        rest.reverse();
        while let Some(mut piece) = rest.pop() {
            let key = piece.routing_key();
            let mut entry = self.watches.router().cache().find(key);
            if entry.is_none() && may_ask && is_meant(&piece) {
                entry = self.watches.router().locate(key).await.map_err(|why| self.fail(why)).ok();
                may_ask = entry.is_some();
            }
            if let Some(entry) = entry.filter(|_| is_meant(&piece)) {
                let end = &entry.region.end;
                if piece.log.is_none() && !end.is_empty() && *end < piece.end {
                    rest.push(Piece::new(end, &piece.end, piece.mark));
                    piece.end.clone_from(end);
                }
                located.push((self.position.pieces.len(), entry));
            }
            self.position.pieces.push(piece);
        }
        located
    }

    /// Divides the pieces into calls. They begin at a random piece, so that none is always last.
    async fn groups(&mut self, is_meant: impl Fn(&Piece) -> bool) -> Vec<PieceGroup> {
        let mut located = self.locate(is_meant).await;
        let random = u32::try_from(random_u64() >> 32).expect("32 bits are left");
        let first = (random as usize).checked_rem(located.len()).unwrap_or(0);
        located.rotate_left(first);
        let mut groups: Vec<PieceGroup> = Vec::new();
        let mut open: SmallMap<(StoreId, CoreId), usize> = SmallMap::new();
        for (index, entry) in located {
            let region = entry.region.id;
            let Some(store) = entry.target(random) else {
                self.watches.router().forget_region(&entry);
                self.fail(Failure::Again(Refusal::RegionNotFound(region).into(), Pause::Growing));
                continue;
            };
            let core = self.watches.router().store_list().core_of(store, region);
            let group_index = open.entry((store, core)).or_insert(groups.len());
            if groups.get(*group_index).is_none_or(|group| group.members.len() == PIECES_MAX) {
                *group_index = groups.len();
                groups.push(PieceGroup { store, members: Vec::new(), pieces: Vec::new() });
            }
            groups[*group_index].pieces.push((region, self.position.pieces[index].clone()));
            groups[*group_index].members.push((index, entry));
        }
        groups
    }

    /// Takes over the answer to a call. An error ends the watch.
    fn take(
        &mut self,
        group: &PieceGroup,
        answer: Result<PieceResults, ClientError>,
    ) -> Result<(), Error> {
        let (watches, store) = (self.watches, group.store);
        let PieceResults(results, events) = match answer {
            Ok(results) => results,
            Err(error) => {
                for (_, entry) in &group.members {
                    self.fail(watches.calls().judge(entry, store, false, error.clone()));
                }
                return Ok(());
            }
        };
        for ((index, entry), result) in group.members.iter().zip(results) {
            match result {
                Ok(Advanced { mut pieces, has_more, core, expired_lock, is_fenced, .. }) => {
                    // A piece may come back divided, but a gap would lose events.
                    if !covers(&pieces, &self.position.pieces[*index]) {
                        return Err(Error::Failed(malformed()));
                    }
                    if is_fenced && self.notes_fences {
                        for piece in &mut pieces {
                            piece.mark = FENCED;
                        }
                    }
                    entry.set_leader(store);
                    watches.router().note_core(store, entry.region.id, core);
                    self.advanced.insert(*index, pieces);
                    self.locks.extend(expired_lock);
                    self.position.is_busy |= has_more;
                }
                Err(Stop::Refused(TxnRefusal::Store(refusal))) => {
                    self.fail(watches.calls().judge(entry, store, false, refusal.into()));
                }
                Err(Stop::Refused(refusal)) => self.fail(Failure::Final(Error::Txn(refusal))),
                Err(Stop::Lost) => self.fail(Failure::Final(Error::WatchLost)),
            }
        }
        self.events.extend(events);
        Ok(())
    }
}

impl PieceGroup {
    async fn ask<C: Method<Watch, Answer = PieceResults>>(
        &self,
        watches: &WatchClient,
        call: &C,
        answer_max: Duration,
    ) -> Result<PieceResults, ClientError> {
        let region = self.members[0].1.region.id;
        let address = watches.router().store_list().first_address(self.store, region);
        let slot = watches.inner.slots.take((self.store, address));
        let extra = slot.extra_pool.clone().map(|pool| watches.router().with_pool(pool));
        let caller = extra.as_ref().unwrap_or(watches.router());
        let mut reached = None;
        let asked = async {
            let (address, connection) = caller.connection(self.store, region).await?;
            reached = Some(address);
            connection.ask_watch(call).await
        };
        let answer = timeout(answer_max, asked).await;
        match (&answer, reached) {
            (None, Some(address)) => caller.forget_connection(self.store, address),
            (Some(_), Some(_)) => {}
            // The regions may have left the store, and it may have come back at another address.
            (_, None) => {
                for (_, entry) in &self.members {
                    watches.router().forget_region(entry);
                }
                watches.router().learn_stores_soon();
            }
        }
        match answer.unwrap_or(Err(ClientError::TimedOut(answer_max)))? {
            results if results.0.len() == self.members.len() => Ok(results),
            _ => Err(malformed()),
        }
    }
}

/// Whether two neighbours have read the same log equally far.
fn is_level(left: &Piece, right: &Piece) -> bool {
    let follow_log = [left, right].iter().all(|it| it.log.is_some() && it.catch_up.is_none());
    follow_log && left.log == right.log
}

/// Whether some pieces have exactly the keys of another one.
fn covers(pieces: &[Piece], piece: &Piece) -> bool {
    let end =
        pieces.iter().try_fold(&piece.start, |start, it| (it.start == *start).then_some(&it.end));
    end == Some(&piece.end)
}

fn malformed() -> ClientError {
    ClientError::Protocol("the answer to a watch is not about its pieces".to_owned())
}
