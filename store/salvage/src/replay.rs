//! The writes that are in a log and in no table.
//!
//! Each gets the sequence that its tree would give it. So a table that is newer than the end of a
//! shortened log still wins.

use crate::plan::Plan;
use crate::ranges::{in_family, only};
use crate::regions::{Region, Regions};
use crate::report::{Loss, Reason, Report};
use bytes::Bytes;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::log::{LogEntry, RecoveredStream};
use pinion_engine::salvage::{Doubt, Logged, Span};
use pinion_shard::records::command::{self, Body, Command, CompareAndSwap, Header};
use pinion_shard::records::merge::MergeEntry;
use pinion_shard::records::meta::Meta;
use pinion_shard::records::value;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, LogIndex};
use std::collections::BTreeMap;

/// The commands of one region that count, in their order.
#[derive(Default)]
pub(crate) struct Writes {
    /// The sequence of the last write before them.
    after_sequence: u64,
    steps: Vec<Step>,
    /// Whether the log has all entries, and the region's range holds for them.
    pub(crate) is_complete: bool,
    /// Whether the manifest is of a later entry than the log's last one.
    pub(crate) is_behind: bool,
}

struct Step {
    command: Command,
    stamp_ms: u64,
    doubt: Option<Doubt>,
}

/// The writes of one region so far.
struct Replay<'a> {
    plan: &'a Plan,
    region: &'a Region,
    sequence: u64,
    written: BTreeMap<Vec<u8>, Logged>,
    /// The deletions of ranges, and whether each is sure to count.
    deleted: Vec<(Span, bool)>,
    /// The keys whose last write is a swap that cannot be judged, and whether each has a value.
    unjudged: BTreeMap<Vec<u8>, bool>,
}

impl Writes {
    /// `flushed` is the position and the sequence after which the entries begin. Without it, they
    /// count as later than the `highest` sequence of the tables.
    pub(crate) fn new(
        entries: &BTreeMap<LogIndex, LogEntry>,
        stream: &RecoveredStream,
        meta: Option<&Meta>,
        flushed: Option<(LogIndex, u64)>,
        highest: u64,
    ) -> Self {
        let (through, after_sequence) = flushed.unwrap_or((stream.compacted.0, highest));
        let is_complete = (through.0..stream.last_index.0).count() <= entries.len();
        let is_behind = through > stream.last_index.max(stream.compacted.0);
        let mut writes = Self { after_sequence, steps: Vec::new(), is_complete, is_behind };
        // The other entries change the region's members, or begin a term.
        let entries = entries.values().filter(|entry| entry.kind == 0 && !entry.payload.is_empty());
        let mut decoded = Vec::new();
        for entry in entries {
            let read = decode(&entry.payload);
            writes.is_complete &= read.is_some();
            decoded.extend(read.map(|(header, body)| (entry.index, header, body)));
        }
        let latest = decoded.iter().map(|(_, header, _)| header.epoch).max_by_key(|it| it.version);
        let epoch = meta.map(|meta| meta.region.epoch).or(latest).unwrap_or_default();
        let is_alone = meta.is_some_and(|meta| meta.region.peers.len() == 1);
        let mut version = epoch.version;
        for (index, header, body) in decoded {
            if header.epoch.version < version {
                continue;
            }
            version = header.epoch.version;
            match body {
                Some(Body::Commands(commands)) => {
                    writes.is_complete &= version == epoch.version;
                    let is_committed = is_alone || index <= stream.hard_state.2;
                    let doubt = (!is_committed || flushed.is_none()).then_some(Doubt::Uncommitted);
                    let step = |command| Step { command, stamp_ms: header.stamp_ms, doubt };
                    writes.steps.extend(commands.into_iter().map(step));
                }
                Some(Body::Compact(..)) => {}
                // A split or a step of a merge voids the later entries of its version.
                _ => version += u64::from(header.epoch.conf_ver >= epoch.conf_ver),
            }
        }
        writes
    }

    /// No write of the log has a higher sequence.
    pub(crate) fn last_sequence(&self) -> u64 {
        let count = |step: &Step| match &step.command {
            Command::Write(batch) => WriteBatch::decode(batch).map_or(0, |it| it.len() as u64),
            Command::CompareAndSwap(_) => 1,
        };
        self.after_sequence + self.steps.iter().map(count).sum::<u64>()
    }
}

/// An entry's header, and its body unless it is a step of a merge.
fn decode(payload: &Bytes) -> Option<(Header, Option<Body>)> {
    match MergeEntry::decode(payload).ok()? {
        Some((header, _)) => Some((header, None)),
        None => command::decode(payload).ok().map(|(header, body)| (header, Some(body))),
    }
}

/// Adds the writes of all regions to the tables.
pub(crate) fn add_writes(
    regions: &Regions,
    plan: &mut Plan,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (mut logged, mut deleted) = (Vec::new(), Vec::new());
    for region in regions.all.values() {
        let (sequence, (written, unjudged)) = (region.writes.after_sequence, Default::default());
        let mut replay = Replay { plan, region, sequence, written, deleted: Vec::new(), unjudged };
        for step in &region.writes.steps {
            match &step.command {
                Command::Write(batch) => replay.write(batch, step.doubt)?,
                Command::CompareAndSwap(swap) => replay.swap(swap, step)?,
            }
        }
        logged.extend(replay.written.into_values());
        for (span, is_sure) in replay.deleted {
            match is_sure {
                true => deleted.push(span),
                false => report.range(Loss::Uncommitted, &span.range, None)?,
            }
        }
        for (key, has_value) in replay.unjudged {
            report.key(Reason::Swap, ColumnFamily::from_byte(key[0]), &key[2..], has_value)?;
        }
    }
    let sources = &mut plan.sources;
    // A log that is behind may have an earlier write of a key that another region has now.
    logged
        .cold_sort_by(|left, right| (&left.key, right.sequence).cmp(&(&right.key, left.sequence)));
    logged.dedup_by(|next, last| next.key == last.key);
    sources.logged = logged;
    sources.deleted.extend(deleted);
    sources.deleted.cold_sort_by(|left, right| left.range.start.cmp(&right.range.start));
    Ok(())
}

impl Replay<'_> {
    fn write(&mut self, batch: &Bytes, doubt: Option<Doubt>) -> anyhow::Result<()> {
        for operation in &WriteBatch::decode(batch)? {
            match operation {
                Operation::Put { family, key, value } => {
                    self.set(tree_key(family, key), Some(batch.slice_ref(value)), doubt);
                }
                Operation::Delete { family, key } => self.set(tree_key(family, key), None, doubt),
                Operation::DeleteRange { family, start, end } => {
                    self.sequence += 1;
                    let range = in_family(family.as_byte(), start, end);
                    let rank = Span::rank(self.sequence, None);
                    self.deleted.push((Span { range, rank }, doubt.is_none()));
                }
            }
        }
        Ok(())
    }

    fn swap(&mut self, swap: &CompareAndSwap, step: &Step) -> anyhow::Result<()> {
        let key = tree_key(swap.family, &swap.key);
        let (rank, present, doubt) = match self.written.get(&key) {
            Some(write) => (Span::rank(write.sequence, None), write.value.clone(), write.doubt),
            None => match self.plan.sources.read(only(&key)).next_key()? {
                // The store has judged the condition without that table.
                Some(it) if it.rank < Span::rank(0, None) => (0, None, None),
                Some(newest) => (newest.rank, newest.value, newest.doubt),
                None => (0, None, None),
            },
        };
        if rank > Span::rank(self.sequence, None) {
            // A later table has the outcome.
            self.sequence += 1;
            return Ok(());
        }
        let is_deleted =
            self.deleted.iter().any(|(it, _)| it.rank > rank && it.range.contains(&key));
        let present = present.as_deref().filter(|_| !is_deleted).and_then(|stored| {
            let opened = value::open(stored).filter(|it| !it.is_expired(step.stamp_ms))?;
            Some(&stored[opened.value_offset..])
        });
        // A refused swap is in the log too, and must not succeed against what damage has left. The
        // coordinator's swaps are seldom refused, and it writes in no other way.
        let is_known = match self.written.contains_key(&key) {
            true => self.region.writes.is_complete,
            false => self.region.is_complete && doubt.is_none() && !self.plan.lost.contains(&key),
        };
        let is_raw = Zone::Raw.caller_key(&swap.key).is_some();
        if is_raw && (!is_known || self.unjudged.contains_key(&key)) {
            self.sequence += 1;
            self.unjudged.insert(key, present.is_some());
        } else if present == swap.expected.as_deref() {
            self.set(key, swap.new.clone(), step.doubt.or(doubt));
        }
        Ok(())
    }

    fn set(&mut self, key: Vec<u8>, value: Option<Bytes>, doubt: Option<Doubt>) {
        self.sequence += 1;
        self.unjudged.remove(&key);
        self.written.insert(key.clone(), Logged { key, sequence: self.sequence, value, doubt });
    }
}

pub(crate) fn tree_key(family: ColumnFamily, stored: &[u8]) -> Vec<u8> {
    [&[family.as_byte()], stored].concat()
}
