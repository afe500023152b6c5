//! Merging sorted sources into one order, forward or backward.
//!
//! A loser tree (Knuth, "The Art of Computer Programming", volume 3, §5.4.1): each inner node keeps
//! who lost there, so that after a step of the winner one comparison a level finds the next. Most
//! comparisons are of eight key bytes, kept as numbers beside each other, which begin where the
//! sources' keys begin to differ; only ties look at keys.
//!
//! The sources read from disk together: their seeks, and the windows that a scan is going to need.
//!
//! Cost: with n sources log2(n) comparisons an entry. Only a read from disk allocates.

use super::source::{Direction, Seek, Source};
use crate::Error;
use crate::memtable::prefix_at;
use crate::table::{Demand, EntryRef, FramedValue, VALUE_HEAD_LEN};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use std::cmp::Ordering;
use std::future::poll_fn;
use std::task::Poll;

/// Sources in one order: key ascending, then sequence descending; backward the reverse of that.
pub(crate) struct Merging {
    sources: Vec<Source>,
    /// The loser at each inner node; at 0 the winner.
    losers: Vec<Player>,
    /// All keys of the sources share so many bytes.
    skip: usize,
    direction: Direction,
}

/// A source in the tree.
#[derive(Clone, Copy, Default)]
struct Player {
    /// Eight key bytes of its entry; for backward their complement; all ones at its end.
    prefix: u64,
    source: usize,
}

impl Merging {
    /// Merges `sources`, whose keys lie in `[smallest, largest]`. It stands nowhere yet.
    pub(crate) fn new(sources: Vec<Source>, smallest: &[u8], largest: &[u8]) -> Self {
        let skip = smallest.iter().zip(largest).take_while(|(a, b)| a == b).count();
        let losers = vec![Player::default(); sources.len()];
        Self { sources, losers, skip, direction: Direction::Forward }
    }

    /// The entry that is next in order; `None` at the end.
    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        let source = &self.sources[self.losers.first()?.source];
        source.is_valid().then(|| source.entry())
    }

    /// The value of `entry`, which is the current one, if the entry has only its head.
    #[inline]
    pub(crate) fn framed(&self, entry: &EntryRef<'_>) -> Option<FramedValue> {
        (entry.value.len() == VALUE_HEAD_LEN)
            .then(|| self.sources[self.losers[0].source].framed())?
    }

    pub(crate) fn direction(&self) -> Direction {
        self.direction
    }

    /// Steps over the current entry; `false` when something must be read: [`step`](Self::step) then
    /// goes on.
    #[inline]
    pub(crate) fn try_step(&mut self) -> bool {
        let winner = self.losers[0].source;
        let stepped = self.sources[winner].try_step(self.direction);
        if stepped {
            self.replay(winner);
        }
        stepped
    }

    /// Steps over the current entry.
    pub(crate) async fn step(&mut self, demand: &Demand<'_>) -> Result<(), Error> {
        if self.try_step() {
            return Ok(());
        }
        let winner = self.losers[0].source;
        for (_, other) in self.sources.iter_mut().enumerate().filter(|(at, _)| *at != winner) {
            other.read_early(self.direction, demand);
        }
        self.sources[winner].step(self.direction, demand).await?;
        self.replay(winner);
        Ok(())
    }

    /// Goes forward from the first entry that does not come before (`key`, `sequence`).
    pub(crate) async fn seek(&mut self, key: &[u8], sequence: u64) -> Result<(), Error> {
        self.seek_with(Seek::From(key, sequence), &|_| true).await
    }

    /// Goes backward from the last entry of a key before `key`.
    pub(crate) async fn seek_before(&mut self, key: &[u8]) -> Result<(), Error> {
        self.seek_with(Seek::Before(key), &|_| true).await
    }

    /// Of sources that have nothing newer than `sequence`, steps over all entries up to the end of
    /// a deleted range: forward to the first that is not before `border`, backward to the last that
    /// is before it.
    pub(crate) async fn skip_deleted(&mut self, border: &[u8], sequence: u64) -> Result<(), Error> {
        let is_forward = self.direction == Direction::Forward;
        let seek = if is_forward { Seek::From(border, u64::MAX) } else { Seek::Before(border) };
        let is_deleted = |source: &Source| {
            source.largest_sequence() <= sequence
                && source.key().is_some_and(|key| (key < border) == is_forward)
        };
        self.seek_with(seek, &is_deleted).await
    }

    /// Moves the chosen sources. Those that have to wait do so together.
    async fn seek_with(
        &mut self,
        seek: Seek<'_>,
        is_chosen: &dyn Fn(&Source) -> bool,
    ) -> Result<(), Error> {
        self.direction = seek.direction();
        all(start_seeks(&mut self.sources, seek, is_chosen)).await?;
        if !self.sources.is_empty() {
            self.losers[0] = self.play(1);
        }
        Ok(())
    }

    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    fn player(&self, source: usize) -> Player {
        let prefix = self.sources[source].key().map(|key| prefix_at(key, self.skip));
        let prefix = prefix.map_or(u64::MAX, |prefix| match self.direction {
            Direction::Forward => prefix,
            Direction::Backward => !prefix,
        });
        Player { prefix, source }
    }

    /// Plays all matches from a node down, and returns their winner. With n sources, the leaves are
    /// the nodes n..2n.
    fn play(&mut self, node: usize) -> Player {
        if let Some(source) = node.checked_sub(self.sources.len()) {
            return self.player(source);
        }
        let (left, right) = (self.play(2 * node), self.play(2 * node + 1));
        let (winner, loser) =
            if self.is_before(right, left) { (right, left) } else { (left, right) };
        self.losers[node] = loser;
        winner
    }

    /// Plays the matches of the source that has stepped.
    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    fn replay(&mut self, stepped: usize) {
        if self.sources.len() == 1 {
            return;
        }
        let mut winner = self.player(stepped);
        let mut node = stepped.midpoint(self.sources.len());
        while node > 0 {
            let other = self.losers[node];
            if self.is_before(other, winner) {
                self.losers[node] = winner;
                winner = other;
            }
            node /= 2;
        }
        self.losers[0] = winner;
    }

    #[inline]
    fn is_before(&self, left: Player, right: Player) -> bool {
        match left.prefix == right.prefix {
            true => self.is_before_tied(&self.sources[left.source], &self.sources[right.source]),
            false => left.prefix < right.prefix,
        }
    }

    fn is_before_tied(&self, left: &Source, right: &Source) -> bool {
        let Some(left_key) = left.key() else { return false };
        let Some(right_key) = right.key() else { return true };
        let by_sequence = || right.entry().sequence.cmp(&left.entry().sequence);
        let order = left_key.cmp(right_key).then_with(by_sequence);
        match self.direction {
            Direction::Forward => order == Ordering::Less,
            Direction::Backward => order == Ordering::Greater,
        }
    }
}

/// Seeks that have to wait.
type Seeks<'a> = Vec<LocalBoxFuture<'a, Result<(), Error>>>;

/// Does the seeks that need not wait, and returns the others.
fn start_seeks<'a>(
    sources: &'a mut [Source],
    seek: Seek<'a>,
    is_chosen: &dyn Fn(&Source) -> bool,
) -> Seeks<'a> {
    let mut waiting = Vec::new();
    for source in sources {
        if is_chosen(source) && !source.try_seek(seek) {
            waiting.push(source.seek(seek).boxed_local());
        }
    }
    waiting
}

/// Waits until all seeks are done, or one has failed.
fn all(mut seeks: Seeks<'_>) -> impl Future<Output = Result<(), Error>> {
    poll_fn(move |context| {
        let mut next = 0;
        while let Some(seek) = seeks.get_mut(next) {
            match seek.poll_unpin(context)? {
                Poll::Ready(()) => drop(seeks.swap_remove(next)),
                Poll::Pending => next += 1,
            }
        }
        if seeks.is_empty() { Poll::Ready(Ok(())) } else { Poll::Pending }
    })
}
