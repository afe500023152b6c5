//! One pass of a flush or a compaction: sources in order, through the survivors' judge, to tables.

use super::output::LevelWriter;
use super::survivors::Survivors;
use crate::Error;
use crate::table::{Block, Demand, EntryKind, EntryRef, FRAMED_LEN_MIN, FramedValue, Refill};
use crate::tree::{Merging, TableHandle, Verdict};
use pinion_runtime::{compiled_once, is_overdue, should_yield, yield_now};
use std::rc::Rc;

/// Entries between two looks at the clock.
const ENTRIES_PER_LOOK: u32 = 64;
/// The same in bytes, for large entries. Those that are dropped never wait for the output.
const BYTES_PER_LOOK: u64 = 64 << 10;

/// A pass that is under way.
pub(super) struct Merge {
    merging: Merging,
    survivors: Survivors,
    output: LevelWriter,
    started: bool,
    /// Bytes of keys and values that were read.
    read_bytes: u64,
    /// At so many of them it looks at the clock again.
    next_look: u64,
}

/// Why the loop that does not wait has stopped.
enum MergePause {
    /// All is done.
    End,
    /// Enough was done for now.
    Budget,
    /// The output wants to end a table or begin one before it takes the current entry.
    Prepare(Verdict),
    /// The current entry has a large value, and was not judged yet.
    Large,
    /// The output wants to write before the next entry; the current one is done.
    Drain,
    /// The current entry is done, and to step over it something must be read.
    Read,
    /// Others should run.
    Yield,
}

impl Merge {
    pub(super) fn new(merging: Merging, survivors: Survivors, output: LevelWriter) -> Self {
        Self {
            merging,
            survivors,
            output,
            started: false,
            read_bytes: 0,
            next_look: BYTES_PER_LOOK,
        }
    }

    /// Goes on for `budget` bytes of input; `true` when all is done.
    pub(super) async fn run(&mut self, budget: u64) -> Result<bool, Error> {
        if !self.started {
            self.merging.seek(&[], u64::MAX).await?;
            self.started = true;
        }
        let end = self.read_bytes.saturating_add(budget);
        loop {
            match self.run_without_waiting(end) {
                MergePause::End => return Ok(true),
                MergePause::Budget => return Ok(false),
                MergePause::Prepare(verdict) => self.prepare_and_push(verdict).await?,
                MergePause::Large => self.pass_large().await?,
                MergePause::Drain => self.output.drain().await?,
                MergePause::Read => {}
                MergePause::Yield => {
                    yield_now().await;
                    continue;
                }
            }
            self.merging.step(&Demand::default()).await?;
        }
    }

    fn run_without_waiting(&mut self, end: u64) -> MergePause {
        let mut looked = 0;
        loop {
            let Some(entry) = self.merging.entry() else { return MergePause::End };
            if self.read_bytes >= end {
                return MergePause::Budget;
            }
            if self.read_bytes >= self.next_look {
                self.next_look = self.read_bytes + BYTES_PER_LOOK;
                if is_overdue() {
                    return MergePause::Yield;
                }
            }
            looked += 1;
            if looked == ENTRIES_PER_LOOK {
                looked = 0;
                if should_yield() {
                    return MergePause::Yield;
                }
            }
            if entry.value.len() >= FRAMED_LEN_MIN || self.merging.framed(&entry).is_some() {
                return MergePause::Large;
            }
            self.read_bytes += (entry.key.len() + entry.value.len()) as u64;
            let verdict = self.survivors.judge(&entry);
            if verdict != Verdict::Drop {
                match self.output.push(survivor(entry, verdict), self.survivors.begins_key()) {
                    None => return MergePause::Prepare(verdict),
                    Some(true) => return MergePause::Drain,
                    Some(false) => {}
                }
            }
            if !self.merging.try_step() {
                return MergePause::Read;
            }
        }
    }

    async fn prepare_and_push(&mut self, verdict: Verdict) -> Result<(), Error> {
        let entry = self.merging.entry().expect("there is an entry to prepare for");
        let begins_key = self.survivors.begins_key();
        self.output.prepare(entry.key, begins_key).await?;
        let is_behind =
            self.output.push(survivor(entry, verdict), begins_key).expect("a table was begun");
        if is_behind { self.output.drain().await } else { Ok(()) }
    }

    /// Judges and writes an entry with a large value. If that is framed, its head usually decides,
    /// and its pieces are read only to be copied.
    #[compiled_once(?Send)]
    async fn pass_large(&mut self) -> Result<(), Error> {
        let entry = self.merging.entry().expect("there is a large entry");
        let framed = self.merging.framed(&entry);
        let value_len = framed.as_ref().map_or(entry.value.len(), FramedValue::len);
        self.read_bytes += (entry.key.len() + value_len) as u64;
        let whole = match &framed {
            Some(framed) if self.output.needs_whole_values() || !self.output.may_frame() => {
                Some(framed.read(&Demand::default()).await?)
            }
            _ => None,
        };
        let entry = EntryRef { value: whole.as_ref().map_or(entry.value, Block::bytes), ..entry };
        let verdict = self.survivors.judge(&entry);
        if verdict == Verdict::Drop {
            return Ok(());
        }
        let begins_key = self.survivors.begins_key();
        self.output.prepare(entry.key, begins_key).await?;
        let source = framed.filter(|_| whole.is_none());
        if verdict == Verdict::Keep && (source.is_some() || self.output.may_frame()) {
            return self.output.add_framed(entry, source.as_ref()).await;
        }
        self.output.push(survivor(entry, verdict), begins_key).expect("a table was begun");
        self.output.drain().await
    }

    /// Ends the output's tables and opens them.
    pub(super) async fn finish(&mut self) -> Result<Vec<Rc<TableHandle>>, Error> {
        self.output.finish().await
    }

    /// What the output's tables should read into the cache when the inputs have left it.
    pub(super) fn take_refills(&mut self) -> Vec<Refill> {
        std::mem::take(&mut self.output.refills)
    }

    /// Whether the compaction filter has removed an entry, which readers can notice.
    pub(super) fn has_filtered(&self) -> bool {
        self.survivors.has_filtered
    }

    /// The output's tables are the tree's now.
    pub(super) fn keep(&mut self) {
        self.output.keep();
    }

    /// Bytes of keys and values that were read.
    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }
}

/// The entry as it goes into the output.
fn survivor(entry: EntryRef<'_>, verdict: Verdict) -> EntryRef<'_> {
    match verdict {
        Verdict::Delete => EntryRef { kind: EntryKind::Delete, value: &[], ..entry },
        _ => entry,
    }
}
