//! Sorts the events of a watch by their commits, in bounded memory.
//!
//! A watch that catches up delivers its events in the order of their keys, and its mark only after
//! all of them. When memory is full, the events go to a temporary file, sorted and cut into small
//! blocks. A block is read back when its first commit is the next one. So memory has the rest of
//! one block for each time that it was full, and that is written out again if it is too much.

use crate::encryption::Keys;
use crate::format::changes::{Change, ChangeFile, Span};
use crate::leases::{ORDINARY, is_saved};
use crate::progress::Observer;
use crate::spool::{Spool, Spooled};
use crate::{Error, Event};
use pinion_client::lease_record::{Since, has_form};
use pinion_client::{EventKind, Timestamp, WatchBatch};
use std::collections::BTreeMap;

/// Bytes of changes in memory at most, besides those of one batch or one commit timestamp.
const HELD_BYTES_MAX: usize = 8 << 20;
/// Bytes that a change takes in memory beyond its key and value.
const CHANGE_OVERHEAD_BYTES: usize = 160;
/// A block has so many bytes at most, unless its only change is larger.
const BLOCK_BYTES_MAX: usize = 64 << 10;

/// The `commit_ts`, the `start_ts` and the key of a change.
type ChangeKey = (Timestamp, Timestamp, Vec<u8>);

/// The changes that are in no file of the destination yet.
pub(super) struct Backlog<'a> {
    observer: Observer<'a>,
    /// All changes up to this timestamp have come.
    mark: Timestamp,
    /// The values, or `None` for deletions. A change that comes again replaces itself.
    held: BTreeMap<ChangeKey, Option<Vec<u8>>>,
    held_bytes: usize,
    /// It grows while no temporary file can be written.
    held_bytes_max: usize,
    spool: Spool,
    /// The blocks in the spool, by their commits.
    blocks: BTreeMap<Span, Vec<Spooled>>,
}

impl<'a> Backlog<'a> {
    pub(super) fn new(observer: Observer<'a>, keys: Keys) -> Self {
        Self {
            observer,
            mark: Timestamp::ZERO,
            held: BTreeMap::new(),
            held_bytes: 0,
            held_bytes_max: HELD_BYTES_MAX,
            spool: Spool::new(keys),
            blocks: BTreeMap::new(),
        }
    }

    /// Takes the next batch of the watch.
    pub(super) fn push(&mut self, batch: &WatchBatch, since: Since) {
        let mark = self.mark;
        for event in batch.events.iter().filter(|it| it.commit_ts > mark) {
            let value =
                if let EventKind::Put(value) = &event.kind { Some(&value[..]) } else { None };
            let commit_ts = event.commit_ts;
            let start_ts = match since.has_record(&event.key, commit_ts) {
                true if !is_saved(&event.key) => continue,
                false if has_form(&event.key) => ORDINARY,
                _ => event.start_ts,
            };
            self.hold(Change { commit_ts, start_ts, key: &event.key, value });
        }
        self.mark = mark.max(batch.mark);
    }

    /// Appends all changes of the next commit timestamp to `plain`, and returns that timestamp.
    /// `None` if the mark has not reached one. A caller asks until then, before the next batch.
    pub(super) async fn pop(&mut self, plain: &mut Vec<u8>) -> Result<Option<Timestamp>, Error> {
        if self.held_bytes > self.held_bytes_max
            && let Err(error) = self.spill().await
        {
            // A follower that ended here would lose the changes for certain.
            self.held_bytes_max = 2 * self.held_bytes.max(self.held_bytes_max);
            (self.observer)(Event::Notice(format!("a backlog waits in memory: {error}")));
        }
        let held = self.held.first_key_value().map(|(key, _)| key.0);
        let spooled = self.blocks.first_key_value().map(|(span, _)| span.after.next());
        let next = held.into_iter().chain(spooled).min();
        let Some(next) = next.filter(|next| *next <= self.mark) else { return Ok(None) };
        while let Some(entry) = self.blocks.first_entry().filter(|it| it.key().after < next) {
            let (span, blocks) = entry.remove_entry();
            for block in blocks {
                let file = block.read(|bytes| ChangeFile::decode(bytes, span)).await?;
                for change in file.changes().expect("the block was checked when it was read") {
                    self.hold(change);
                }
            }
        }
        if self.blocks.is_empty() {
            self.spool.close();
        }
        while self.held.first_key_value().is_some_and(|(key, _)| key.0 == next) {
            self.take_first(plain);
        }
        Ok(Some(next))
    }

    fn hold(&mut self, Change { commit_ts, start_ts, key, value }: Change<'_>) {
        let change_key = (commit_ts, start_ts, key.to_vec());
        if self.held.insert(change_key, value.map(<[u8]>::to_vec)).is_none() {
            self.held_bytes += bytes_of(key, value);
        }
    }

    /// Moves the earliest change from memory to the end of `plain`.
    fn take_first(&mut self, plain: &mut Vec<u8>) {
        if let Some(((commit_ts, start_ts, key), value)) = self.held.pop_first() {
            self.held_bytes = self.held_bytes.saturating_sub(bytes_of(&key, value.as_deref()));
            Change { commit_ts, start_ts, key: &key, value: value.as_deref() }.append_to(plain);
        }
    }

    /// Moves all changes from memory to the spool. After an error, the rest is still in memory.
    async fn spill(&mut self) -> Result<(), Error> {
        while let Some(first) = self.held.first_key_value().map(|(key, _)| key.0) {
            let (mut plain, mut through) = (Vec::new(), first);
            while let Some(((commit_ts, _, key), value)) = self.held.first_key_value()
                && (plain.is_empty()
                    || plain.len() + bytes_of(key, value.as_deref()) <= BLOCK_BYTES_MAX)
            {
                through = *commit_ts;
                self.take_first(&mut plain);
            }
            let span = Span { after: Timestamp(first.0 - 1), through, is_empty: false };
            let file = ChangeFile { cluster: 0, span, plain };
            match self.spool.write(file.encode().into()).await {
                Ok(block) => self.blocks.entry(span).or_default().push(block),
                Err(error) => {
                    for change in file.changes().expect("the changes were taken in their order") {
                        self.hold(change);
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

fn bytes_of(key: &[u8], value: Option<&[u8]>) -> usize {
    key.len() + value.map_or(0, <[u8]>::len) + CHANGE_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_client::{Commits, Event as WatchEvent};

    /// An event above the mark. Its value depends on its key and commit alone, since it may repeat.
    fn event(random: &mut fastrand::Rng, mark: u64) -> WatchEvent {
        let (commit_ts, key) = (mark.saturating_sub(2) + random.u64(1..40), random.u8(..6));
        let kind = match (commit_ts + u64::from(key)) % 16 {
            0..3 => EventKind::Delete,
            3 => EventKind::Put(vec![key; BLOCK_BYTES_MAX / 2].into()),
            _ => EventKind::Put(vec![key; 5].into()),
        };
        let mut event = WatchEvent::new(vec![key], kind);
        (event.commit_ts, event.start_ts) = (Timestamp(commit_ts), Timestamp((key % 2).into()));
        event
    }

    #[test]
    fn a_backlog_gives_the_commits_of_a_watch_in_bounded_memory() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        for seed in 0..20 {
            let (mut random, mut commits) = (fastrand::Rng::with_seed(seed), Commits::default());
            let (mut backlog, mut mark) = (Backlog::new(&drop, Keys::default()), 0);
            backlog.held_bytes_max = 2000;
            for _ in 0..40 {
                let events = (0..random.usize(..10)).map(|_| event(&mut random, mark)).collect();
                mark += if random.u8(..6) == 0 { random.u64(..50) } else { 0 };
                let batch = WatchBatch::new(events, Timestamp(mark), Vec::new());
                backlog.push(&batch, Since::NEVER);
                let (mut plain, mut expected) = (Vec::new(), Vec::new());
                while runtime.block_on(backlog.pop(&mut plain)).unwrap().is_some() {}
                for event in commits.push(batch).into_iter().flat_map(|commit| commit.events) {
                    let WatchEvent { commit_ts, start_ts, key, kind, .. } = &event;
                    let value = if let EventKind::Put(it) = kind { Some(&it[..]) } else { None };
                    let change = Change { commit_ts: *commit_ts, start_ts: *start_ts, key, value };
                    change.append_to(&mut expected);
                }
                assert!(plain == expected && backlog.held_bytes <= 2000, "seed {seed}");
            }
        }
    }
}
