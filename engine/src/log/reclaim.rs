//! Freeing segments, oldest first.
//!
//! A segment may go when nothing in it is needed. What is small and needed (hard states,
//! compactions, adoptions, edits, a few entries) is written again with the sequence that it has,
//! synced, and then the segment goes. Many entries that are needed pin it: their tree is to be
//! flushed and their stream compacted (`holders`, `small_holder`).

use super::format::{GROUP_HEADER, Record};
use super::group::GroupBytes;
use super::slots::{RecordLocation, Slot};
use super::{Durability, Log, LogState};
use crate::Error;
use bytes::Bytes;
use pinion_types::{LogIndex, RegionId};

/// Bytes of entries that are written again to free a segment; less where segments are small.
const REWRITE_BYTES_MAX: usize = 256 << 10;
/// Streams are small if together they take one part in so many of a segment. Too small: larger
/// trees are flushed early. Too large: a slow stream lets the log grow to its bound.
const SMALL_SHARE: u64 = 64;

/// A record to be written again.
enum Rewrite {
    HardState(RegionId),
    Compact(RegionId),
    Adopt(RegionId),
    /// See [`Stream::anchor`](super::stream::Stream::anchor).
    Anchor(RegionId),
    Edit(RegionId, u64),
    Structure(u64),
    Entry(RegionId, LogIndex, RecordLocation),
}

impl Log {
    /// Frees what can be freed, and archives what should leave its segment.
    pub(crate) fn reclaim(&self) {
        if !self.may_reclaim() {
            return;
        }
        self.0.is_reclaim_due.set(false);
        self.make_sums();
        self.give_up_unarchived();
        self.remove_unused_files();
        // The first round may only find that the last job is done.
        for _ in 0..2 {
            if self.may_archive() && self.0.archive.borrow().job.is_none() {
                let job = self.job_for_others().or_else(|| self.job_instead_of_flushes());
                self.0.archive.borrow_mut().job = job;
            }
            self.free_segments();
            if self.0.reclaiming.get() || self.0.archive.borrow().job.is_none() {
                return;
            }
            self.continue_job();
        }
    }

    pub(super) fn may_reclaim(&self) -> bool {
        !self.0.is_paused.get() && self.0.failure.borrow().is_none()
    }

    /// Lets the log free and archive nothing, or lets it go on.
    pub(crate) fn pause_reclaiming(&self, is_paused: bool) {
        self.0.is_paused.set(is_paused);
        self.reclaim();
    }

    fn free_segments(&self) {
        loop {
            self.0.small_holder.set(None);
            if self.0.reclaiming.get() {
                return;
            }
            let Some(end) = self.end_of_oldest() else { return };
            let Some(rewrites) = self.needed_before(end) else {
                return self.0.small_holder.set(self.largest_if_all_are_small(end));
            };
            if !rewrites.is_empty() {
                self.0.reclaiming.set(true);
                let log = self.clone();
                pinion_runtime::spawn(async move {
                    let rewritten = log.rewrite(rewrites).await;
                    log.0.reclaiming.set(false);
                    match rewritten {
                        Ok(()) => log.reclaim(),
                        Err(error) if error.may_pass() => log.0.is_reclaim_due.set(true),
                        Err(error) => log.fail(&error),
                    }
                });
                return;
            }
            let superseded_through = self.0.writer.borrow().last_group();
            self.0.segments.borrow_mut().free_oldest(superseded_through);
        }
    }

    /// A small stream that keeps the oldest segment in use, if no large one does. It has too many
    /// entries to be written again, and would keep every later segment too until it is flushed and
    /// compacted.
    pub(crate) fn small_holder(&self) -> Option<RegionId> {
        self.0.small_holder.get()
    }

    /// The largest of the streams that have entries below group `end`, if they are small together.
    /// `None` also if one is damaged: neither a flush nor a compaction would help.
    fn largest_if_all_are_small(&self, end: u64) -> Option<RegionId> {
        let state = self.0.state.borrow();
        let mut left = self.0.config.segment_bytes / SMALL_SHARE;
        let mut largest = None;
        for (id, stream) in &state.streams {
            if stream.oldest_entry_group().is_some_and(|group| group < end) {
                let before = left;
                for (_, slot) in stream.slots.iter() {
                    let bytes = u64::from(slot.location.len) + super::RECORD_OVERHEAD_BYTES as u64;
                    left = left.checked_sub(bytes).filter(|_| slot.is_whole)?;
                }
                largest = largest.max(Some((before - left, *id)));
            }
        }
        largest.map(|(_, id)| id)
    }

    /// The first group behind the oldest segment, if there is one behind, and all of the oldest is
    /// durable.
    fn end_of_oldest(&self) -> Option<u64> {
        let segments = self.0.segments.borrow();
        let end = segments.live.get(1)?.first_group;
        // The next segment's header must be durable before the older one may go: so must a group in
        // it.
        (self.0.writer.borrow().durable_through >= end).then_some(end)
    }

    /// What must be written again before every group below `end` can go; `None` when that is too
    /// much, damaged, or about to be archived.
    fn needed_before(&self, end: u64) -> Option<Vec<Rewrite>> {
        let state = self.0.state.borrow();
        let mut rewrites = Vec::new();
        let mut entry_bytes = 0;
        let archive = self.0.archive.borrow();
        let job = archive.job.as_ref().filter(|job| job.end >= end);
        let is_lost = self.0.segments.borrow().has_lost();
        for (id, stream) in &state.streams {
            // No flush can take unapplied entries out of a lost segment, however large they are.
            let applied = state.applied.get(id).filter(|_| is_lost);
            let is_old = |group: u64| group > 0 && group < end;
            if is_old(stream.generation.group) {
                rewrites.push(Rewrite::Adopt(*id));
            }
            if is_old(stream.hard_state.group) {
                rewrites.push(Rewrite::HardState(*id));
            }
            if is_old(stream.compacted.group) {
                rewrites.push(Rewrite::Compact(*id));
            }
            if stream.anchor().is_some() && stream.anchor_group < end {
                rewrites.push(Rewrite::Anchor(*id));
            }
            let old_edits = stream.edits.iter().filter(|(_, group, _)| is_old(*group));
            rewrites.extend(old_edits.map(|(sequence, ..)| Rewrite::Edit(*id, *sequence)));
            let newer = stream.slots.end_below(end);
            let slots = stream.slots.iter().take_while(|(index, _)| *index < newer);
            for (index, slot) in slots.filter(|(_, slot)| is_old(slot.location.group)) {
                if !slot.is_whole || job.is_some_and(|job| job.streams.contains(id)) {
                    return None;
                }
                if applied.is_none_or(|applied| index <= *applied) {
                    entry_bytes += slot.location.len as usize + super::RECORD_OVERHEAD_BYTES;
                }
                if entry_bytes > REWRITE_BYTES_MAX.min(self.append_bytes_max() / 4) {
                    return None;
                }
                rewrites.push(Rewrite::Entry(*id, index, slot.location));
            }
        }
        let old = state.structures.iter().filter(|(_, group, _)| *group < end);
        rewrites.extend(old.map(|(sequence, ..)| Rewrite::Structure(*sequence)));
        Some(rewrites)
    }

    /// Leaves a damaged entry where it is. Its segment stays until the owner has flushed the
    /// stream's tree and compacted the entry away.
    pub(super) fn note_damaged(&self, stream: RegionId, index: LogIndex, error: &Error) {
        log::error!("region {stream}: entry {index} of the log is damaged: {error}");
        let mut state = self.0.state.borrow_mut();
        state.damage.note_unreadable(stream, index);
        if let Some(stream) = state.streams.get_mut(&stream) {
            stream.slots.update(index, |slot| slot.is_whole = false);
            stream.give_up(index);
            stream.trim();
        }
    }

    async fn rewrite(&self, rewrites: Vec<Rewrite>) -> Result<(), Error> {
        let mut payloads = Vec::with_capacity(rewrites.len());
        for rewrite in &rewrites {
            payloads.push(match rewrite {
                Rewrite::Entry(stream, index, _) => {
                    // Released meanwhile: not needed any more.
                    let found = self.entries(*stream, *index, index.next(), usize::MAX).await;
                    match found {
                        Ok(entries) => entries.into_iter().next().map(|entry| entry.payload),
                        Err(Error::NoSuchEntry { .. }) => None,
                        Err(error) if error.damage().is_some() => {
                            self.note_damaged(*stream, *index, &error);
                            return Ok(());
                        }
                        Err(error) => return Err(error),
                    }
                }
                _ => None,
            });
        }
        // It may have failed meanwhile: what it takes then nobody would write, and who syncs would
        // wait for it for ever.
        self.check_failure()?;
        if !self.0.segments.borrow().has_any_space() {
            self.prepare_spare();
            return Err(self.no_space());
        }
        let ticket = {
            let mut writer = self.0.writer.borrow_mut();
            let group = writer.pending_group(self.append_bytes_max() / 4, self.group_bytes_max());
            let mut state = self.0.state.borrow_mut();
            let mut records = 0;
            for (rewrite, payload) in rewrites.iter().zip(&payloads) {
                records += match rewrite {
                    Rewrite::Anchor(id) => state.write_anchor(*id, group, writer.body()),
                    _ => state.write_again(rewrite, payload.as_ref(), group, writer.body()).into(),
                };
            }
            if records == 0 {
                // All of it was superseded or released meanwhile. Nobody would write a group
                // without records, however long one waits for it.
                return Ok(());
            }
            self.0.records_rewritten.update(|count| count + records as u64);
            super::Ticket::waiting(writer.appended(records, Durability::Sync))
        };
        self.write_pending();
        ticket.await
    }
}

impl LogState {
    /// Encodes a stream's anchor as a compact record, which the present one then supersedes again.
    /// Returns the number of records.
    fn write_anchor(&mut self, stream: RegionId, group: u64, body: &mut GroupBytes) -> usize {
        let Some(there) = self.streams.get_mut(&stream) else { return 0 };
        let Some(anchor) = there.anchor() else { return 0 };
        there.anchor_group = group;
        let positions = [anchor, there.compacted.value].into_iter();
        let records = positions.map(|(index, term)| Record::Compact { stream, index, term });
        records.map(|record| self.append(&record, group, body)).sum()
    }

    /// Encodes a record again with the sequence that it has, unless it was superseded or released
    /// meanwhile.
    fn write_again(
        &mut self,
        rewrite: &Rewrite,
        payload: Option<&Bytes>,
        group: u64,
        body: &mut GroupBytes,
    ) -> bool {
        if let Rewrite::Structure(sequence) = rewrite {
            let found = self.structures.iter_mut().find(|(there, ..)| there == sequence);
            let Some((sequence, location, payload)) = found else { return false };
            body.push(&Record::Structure { payload }, *sequence);
            *location = group;
            return true;
        }
        let id = match rewrite {
            Rewrite::HardState(id)
            | Rewrite::Compact(id)
            | Rewrite::Adopt(id)
            | Rewrite::Edit(id, _)
            | Rewrite::Entry(id, ..) => *id,
            Rewrite::Structure(_) | Rewrite::Anchor(_) => return false,
        };
        let Some(stream) = self.streams.get_mut(&id) else { return false };
        match rewrite {
            Rewrite::HardState(_) => {
                let latest = &mut stream.hard_state;
                let (term, vote, commit) = latest.value;
                body.push(&Record::HardState { stream: id, term, vote, commit }, latest.sequence);
                latest.group = group;
            }
            Rewrite::Compact(_) => {
                let latest = &mut stream.compacted;
                let (index, term) = latest.value;
                body.push(&Record::Compact { stream: id, index, term }, latest.sequence);
                latest.group = group;
            }
            Rewrite::Adopt(_) => {
                let latest = &mut stream.generation;
                body.push(&Record::Adopt { stream: id, generation: latest.value }, latest.sequence);
                latest.group = group;
            }
            Rewrite::Edit(_, sequence) => {
                let found = stream.edits.iter_mut().find(|(there, ..)| there == sequence);
                let Some((sequence, location, payload)) = found else { return false };
                body.push(&Record::Edit { stream: id, payload }, *sequence);
                *location = group;
            }
            Rewrite::Entry(_, index, location) => {
                let found = stream.slots.get(*index).filter(|slot| slot.location == *location);
                let (Some(slot), Some(payload)) = (found, payload) else { return false };
                let Slot { term, kind, sequence, .. } = slot;
                body.push(
                    &Record::Entry { stream: id, index: *index, term, kind, payload },
                    sequence,
                );
                let offset =
                    u32::try_from(body.len() - GROUP_HEADER - payload.len()).expect("a group fits");
                let location = RecordLocation { group, offset, len: location.len };
                stream.slots.update(*index, |slot| slot.location = location);
                // The disk does not have it at that location yet.
                if stream.payloads.get(*index).is_none() {
                    self.cache.note(id, *index, payload.len());
                }
                stream.payloads.insert(*index, payload.clone());
            }
            Rewrite::Structure(_) | Rewrite::Anchor(_) => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogConfig;
    use pinion_runtime::executor;
    use std::pin::pin;
    use std::time::Duration;

    #[test]
    fn what_was_superseded_meanwhile_is_not_waited_for() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().to_owned();
        executor::block_on(async move {
            let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() };
            let (log, _) = Log::open(&directory, config).await.unwrap();
            let elsewhere = RecordLocation { group: 1, offset: 0, len: 1 };
            let rewritten =
                pin!(log.rewrite(vec![Rewrite::Entry(RegionId(1), LogIndex(1), elsewhere)]));
            let late = pin!(pinion_runtime::sleep(Duration::from_secs(5)));
            match futures_util::future::select(rewritten, late).await {
                futures_util::future::Either::Left((done, _)) => done.unwrap(),
                futures_util::future::Either::Right(_) => {
                    panic!("it waits for a group that nobody writes")
                }
            }
        })
        .unwrap();
    }
}
