//! Watching a range of keys.
//!
//! A watcher divides its range into pieces by region, and reads them in rounds, with one call for
//! each core. Between two rounds it waits at all cores until one has something.
//!
//! - `route`: the watch of a client with prefixes, which a store reads; `bounds`: its positions;
//! - `round`: the calls of one round; `slots`: their connections;
//! - `commits`: whole transactions from the events.

mod bounds;
mod commits;
mod round;
mod route;
mod slots;

pub use commits::{Commit, Commits};

use crate::Error;
use crate::call::Calls;
use crate::routing::{Failure, Pause, Router, find_replacement};
use crate::txn::TxnClient;
use pinion_capnp::watch::{Keys, Piece, Position, WAIT_MAX, WatchBatch, WatchFrom, WatchRange};
use pinion_runtime::compiled_once;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use round::{FENCED, WatchRound};
use route::read_at_gateway;
use slots::Slots;
use std::rc::Rc;
use std::time::Duration;

/// How long a watcher waits while its mark is below a change that it has delivered. Shorter: more
/// calls while a transaction is slow. Longer: whole transactions come later.
const MARK_WAIT: Duration = Duration::from_millis(10);

/// Begins watches, and has the connections that they share.
#[derive(Clone)]
pub(crate) struct WatchClient {
    txns: TxnClient,
    inner: Rc<Inner>,
}

struct Inner {
    /// The connections of watches. Their calls wait, and would use up those of other calls.
    waiting: Calls,
    slots: Slots,
}

/// A watch. It has no session in the stores; dropping it ends it. A call that is dropped or fails
/// delivers nothing, and the next one goes on from the same position.
pub struct Watcher {
    watches: WatchClient,
    position: Position,
    /// If a store reads for it: the range, and how long its next read may wait.
    at_gateway: Option<(WatchRange, Duration)>,
    /// About how many bytes a batch may have, if fewer than usual.
    bytes_max: Option<usize>,
}

impl WatchClient {
    pub(crate) fn new(txns: TxnClient) -> Self {
        let inner = Inner { waiting: txns.calls().with_own_connections(), slots: Slots::default() };
        Self { txns, inner: Rc::new(inner) }
    }

    pub(crate) fn with_txns(&self, txns: TxnClient) -> Self {
        Self { txns, inner: self.inner.clone() }
    }

    #[inline]
    pub(crate) fn txns(&self) -> &TxnClient {
        &self.txns
    }

    /// The router whose connections are for calls that wait.
    pub(crate) fn waiting_router(&self) -> &Router {
        self.inner.waiting.router()
    }

    fn calls(&self) -> &Calls {
        self.txns.calls()
    }

    fn router(&self) -> &Router {
        self.txns.router()
    }

    /// Begins to watch a range of keys.
    pub(crate) async fn watch(
        &self,
        range: &WatchRange,
        from: WatchFrom,
    ) -> Result<Watcher, Error> {
        let watches = self.with_txns(self.txns.with_connections_of(&self.inner.waiting));
        let (start, end) = range.stored()?;
        let after =
            |mark| Position::new(self.router().id(), range.keys, Piece::new(&start, &end, mark));
        let at_gateway = self.watches_at_gateway().then(|| (range.clone(), Duration::ZERO));
        let position = match from {
            WatchFrom::Now | WatchFrom::After(_) if at_gateway.is_some() => {
                read_at_gateway(&watches, range, from, Duration::ZERO).await?.0
            }
            WatchFrom::Now => start_position(&watches, after(Timestamp::ZERO)).await?,
            WatchFrom::After(mark) if range.keys == Keys::Transactional => {
                let issued = self.txns.timestamp().await?;
                if mark > issued {
                    return Err(Error::Txn(TxnRefusal::FromFuture(issued)));
                }
                // 0 stands for a watch that has not begun.
                after(mark.max(Timestamp(1)))
            }
            WatchFrom::Position(bytes) => {
                checked(Position::decode(&bytes)?, &after(Timestamp::ZERO))?
            }
            _ => return Err(Refusal::invalid("raw keys have no timestamps to begin at").into()),
        };
        Ok(Watcher { watches, position, at_gateway, bytes_max: None })
    }
}

/// Gives all pieces of a new watch the present ends of their logs, and their first mark.
#[compiled_once(?Send)]
async fn start_position(watches: &WatchClient, position: Position) -> Result<Position, Error> {
    let mut position = read_while(watches, position, false, |piece| piece.log.is_none()).await?;
    if position.keys == Keys::Transactional {
        // Everything before those ends was committed at this timestamp or earlier.
        let mark = watches.txns.timestamp().await?;
        position.pieces.iter_mut().for_each(|piece| piece.mark = mark);
        // A leader that has not heard of the timestamp could still commit below it.
        read_while(watches, position.clone(), true, |piece| piece.mark != FENCED).await?;
    }
    Ok(position)
}

/// Reads the pieces that `is_left` accepts, until there are none, and discards their events.
async fn read_while(
    watches: &WatchClient,
    mut position: Position,
    notes_fences: bool,
    is_left: impl Fn(&Piece) -> bool,
) -> Result<Position, Error> {
    let mut retry = watches.calls().retry();
    while position.pieces.iter().any(&is_left) {
        let mut round = WatchRound::new(watches, &position, &retry);
        round.notes_fences = notes_fences;
        round.read(&is_left).await?;
        let failure = round.failure.take();
        position = round.finish().0;
        if position.pieces.iter().any(&is_left) {
            // A region that is merging or moving answers without a mark.
            let busy = Refusal::ServerBusy { retry_after: Duration::ZERO };
            retry.after(failure.unwrap_or(Failure::Again(busy.into(), Pause::None))).await?;
        }
    }
    Ok(position)
}

/// Refuses a position that is not one of the watch that `wanted` begins.
fn checked(position: Position, wanted: &Position) -> Result<Position, Refusal> {
    let range =
        |it: &Position| Some((it.pieces.first()?.start.clone(), it.pieces.last()?.end.clone()));
    if position.cluster != wanted.cluster {
        return Err(Refusal::invalid(
            "the position is of another cluster: begin a new watch, and scan the range again",
        ));
    }
    if (position.keys, range(&position)) != (wanted.keys, range(wanted)) {
        return Err(Refusal::invalid("the position is of a watch of other keys"));
    }
    Ok(position)
}

impl Watcher {
    /// Waits for events or a later mark. A transactional watch gets a mark about once a second.
    ///
    /// # Errors
    /// - [`Error::WatchLost`]: a raw watch is too far behind, or the cluster has lost the history
    ///   that the watch has read.
    /// - [`Error::OtherCluster`]: another cluster has taken the place of the client's.
    /// - [`TxnRefusal::TooOld`]: a transactional one is behind by more than the retention.
    /// - [`Error::TimedOut`]: a region of the range has no leader. The watch can go on.
    pub async fn next(&mut self) -> Result<WatchBatch, Error> {
        let mark = self.mark();
        loop {
            let batch = self.poll(WAIT_MAX).await?;
            if batch.mark > mark || !batch.events.is_empty() {
                return Ok(batch);
            }
        }
    }

    /// Like [`Self::next`], but waits for `time` and a second at most. The batch may be empty.
    pub async fn poll(&mut self, time: Duration) -> Result<WatchBatch, Error> {
        match self.wait(time).await {
            true => self.read().await,
            false => Ok(WatchBatch::new(Vec::new(), self.mark(), self.position())),
        }
    }

    /// Waits for a change, for `time` and a second at most. Returns whether a read is due.
    pub async fn wait(&mut self, time: Duration) -> bool {
        if let Some((_, wait)) = &mut self.at_gateway {
            *wait = time.min(WAIT_MAX);
            return true;
        }
        let is_behind = self.mark() < self.position.newest_ts;
        if !self.position.is_busy {
            let mut round =
                WatchRound::new(&self.watches, &self.position, &self.watches.calls().retry());
            round.wait(time.min(if is_behind { MARK_WAIT } else { WAIT_MAX })).await;
            self.position = round.finish().0;
        }
        self.position.is_busy || self.position.keys == Keys::Transactional
    }

    /// Reads the changes that are there, about 1 MiB at most. It fails like [`Self::next`].
    pub async fn read(&mut self) -> Result<WatchBatch, Error> {
        match self.read_changes().await {
            Err(error @ (Error::TimedOut { .. } | Error::Refused(_))) => {
                Err(find_replacement(self.watches.router()).await.unwrap_or(error))
            }
            read => read,
        }
    }

    #[compiled_once(?Send)]
    async fn read_changes(&mut self) -> Result<WatchBatch, Error> {
        if let Some((range, wait)) = &mut self.at_gateway {
            let (from, wait) = (WatchFrom::Position(self.position.encode()), std::mem::take(wait));
            let batch;
            (self.position, batch) = read_at_gateway(&self.watches, range, from, wait).await?;
            return Ok(batch);
        }
        let mut retry = self.watches.calls().retry();
        loop {
            let mut round = WatchRound::new(&self.watches, &self.position, &retry);
            round.bytes_max = round.bytes_max.min(self.bytes_max.unwrap_or(usize::MAX));
            round.read(|_| true).await?;
            let failure = round.failure.take();
            let (position, mut events) = round.finish();
            let watches = &self.watches;
            if position.keys == Keys::Transactional
                && events.iter().any(|it| watches.txns.may_hide(&it.key))
            {
                let from = watches.txns.hides_from(&retry).await?;
                events.retain(|it| it.commit_ts < from || !watches.txns.may_hide(&it.key));
            }
            self.position = position;
            match failure.filter(|_| events.is_empty()) {
                Some(failure) => retry.after(failure).await?,
                None => return Ok(WatchBatch::new(events, self.mark(), self.position())),
            }
        }
    }

    /// All transactional changes up to this timestamp were delivered, or precede the watch.
    pub fn mark(&self) -> Timestamp {
        self.position.mark()
    }

    /// Another watch of the same range can go on from here.
    pub fn position(&self) -> Vec<u8> {
        self.position.encode()
    }
}

#[doc(hidden)]
impl Watcher {
    /// Another watcher at the same position.
    #[must_use]
    pub fn duplicate(&self) -> Self {
        let Self { watches, position, at_gateway, .. } = self;
        Self {
            watches: watches.clone(),
            position: position.clone(),
            at_gateway: at_gateway.clone(),
            ..*self
        }
    }

    /// Makes the batches that this client reads from the leaders smaller than usual.
    pub fn set_bytes_max(&mut self, bytes_max: Option<usize>) {
        self.bytes_max = bytes_max;
    }

    /// The stored key at which the watched range begins.
    pub fn first_key(&self) -> &[u8] {
        self.position.pieces.first().map_or(&[], |piece| &piece.start)
    }
}
