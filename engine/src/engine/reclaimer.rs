//! When a core frees the room of deleted keys in regions that have few writes or none.
//!
//! Writes bring flushes and compactions, which free such room on their way. So a tree is examined
//! only after it has changed and its writes have ebbed. A tree that stays as it is costs nothing.

use super::Engine;
use super::compactions::COMPACTION_STEP_BYTES;
use super::region::OpenRegion;
use super::statistics::count;
use crate::Error;
use crate::compaction::{CompactionStep, Reclaim};
use crate::tree::{Tree, Waste};
use futures_util::future::join_all;
use pinion_runtime::{Instant, Lane, now, spawn_in};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The pause between two rounds. A tree without a write in it is examined.
const ROUND_PAUSE: Duration = Duration::from_secs(4);
/// So is one that has had few writes in so many rounds.
const WINDOW_ROUNDS: u32 = 8;
/// Writes are few if they are less than one part in so many of the tree's keys.
const FEW_WRITES_SHARE: u64 = 8;
/// While writes stay few, the rounds between two examinations double up to so many.
const BACKOFF_ROUNDS_MAX: u64 = 128;
/// A core is calm if writes have caused no flush for so long.
const CALM_AFTER: Duration = Duration::from_secs(10);
/// Small regions that are worked on together. Most of their time is spent waiting for syncs.
const REGIONS_AT_ONCE: usize = 8;
/// The pause while too many files wait for their removal.
const REMOVAL_WAIT: Duration = Duration::from_millis(10);

/// The rounds of a core.
#[derive(Default)]
pub(super) struct Reclaimer {
    is_running: Cell<bool>,
    next_round: Cell<Instant>,
    calm_from: Cell<Instant>,
}

impl Reclaimer {
    /// Writes have caused a flush.
    pub(super) fn note_flush(&self) {
        self.calm_from.set(now() + CALM_AFTER);
    }

    /// Starts a round in the background if one is due.
    pub(super) fn poll(&self, engine: &Engine) {
        let is_due = now() >= self.next_round.get() && !engine.needs().unexamined.is_empty();
        if !is_due || engine.0.closing.get() || self.is_running.replace(true) {
            return;
        }
        let round = Round { engine: engine.clone(), is_calm: now() >= self.calm_from.get() };
        engine.0.maintenance.begin_task();
        spawn_in(Lane::Throughput, async move {
            round.run().await;
            let maintenance = &round.engine.0.maintenance;
            maintenance.reclaimer.next_round.set(now() + ROUND_PAUSE);
            maintenance.reclaimer.is_running.set(false);
            maintenance.end_task();
        });
    }
}

/// When a changed tree is examined next.
#[derive(Default)]
pub(super) struct Schedule {
    /// The tree's sequence in the last round, at the window's start and at the last examination.
    seen: Option<u64>,
    window_start: u64,
    examined: u64,
    window_rounds: u32,
    backoff_rounds: u64,
    not_before: Instant,
    waits_for_calm: bool,
}

impl Schedule {
    /// Counts a round, and returns whether the tree is examined in it.
    fn is_due(&mut self, tree: &Tree, is_calm: bool) -> bool {
        let sequence = tree.last_sequence();
        let are_few = |since| sequence.saturating_sub(since) <= tree.size().keys / FEW_WRITES_SHARE;
        let mut has_ebbed = self.seen.replace(sequence) == Some(sequence);
        self.window_rounds += 1;
        if has_ebbed || self.window_rounds >= WINDOW_ROUNDS {
            has_ebbed |= are_few(self.window_start);
            (self.window_start, self.window_rounds) = (sequence, 0);
        }
        if !has_ebbed {
            return false;
        }
        if tree.0.estimated.is_far_off.take()
            || !are_few(self.examined)
            || tree.last_range_deletion() > self.examined
            || (is_calm && std::mem::take(&mut self.waits_for_calm))
        {
            self.backoff_rounds = 0;
        } else if now() < self.not_before {
            return false;
        }
        self.examined = sequence;
        self.not_before = now() + Duration::from_secs(ROUND_PAUSE.as_secs() * self.backoff_rounds);
        // Without deletions an examination reads nothing.
        if tree.may_have_deletions() {
            self.backoff_rounds = (2 * self.backoff_rounds).clamp(1, BACKOFF_ROUNDS_MAX);
        }
        true
    }
}

/// One visit to the changed trees of a core.
struct Round {
    engine: Engine,
    is_calm: bool,
}

impl Round {
    async fn run(&self) {
        let ids: Vec<_> = self.engine.needs().unexamined.iter().copied().collect();
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for id in ids {
            if pinion_runtime::should_yield() {
                pinion_runtime::yield_now().await;
            }
            let Some(region) = self.engine.region(id) else { continue };
            if !region.schedule.borrow_mut().is_due(&region.tree, self.is_calm) {
                continue;
            }
            let size = region.tree.size().bytes();
            bytes += size;
            if batch.len() == REGIONS_AT_ONCE || bytes > self.engine.0.options.tree.table_bytes {
                join_all(std::mem::take(&mut batch)).await;
                bytes = size;
            }
            batch.push(self.visit(region));
        }
        join_all(batch).await;
    }

    async fn visit(&self, region: Rc<OpenRegion>) {
        let is_here = self.engine.region(region.id).is_some_and(|it| Rc::ptr_eq(&it, &region));
        if !is_here || self.should_stop(&region) {
            return;
        }
        let (_busy, tree) = (region.occupy(), &region.tree);
        // Any change from here on, our own too, brings another examination.
        tree.0.estimated.is_current.set(true);
        tree.0.files.watch.notify();
        if tree.is_damaged() {
            return;
        }
        let reclaimed = self.reclaim(&region).await.inspect_err(|error| {
            log::warn!("region {}: the room of deleted keys is freed later: {error}", region.id);
        });
        if !reclaimed.unwrap_or(false) {
            tree.outdate_waste();
        }
    }

    fn should_stop(&self, region: &OpenRegion) -> bool {
        self.engine.0.closing.get() || region.is_held()
    }

    /// Returns `false` if something is left for a later round.
    async fn reclaim(&self, region: &OpenRegion) -> Result<bool, Error> {
        let mut reclaim = self.examine(region).await?;
        if reclaim.as_ref().is_some_and(|reclaim| reclaim.needs_flush) {
            self.engine.flush_now(region).await?;
            reclaim = self.examine(region).await?;
        }
        let Some(reclaim) = reclaim else { return Ok(false) };
        region.schedule.borrow_mut().waits_for_calm = reclaim.has_postponed;
        let is_done = !reclaim.has_compactions() || self.compact(region, &reclaim).await?;
        Ok(is_done && !reclaim.has_postponed)
    }

    async fn examine(&self, region: &OpenRegion) -> Result<Option<Reclaim>, Error> {
        let tree = &region.tree;
        let waste = Waste::of(tree, || self.should_stop(region)).await?;
        Ok(waste.map(|waste| {
            let at = |mark| Reclaim::of(tree, &waste, mark, self.is_calm);
            let marks = waste.marks_after(tree.mark());
            let early = marks.partition_point(|mark| !at(*mark).needs_flush);
            tree.0.estimated.until_mark.set(marks.get(early).copied());
            at(tree.mark())
        }))
    }

    /// Returns `false` if the compactions had to give way.
    async fn compact(&self, region: &OpenRegion, reclaim: &Reclaim) -> Result<bool, Error> {
        let (engine, tree) = (&self.engine, &region.tree);
        let has_room = engine.can_spare(reclaim.output_bytes, reclaim.drops_keys);
        // A reader's snapshot would keep what is to be dropped.
        if !tree.snapshot_sequences().is_empty() || !has_room {
            return Ok(false);
        }
        let flushed = tree.flushed();
        while !self.should_stop(region) {
            if engine.is_removal_behind() {
                pinion_runtime::sleep(REMOVAL_WAIT).await;
                continue;
            }
            match reclaim.step(tree, COMPACTION_STEP_BYTES).await? {
                CompactionStep::Idle => return Ok(true),
                CompactionStep::Progress(_) => {}
                CompactionStep::Done(_) => {
                    count(&engine.0.counters.compactions);
                    engine.0.maintenance.ring();
                    // Writes are back.
                    if tree.flushed() != flushed {
                        return Ok(false);
                    }
                }
            }
        }
        // Nobody else would go on with it.
        tree.give_compaction_up().await;
        Ok(false)
    }
}
