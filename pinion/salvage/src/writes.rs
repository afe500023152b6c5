//! The commands in a region's entries, in sections whose sequences are consecutive.
//!
//! A section ends at a flush, where the tree's sequence is known, and at a hole, where it is not.

use crate::ranges::{Keys, hull, only};
use crate::regions::Region;
use pinion_engine::batch::{Operation, WriteBatch};
use pinion_engine::log::LogEntry;
use pinion_engine::salvage::{Doubt, LogRemains, SalvagedEntry, StreamRemains};
use pinion_shard::records::command::{self, Body, Command, Header};
use pinion_shard::records::merge::MergeEntry;
use pinion_shard::records::meta::Meta;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use pinion_types::{Epoch, LogIndex, RegionId, RegionStamp};
use std::collections::BTreeMap;

/// No entry has a higher index.
pub(crate) const LOG_END: LogIndex = LogIndex(u64::MAX);

/// The commands of one region that count, in their order.
#[derive(Default)]
pub(crate) struct Writes {
    pub(crate) sections: Vec<Section>,
    /// Whether the log has all entries, and the region's range holds for them.
    pub(crate) is_complete: bool,
    /// Whether any entry is a guess.
    pub(crate) has_guess: bool,
    /// The indexes of the entries that were read, in ascending order.
    pub(crate) indexes: Vec<LogIndex>,
}

/// The commands of consecutive entries, among which no flush is known.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent fact about one end")]
pub(crate) struct Section {
    pub(crate) steps: Vec<Step>,
    /// The sequence at the last known flush before the section, or 0.
    pub(crate) floor: u64,
    /// The sequence at the first known flush that has the section.
    pub(crate) ceiling: Option<u64>,
    /// Whether the section begins just after the former flush.
    pub(crate) begins_at_floor: bool,
    /// Whether it ends just at the latter.
    pub(crate) ends_at_ceiling: bool,
    /// Whether the entry before it is lost, or is a merge, which brings another region's writes.
    pub(crate) follows_hole: bool,
    /// Whether nothing shows that the region had a later entry.
    pub(crate) is_last: bool,
}

pub(crate) struct Step {
    pub(crate) command: Command,
    pub(crate) stamp: RegionStamp,
    pub(crate) index: LogIndex,
    pub(crate) doubt: Option<Doubt>,
}

/// Follows a region's epoch through its entries.
struct Epochs {
    /// The known epochs, each with an index after which it holds. The first one is last.
    waiting: Vec<(LogIndex, Epoch)>,
    present: Epoch,
}

impl Writes {
    /// Reads the entries after an index and through another one. `region` is `None` if it has left
    /// the store.
    pub(crate) fn read(
        logs: &LogRemains,
        id: RegionId,
        region: Option<&Region>,
        after: LogIndex,
        through: LogIndex,
    ) -> anyhow::Result<Self> {
        let Some(stream) = logs.streams.get(&id) else { return Ok(Self::default()) };
        let flushes = flushes(stream, region);
        let mut epochs = Epochs::new(stream, region);
        let own = region.and_then(|region| region.meta.as_ref()).map(|meta| &meta.region);
        let is_alone = own.is_some_and(|own| own.peers.len() == 1);
        let mut writes = Self { is_complete: true, ..Self::default() };
        let mut last = after;
        let mut follows_merge = false;
        for SalvagedEntry { entry, is_committed, is_guessed, .. } in
            logs.entries(id, after, through, region.and_then(|region| region.flushed))?
        {
            let Some(decoded) = decode(&entry) else { continue };
            let before = entry.index.previous();
            writes.is_complete &= before == last;
            writes.has_guess |= is_guessed;
            writes.indexes.push(entry.index);
            let follows_hole = before != last || follows_merge;
            follows_merge = matches!(decoded, Decoded::Change { is_merge: true, .. });
            last = entry.index;
            let begins_at_floor = flushes.contains_key(&before);
            if follows_hole || begins_at_floor || writes.sections.is_empty() {
                writes.sections.push(Section {
                    floor: flushes.range(..last).next_back().map_or(0, |(_, it)| *it),
                    ceiling: flushes.range(last..).next().map(|(_, it)| *it),
                    begins_at_floor,
                    follows_hole,
                    ..Section::default()
                });
            }
            let section = writes.sections.last_mut().expect("a section has begun");
            section.ends_at_ceiling = flushes.contains_key(&last);
            epochs.reach(last);
            match decoded {
                Decoded::Commands(header, commands) if epochs.admits(header) => {
                    let version = header.epoch.version;
                    writes.is_complete &= own.is_none_or(|own| own.epoch.version == version);
                    let doubt = (!is_committed && !is_alone).then_some(Doubt::Uncommitted);
                    let doubt = is_guessed.then_some(Doubt::Guessed).or(doubt);
                    let stamp = header.stamp;
                    let step = |command| Step { command, stamp, index: last, doubt };
                    section.steps.extend(commands.into_iter().map(step));
                }
                // If a later flush is known, so is the epoch that this entry has left.
                Decoded::Change { header, .. } if section.ceiling.is_none() => {
                    epochs.change(header);
                }
                Decoded::Commands(..) | Decoded::Change { .. } | Decoded::Other => {}
            }
        }
        let log = stream.ownership.as_ref().filter(|_| region.is_some());
        let has_end = log.is_some_and(|log| log.last_index <= last);
        writes.is_complete &= has_end;
        if let Some(section) = writes.sections.last_mut() {
            section.is_last = has_end && log.is_some_and(|log| !log.may_lack_end);
        }
        Ok(writes)
    }

    /// The sequences that the commands take at most.
    pub(crate) fn count(&self) -> u64 {
        self.steps().map(Step::count).sum()
    }

    /// How many of those sequences are taken only if a swap succeeds.
    pub(crate) fn swaps(&self) -> u64 {
        self.steps().filter(|step| matches!(step.command, Command::CompareAndSwap(_))).count()
            as u64
    }

    /// The least range of stored keys that has all keys that are put or deleted singly.
    pub(crate) fn span(&self) -> Option<Keys> {
        let span = |step: &Step| match &step.command {
            Command::CompareAndSwap(swap) => Some(only(&swap.key)),
            Command::Write(batch) => {
                let batch = WriteBatch::decode(batch).ok()?;
                hull((&batch).into_iter().filter_map(|operation| match operation {
                    Operation::Put { key, .. } | Operation::Delete { key, .. } => Some(only(key)),
                    Operation::DeleteRange { .. } => None,
                }))
            }
        };
        hull(self.steps().filter_map(span))
    }

    pub(crate) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.sections.iter().flat_map(|section| &section.steps)
    }
}

impl Step {
    /// The sequences that it takes. A swap takes none if it is refused.
    pub(crate) fn count(&self) -> u64 {
        match &self.command {
            Command::Write(batch) => WriteBatch::decode(batch).map_or(0, |it| it.len() as u64),
            Command::CompareAndSwap(_) => 1,
        }
    }
}

/// The tree's sequence after each entry at which it is known to have been flushed.
fn flushes(stream: &StreamRemains, region: Option<&Region>) -> BTreeMap<LogIndex, u64> {
    let flushed = region.and_then(|region| region.flushed);
    let last = flushed.filter(|_| region.is_some_and(|region| region.has_current_list));
    let mut all = stream.flushes.clone();
    all.retain(|flush| last.is_none_or(|last| flush.index < last.index));
    all.extend(flushed);
    all.cold_sort();
    all.into_iter().map(|flush| (flush.index, flush.sequence)).cold_collect()
}

impl Epochs {
    fn new(stream: &StreamRemains, region: Option<&Region>) -> Self {
        let metas = stream.metas.iter().filter_map(|meta| Meta::decode(meta.clone()).ok());
        let mut waiting: Vec<_> = metas.map(|meta| (meta.changed_at, meta.region.epoch)).collect();
        if let Some(Region { meta: Some(meta), flushed, has_current_list, .. }) = region {
            let flushed = flushed.filter(|_| *has_current_list).map(|flush| flush.index);
            let from = flushed.map_or(meta.changed_at, |flushed| flushed.min(meta.changed_at));
            waiting.push((from, meta.region.epoch));
        }
        waiting.cold_sort_by_key(|(index, _)| std::cmp::Reverse(*index));
        // No replica applies the commands of version 0.
        Self { waiting, present: Epoch { version: 1, ..Epoch::default() } }
    }

    /// Goes on to an entry.
    fn reach(&mut self, index: LogIndex) {
        while let Some((_, epoch)) = self.waiting.pop_if(|(after, _)| *after < index) {
            self.present.version = self.present.version.max(epoch.version);
            self.present.conf_ver = self.present.conf_ver.max(epoch.conf_ver);
        }
    }

    /// Whether the region still had the version for which the entry was proposed.
    fn admits(&mut self, header: Header) -> bool {
        self.present.version = self.present.version.max(header.epoch.version);
        header.epoch.version == self.present.version
    }

    /// A split or a step of a merge voids the later entries of its version.
    fn change(&mut self, header: Header) {
        if self.admits(header) && header.epoch.conf_ver >= self.present.conf_ver {
            self.present.version += 1;
        }
    }
}

/// The commands of an entry. It has none if it is malformed.
pub(crate) fn commands_of(entry: &LogEntry) -> Vec<Command> {
    match decode(entry) {
        Some(Decoded::Commands(_, commands)) => commands,
        _ => Vec::new(),
    }
}

enum Decoded {
    Commands(Header, Vec<Command>),
    /// A split, or a step of a merge.
    Change {
        header: Header,
        is_merge: bool,
    },
    /// It compacts the log, changes the region's members, or begins a term.
    Other,
}

/// `None` if the entry is malformed. It then counts as lost.
fn decode(entry: &LogEntry) -> Option<Decoded> {
    let payload = &entry.payload;
    if entry.kind != 0 || payload.is_empty() {
        return Some(Decoded::Other);
    }
    if let Some((header, step)) = MergeEntry::decode(payload).ok()? {
        return Some(Decoded::Change {
            header,
            is_merge: matches!(step, MergeEntry::Merge { .. }),
        });
    }
    let is_malformed =
        |it: &Command| matches!(it, Command::Write(batch) if WriteBatch::decode(batch).is_err());
    Some(match command::decode(payload).ok()? {
        (_, Body::Commands(commands)) if commands.iter().any(is_malformed) => return None,
        (header, Body::Commands(commands)) => Decoded::Commands(header, commands),
        (header, Body::Split(_)) => Decoded::Change { header, is_merge: false },
        (_, Body::Compact(..)) => Decoded::Other,
    })
}
