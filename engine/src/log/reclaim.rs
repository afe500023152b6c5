//! Freeing segments, oldest first.
//!
//! A segment may go when nothing in it is needed. What is small and needed (hard states,
//! compactions, adoptions, edits, a few entries) is written again with the sequence that it has,
//! synced, and then the segment goes. Many entries that are needed pin it: their tree is to be
//! flushed and their stream compacted (`oldest_unreleased`, `small_holder`).

use super::format::{GROUP_HEADER, Record};
use super::stream::{Place, Slot};
use super::{Durability, Log, State};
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
    Edit(RegionId, u64),
    Structure(u64),
    Entry(RegionId, LogIndex, Place),
}

impl Log {
    /// Frees what can be freed.
    pub(crate) fn reclaim(&self) {
        loop {
            self.0.small_holder.set(None);
            if self.0.reclaiming.get() || self.failure().is_some() {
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
                        Err(error) if error.may_pass() => {}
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

    /// The streams with entries in the oldest segment that has any, each after its oldest group.
    pub(crate) fn oldest_holders(&self) -> Vec<(u64, RegionId)> {
        let (state, segments) = (self.0.state.borrow(), self.0.segments.borrow());
        let streams = state.streams.iter();
        let mut holders: Vec<_> =
            streams.filter_map(|(id, stream)| Some((stream.oldest_entry_group()?, *id))).collect();
        let oldest = holders.iter().min().map_or(0, |(group, _)| *group);
        if let Some(next) = segments.live.iter().find(|segment| segment.first_group > oldest) {
            holders.retain(|(group, _)| *group < next.first_group);
        }
        holders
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
                for (_, slot) in stream.entries() {
                    let bytes = u64::from(slot.place.len) + super::RECORD_OVERHEAD_BYTES as u64;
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
    /// much, or damaged.
    fn needed_before(&self, end: u64) -> Option<Vec<Rewrite>> {
        let state = self.0.state.borrow();
        let mut rewrites = Vec::new();
        let mut entry_bytes = 0;
        for (id, stream) in &state.streams {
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
            let old_edits = stream.edits.iter().filter(|(_, group, _)| is_old(*group));
            rewrites.extend(old_edits.map(|(sequence, ..)| Rewrite::Edit(*id, *sequence)));
            for (index, slot) in stream.entries().filter(|(_, slot)| is_old(slot.place.group)) {
                if !slot.is_whole {
                    return None;
                }
                entry_bytes += slot.place.len as usize + super::RECORD_OVERHEAD_BYTES;
                if entry_bytes > REWRITE_BYTES_MAX.min(self.append_bytes_max() / 4) {
                    return None;
                }
                rewrites.push(Rewrite::Entry(*id, index, slot.place));
            }
        }
        let old = state.structures.iter().filter(|(_, group, _)| *group < end);
        rewrites.extend(old.map(|(sequence, ..)| Rewrite::Structure(*sequence)));
        Some(rewrites)
    }

    /// Leaves a damaged entry where it is. Its segment stays until the log reaches its bound, which
    /// flushes the stream's tree and compacts the entry away.
    fn note_damaged(&self, stream: RegionId, index: LogIndex, error: &Error) {
        log::error!("region {stream}: entry {index} of the log is damaged: {error}");
        let mut state = self.0.state.borrow_mut();
        if let Some(slot) = state.streams.get_mut(&stream).and_then(|there| there.slot_mut(index)) {
            slot.is_whole = false;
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
        if !self.0.segments.borrow().has_any_room() {
            self.prepare_spare();
            return Err(self.no_room());
        }
        let ticket = {
            let mut writer = self.0.writer.borrow_mut();
            let group = writer.pending_group(self.append_bytes_max() / 4, self.group_bytes_max());
            let mut state = self.0.state.borrow_mut();
            let mut records = 0;
            for (rewrite, payload) in rewrites.iter().zip(&payloads) {
                records +=
                    usize::from(state.write_again(rewrite, payload.as_ref(), group, writer.body()));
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

impl State {
    /// Encodes a record again with the sequence that it has, unless it was superseded or released
    /// meanwhile.
    fn write_again(
        &mut self,
        rewrite: &Rewrite,
        payload: Option<&Bytes>,
        group: u64,
        body: &mut Vec<u8>,
    ) -> bool {
        if let Rewrite::Structure(sequence) = rewrite {
            let found = self.structures.iter_mut().find(|(there, ..)| there == sequence);
            let Some((sequence, place, payload)) = found else { return false };
            Record::Structure { payload }.encode(*sequence, body);
            *place = group;
            return true;
        }
        let id = match rewrite {
            Rewrite::HardState(id)
            | Rewrite::Compact(id)
            | Rewrite::Adopt(id)
            | Rewrite::Edit(id, _)
            | Rewrite::Entry(id, ..) => *id,
            Rewrite::Structure(_) => return false,
        };
        let Some(stream) = self.streams.get_mut(&id) else { return false };
        match rewrite {
            Rewrite::HardState(_) => {
                let latest = &mut stream.hard_state;
                let (term, vote, commit) = latest.value;
                Record::HardState { stream: id, term, vote, commit }.encode(latest.sequence, body);
                latest.group = group;
            }
            Rewrite::Compact(_) => {
                let latest = &mut stream.compacted;
                let (index, term) = latest.value;
                Record::Compact { stream: id, index, term }.encode(latest.sequence, body);
                latest.group = group;
            }
            Rewrite::Adopt(_) => {
                let latest = &mut stream.generation;
                Record::Adopt { stream: id, generation: latest.value }
                    .encode(latest.sequence, body);
                latest.group = group;
            }
            Rewrite::Edit(_, sequence) => {
                let found = stream.edits.iter_mut().find(|(there, ..)| there == sequence);
                let Some((sequence, place, payload)) = found else { return false };
                Record::Edit { stream: id, payload }.encode(*sequence, body);
                *place = group;
            }
            Rewrite::Entry(_, index, place) => {
                stream.places_change();
                let found = stream.slot_mut(*index).filter(|slot| slot.place == *place);
                let (Some(slot), Some(payload)) = (found, payload) else { return false };
                let Slot { term, kind, sequence, .. } = *slot;
                Record::Entry { stream: id, index: *index, term, kind, payload }
                    .encode(sequence, body);
                let offset =
                    u32::try_from(body.len() - GROUP_HEADER - payload.len()).expect("a group fits");
                slot.place = Place { group, offset, len: place.len };
                // The disk does not have it at that place yet.
                if slot.cached.is_none() {
                    slot.cached = Some(payload.clone());
                    self.cache.note(id, *index, sequence, payload.len());
                }
            }
            Rewrite::Structure(_) => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::LogConfig;
    use pinion_runtime::machine;
    use std::pin::pin;
    use std::time::Duration;

    #[test]
    fn what_was_superseded_meanwhile_is_not_waited_for() {
        let home = tempfile::tempdir().unwrap();
        let directory = home.path().to_owned();
        machine::block_on(async move {
            let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::default() };
            let (log, _) = Log::open(&directory, config).await.unwrap();
            let elsewhere = Place { group: 1, offset: 0, len: 1 };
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
