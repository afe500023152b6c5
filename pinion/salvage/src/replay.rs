//! Adds the writes of the logs to those of the tables.
//!
//! Each write gets the sequence that its tree would give it. So a table that is newer than the end
//! of a shortened log still wins. Writes that were flushed count only where tables may be lost.
//!
//! Elsewhere, flushed writes could bring back deleted keys. A compare-and-swap counts only if the
//! value that it met is known, because a refused one is in the log too. The coordinator's swaps
//! count in any case, so that the last record of users is kept.

mod placement;

use crate::plan::Plan;
use crate::ranges::{KeySet, Keys, in_family, only};
use crate::regions::{Region, Regions};
use crate::report::{Loss, Reason, Report};
use crate::writes::{LOG_END, Section, Step, Writes};
use bytes::Bytes;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::salvage::{Doubt, Logged, Span};
use pinion_engine::table::SEQUENCE_MAX;
use pinion_shard::records::command::{Command, CompareAndSwap};
use pinion_shard::records::value;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LogIndex, RegionId};
use std::collections::BTreeMap;

/// The writes of one region so far.
struct Replay<'a> {
    plan: &'a Plan,
    /// `None` if it has left the store.
    region: Option<&'a Region>,
    /// The lowest sequence that the last write can have, and by how much it may be higher. A swap
    /// takes a sequence only if it succeeds, and that may be unknown.
    sequence: u64,
    slack: u64,
    /// The present section's writes have no higher sequence.
    ceiling: u64,
    /// The keys for which the present section counts; `None` for all.
    filter: Option<&'a KeySet>,
    /// The holes so far. After a hole, no earlier value is known to be a key's present one.
    holes: u64,
    written: BTreeMap<Vec<u8>, Written>,
    deleted: Vec<Deleted>,
    /// The deletions of ranges that may not count.
    uncommitted: Vec<Keys>,
    /// The keys whose last write is a swap that cannot be judged, and whether each has a value.
    unjudged: BTreeMap<Vec<u8>, bool>,
}

struct Written {
    write: Logged,
    /// The holes before it. `None` for a swap that is only assumed to have succeeded.
    holes: Option<u64>,
}

struct Deleted {
    span: Span,
    holes: u64,
}

/// The value that a swap has met.
#[derive(Default)]
struct Met {
    rank: u64,
    value: Option<Bytes>,
    doubt: Option<Doubt>,
    is_known: bool,
}

/// The highest sequence that each complete region can have after its log's writes.
pub(crate) fn last_sequences(
    regions: &Regions,
    plan: &Plan,
) -> anyhow::Result<BTreeMap<RegionId, u64>> {
    let mut ends = BTreeMap::new();
    for (id, region) in regions.all.iter().filter(|(_, region)| region.is_complete) {
        let mut replay = Replay::new(plan, Some(region));
        replay.run(&region.writes)?;
        ends.insert(*id, replay.sequence + replay.slack);
    }
    Ok(ends)
}

/// Adds the writes of all regions to the tables.
pub(crate) fn add_writes(
    regions: &Regions,
    plan: &mut Plan,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut logged = Vec::new();
    let mut deleted = Vec::new();
    for id in regions.logs.streams.keys() {
        let region = regions.all.get(id);
        let mut replay = Replay::new(plan, region);
        let through = |last| Writes::read(&regions.logs, *id, region, LogIndex(0), last);
        if let Some(region) = region
            && let Some(last) = region.last_entry_with(&plan.lacking)
        {
            if last > LogIndex(0) {
                replay.run(&through(last)?)?;
            }
            replay.run(&region.writes)?;
        } else if !plan.lacking.ranges().is_empty() {
            replay.run(&through(LOG_END)?)?;
        }
        logged.extend(replay.written.into_values().map(|written| written.write));
        deleted.extend(replay.deleted.into_iter().map(|deleted| deleted.span));
        for range in replay.uncommitted {
            report.range(Loss::Uncommitted, &range, None)?;
        }
        for (key, has_value) in replay.unjudged {
            report.key(Reason::Swap, ColumnFamily::from_byte(key[0]), &key[2..], has_value)?;
        }
    }
    let sources = &mut plan.sources;
    // One region's log may have an earlier write of a key that another region has now.
    logged
        .cold_sort_by(|left, right| (&left.key, right.sequence).cmp(&(&right.key, left.sequence)));
    logged.dedup_by(|next, last| next.key == last.key);
    sources.logged = logged;
    sources.deleted.extend(deleted);
    sources.deleted.cold_sort_by(|left, right| left.range.start.cmp(&right.range.start));
    Ok(())
}

impl<'a> Replay<'a> {
    fn new(plan: &'a Plan, region: Option<&'a Region>) -> Self {
        Self {
            plan,
            region,
            sequence: 0,
            slack: 0,
            ceiling: SEQUENCE_MAX,
            filter: None,
            holes: 0,
            written: BTreeMap::new(),
            deleted: Vec::new(),
            uncommitted: Vec::new(),
            unjudged: BTreeMap::new(),
        }
    }

    fn run(&mut self, writes: &Writes) -> anyhow::Result<()> {
        for section in &writes.sections {
            let is_guess = self.begin(section)?;
            for step in &section.steps {
                let doubt = step.doubt.or(is_guess.then_some(Doubt::Uncommitted));
                match &step.command {
                    Command::Write(batch) => self.write(batch, doubt)?,
                    Command::CompareAndSwap(swap) => self.swap(swap, step, doubt)?,
                }
            }
        }
        Ok(())
    }

    /// Returns whether the section's sequences are a guess.
    fn begin(&mut self, section: &Section) -> anyhow::Result<bool> {
        let highest = self.region.map_or(0, |region| region.highest_sequence);
        let placement = placement::place(section, self.plan, self.sequence, highest)?;
        let is_unflushed = section.ceiling.is_none() && self.region.is_some_and(Region::has_log);
        self.sequence = placement.after;
        self.slack = placement.slack;
        self.ceiling = section.ceiling.unwrap_or(SEQUENCE_MAX);
        self.filter = (!is_unflushed).then_some(&self.plan.lacking);
        self.holes += u64::from(section.follows_hole);
        Ok(placement.is_guess)
    }

    fn write(&mut self, batch: &Bytes, doubt: Option<Doubt>) -> anyhow::Result<()> {
        for operation in &WriteBatch::decode(batch)? {
            match operation {
                Operation::Put { family, key, value } => {
                    let key = tree_key(family, key);
                    if self.slack > 0 {
                        self.align(&key, value)?;
                    }
                    self.set(key, Some(batch.slice_ref(value)), doubt, true);
                }
                Operation::Delete { family, key } => {
                    self.set(tree_key(family, key), None, doubt, true);
                }
                Operation::DeleteRange { family, start, end } => {
                    self.delete_range(&in_family(family.as_byte(), start, end), doubt);
                }
            }
        }
        Ok(())
    }

    fn delete_range(&mut self, range: &Keys, doubt: Option<Doubt>) {
        self.advance();
        let parts = self.filter.map_or_else(|| vec![range.clone()], |keys| keys.within(range));
        for range in parts.into_iter().filter(|range| !range.is_empty()) {
            if doubt.is_some() {
                self.uncommitted.push(range);
                continue;
            }
            self.written.extract_if(range.clone(), |_, _| true).for_each(drop);
            self.unjudged.retain(|key, _| !range.contains(key));
            let span = Span { range, rank: Span::rank(self.sequence, None) };
            self.deleted.push(Deleted { span, holes: self.holes });
        }
    }

    fn swap(
        &mut self,
        swap: &CompareAndSwap,
        step: &Step,
        doubt: Option<Doubt>,
    ) -> anyhow::Result<()> {
        let key = tree_key(swap.family, &swap.key);
        if let Some(new) = &swap.new
            && self.align(&key, new)?
        {
            self.set(key, swap.new.clone(), None, true);
            return Ok(());
        }
        let Some(met) = self.met(&key)? else {
            self.slack += 1;
            return Ok(());
        };
        let present = met.value.as_deref().and_then(|stored| {
            let opened = value::open(stored).filter(|it| !it.is_expired(step.stamp))?;
            Some(&stored[opened.value_offset..])
        });
        let is_expected = present == swap.expected.as_deref();
        let is_raw = Zone::Raw.caller_key(&swap.key).is_some();
        if is_raw && (!met.is_known || self.unjudged.contains_key(&key)) {
            // A refused swap is in the log too, and must not succeed against what damage has left.
            self.slack += 1;
            self.unjudged.insert(key, present.is_some());
        } else if is_expected {
            self.set(key, swap.new.clone(), doubt.or(met.doubt), true);
        } else if !met.is_known {
            // The coordinator's swaps are seldom refused, and it writes in no other way.
            self.set(key, swap.new.clone(), Some(Doubt::Uncommitted), false);
        }
        Ok(())
    }

    /// If a table has the next write, takes its exact sequence from there. Later writes of the key
    /// would otherwise rank beneath that version. Returns whether a table has it.
    fn align(&mut self, key: &[u8], value: &[u8]) -> anyhow::Result<bool> {
        let highest = self.region.map_or(0, |region| region.highest_sequence);
        let may_be_flushed = self.filter.is_some() || self.sequence < highest;
        if may_be_flushed
            && self.counts(key)
            && let Some(newest) = self.plan.sources.read(only(key)).next_key()?
            && newest.value.as_deref() == Some(value)
            && let Some(more) = newest.rank.checked_sub(Span::rank(self.sequence + 1, None))
            && more <= self.slack
        {
            self.sequence += more;
            self.slack = 0;
            return Ok(true);
        }
        Ok(false)
    }

    /// What a swap of this key meets. `None` if the tables have its outcome.
    fn met(&self, key: &[u8]) -> anyhow::Result<Option<Met>> {
        if !self.counts(key) {
            return Ok(None);
        }
        let mut met = Met::default();
        if let Some(Written { write, holes }) = self.written.get(key) {
            met = Met {
                rank: Span::rank(write.sequence, None),
                value: write.value.clone(),
                doubt: write.doubt,
                is_known: *holes == Some(self.holes),
            };
            if met.is_known {
                return Ok(Some(met));
            }
        }
        // The store has judged the condition without the tables that are set aside.
        let newest = self.plan.sources.read(only(key)).next_key()?;
        if let Some(it) = newest.filter(|it| it.rank >= met.rank.max(Span::rank(0, None))) {
            if it.rank > Span::rank(self.sequence, None) {
                return Ok(None);
            }
            met = Met { rank: it.rank, value: it.value, doubt: it.doubt, is_known: false };
        }
        met.is_known = self.filter.is_none()
            && self.region.is_some_and(|region| region.is_complete)
            && met.doubt.is_none()
            && !self.plan.lost.contains(key);
        let has_key =
            |it: &&Deleted| it.span.range.start[..] <= *key && *key < it.span.range.end[..];
        if let Some(deleted) =
            self.deleted.iter().rfind(has_key).filter(|it| it.span.rank > met.rank)
        {
            met.value = None;
            met.is_known |= deleted.holes == self.holes && !self.written.contains_key(key);
        }
        Ok(Some(met))
    }

    fn set(&mut self, key: Vec<u8>, value: Option<Bytes>, doubt: Option<Doubt>, is_known: bool) {
        self.advance();
        if self.counts(&key) {
            self.unjudged.remove(&key);
            // A compaction may have dropped a flushed write together with its later deletion. If a
            // table has the write, that copy counts, and has no doubt.
            let may_be_deleted = self.filter.is_some()
                && (self.plan.lost.contains(&key) || self.plan.unsure.contains(&key));
            let doubt = doubt.or(may_be_deleted.then_some(Doubt::Beneath));
            let write = Logged { key: key.clone(), sequence: self.sequence, value, doubt };
            self.written.insert(key, Written { write, holes: is_known.then_some(self.holes) });
        }
    }

    fn counts(&self, key: &[u8]) -> bool {
        self.filter.is_none_or(|keys| keys.contains(key))
    }

    fn advance(&mut self) {
        self.sequence = (self.sequence + 1).min(self.ceiling);
    }
}

pub(crate) fn tree_key(family: ColumnFamily, stored: &[u8]) -> Vec<u8> {
    [&[family.as_byte()], stored].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_engine::salvage::Sources;
    use pinion_types::RegionStamp;

    #[test]
    fn a_flushed_put_that_is_newer_than_the_lost_block_is_in_doubt() {
        let key = tree_key(ColumnFamily::Default, b"rkey");
        let lost: KeySet = [only(&key)].into_iter().collect();
        let mut sources = Sources::default();
        sources.lost.push(Span { range: only(&key), rank: Span::rank(5, None) });
        let mut plan = Plan { sources, lacking: lost.clone(), lost, unsure: KeySet::default() };
        let mut batch = WriteBatch::new();
        batch.put(ColumnFamily::Default, b"rkey", b"deleted later");
        let command = Command::Write(batch.into_bytes().into());
        let section = Section {
            steps: vec![Step {
                command,
                stamp: RegionStamp::default(),
                index: LogIndex(1),
                doubt: None,
            }],
            floor: 10,
            ceiling: Some(20),
            begins_at_floor: true,
            ..Section::default()
        };
        let mut replay = Replay::new(&plan, None);
        replay.run(&Writes { sections: vec![section], ..Writes::default() }).unwrap();
        plan.sources.logged = replay.written.into_values().map(|it| it.write).collect();
        let newest = plan.sources.read(only(&key)).next_key().unwrap().unwrap();
        assert_eq!(newest.value.unwrap(), "deleted later");
        assert_eq!(newest.doubt, Some(Doubt::Beneath));
    }
}
