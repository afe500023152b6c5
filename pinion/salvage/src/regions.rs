//! Describes each region from the logs and manifests, and decides whether they are complete.
//!
//! A log that has lost its end looks sound. It is known to be behind only if a table has writes
//! that the log does not explain.

use crate::ranges::{KeySet, Keys, in_all_families};
use crate::report::{Loss, Report};
use crate::source::{self, Source};
use crate::tables::{self, Purpose, Tables};
use crate::writes::{LOG_END, Writes};
use pinion_engine::manifest::TreeState;
use pinion_engine::salvage::{Description, Flush, LogRemains, Ownership, describe};
use pinion_engine::{core_directory, cores_directory, regions_directory};
use pinion_shard::records::meta::Meta;
use pinion_shard::records::structures::Structures;
use pinion_types::cold_sort::ColdCollect as _;
use pinion_types::{CoreId, LogIndex, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// A region that has a folder, or records in a log.
pub(crate) struct Region {
    pub(crate) folder: PathBuf,
    /// The tables in its folder, by their numbers.
    pub(crate) files: BTreeMap<u64, usize>,
    /// The highest sequence in those tables.
    pub(crate) highest_sequence: u64,
    pub(crate) meta: Option<Meta>,
    pub(crate) state: Option<TreeState>,
    /// Whether that state lists its tables at the end of its log.
    pub(crate) has_current_list: bool,
    /// Its last flush that is known.
    pub(crate) flushed: Option<Flush>,
    /// The log's writes after that flush.
    pub(crate) writes: Writes,
    /// The highest sequence that its tree can have after those writes.
    last_sequence: u64,
    /// Whether nothing is known to be lacking in that state and those writes.
    pub(crate) is_complete: bool,
    /// Whether its manifest, or a record of its log that counts, rests on a guess.
    has_guess: bool,
    /// The core whose log has it, and its last entry there.
    log: Option<(CoreId, LogIndex)>,
}

pub(crate) struct Regions {
    pub(crate) all: BTreeMap<RegionId, Region>,
    /// Whether all regions of the store are known, and complete.
    pub(crate) is_complete: bool,
    pub(crate) logs: LogRemains,
    losses: Losses,
}

/// What the logs have lost, and which regions have left them.
#[derive(Default)]
struct Losses {
    /// The last generation of each region that was removed.
    removed: BTreeMap<RegionId, u64>,
    /// The cores whose logs have lost records.
    behind: BTreeSet<CoreId>,
    lacks_a_log: bool,
}

impl Regions {
    pub(crate) async fn read(
        source: &Source,
        tables: &Tables,
        report: &mut Report,
    ) -> anyhow::Result<Self> {
        let (logs, losses) = read_logs(source, report).await?;
        let mut files = BTreeMap::new();
        for (id, stream) in &logs.streams {
            let may_be_owned = !losses.lacks_nothing() && !losses.removed.contains_key(id);
            if stream.ownership.is_some() || may_be_owned {
                files.insert(*id, BTreeMap::new());
            }
        }
        for folder in &tables.folders {
            if let Purpose::Region(id) = folder.purpose
                && (files.contains_key(&id)
                    || !losses.lacks_nothing()
                    || !losses.removed.contains_key(&id))
            {
                files.insert(id, folder.files.clone());
            }
        }
        let mut all = BTreeMap::new();
        for (id, files) in files {
            let folder = regions_directory(&source.path).join(id.to_string());
            let log = logs.streams.get(&id).and_then(|stream| stream.ownership.as_ref());
            let mut region = Region::describe(folder, files, tables, log).await;
            let flushed = region.flushed.map_or_default(|flush| flush.index);
            region.writes = Writes::read(&logs, id, Some(&region), flushed, LOG_END)?;
            let listed_sequence = region.state.as_ref().map_or(0, |state| state.last_sequence);
            region.last_sequence = listed_sequence + region.writes.count();
            region.is_complete = region.has_current_list && region.writes.is_complete;
            if region.has_guess {
                let why = "a byte is damaged, and its value is guessed by a checksum";
                report.lost_file(&region.folder.join("MANIFEST"), &why)?;
            }
            region.has_guess |= region.writes.has_guess;
            region.has_guess |= logs.streams.get(&id).is_some_and(|stream| stream.has_guess);
            if let Some(keys) = region.keys().first().filter(|_| region.has_guess) {
                let stored = keys.start[1..].to_vec()..keys.end[1..].to_vec();
                report.stored_range(Loss::Guess, &stored)?;
            }
            all.insert(id, region);
        }
        let mut regions = Self { all, is_complete: false, logs, losses };
        regions.judge(tables);
        if regions.all.values().flat_map(|it| &it.meta).any(|meta| meta.region.peers.len() > 1) {
            report.note("the store was one of several, and the others may have later writes")?;
        }
        Ok(regions)
    }

    /// Whether a log explains a table only if its swaps have succeeded. A refused swap takes no
    /// sequence, so the table may then have writes that the log has lost.
    pub(crate) fn depends_on_swaps(&self) -> bool {
        self.all.values().filter(|region| region.is_complete).any(|region| {
            let swaps = region.writes.swaps();
            swaps > 0 && region.highest_sequence + swaps > region.last_sequence
        })
    }

    /// Judges the logs again, by the sequences at which a replay of them has ended.
    pub(crate) fn judge_replayed(&mut self, tables: &Tables, ends: &BTreeMap<RegionId, u64>) {
        for (id, region) in &mut self.all {
            if let Some(end) = ends.get(id).filter(|_| region.writes.swaps() > 0) {
                region.last_sequence = region.last_sequence.min(*end);
            }
        }
        self.judge(tables);
    }

    /// Finds the regions whose logs are behind their tables.
    fn judge(&mut self, tables: &Tables) {
        let losses = &mut self.losses;
        let states = self.all.values().flat_map(|region| &region.state);
        let listed: BTreeSet<_> =
            states.flat_map(|it| &it.tables).filter_map(|it| tables.sound(&it.meta)).cold_collect();
        if losses.lacks_nothing() {
            // A crash has interrupted the split that was to make these.
            let is_new = |table: &usize| !listed.contains(&tables.best(*table));
            self.all.retain(|_, it| it.has_log() || it.files.values().any(is_new));
        }
        let unlogged = self.all.values().filter(|region| !region.has_log());
        let unlogged = unlogged.flat_map(|region| region.files.values());
        let unlogged = unlogged.filter(|table| !listed.contains(&tables.best(**table)));
        let unlogged: KeySet = unlogged.map(|it| tables::span(&tables.all[*it].meta)).collect();
        for region in self.all.values().filter(|region| region.is_behind(tables, &listed)) {
            losses.behind.extend(region.log.map(|(core, _)| core));
        }
        for region in self.all.values_mut() {
            // A split that the log has lost may have taken a part of its range away.
            let may_have_split = region.keys().iter().any(|it| !unlogged.within(it).is_empty());
            let is_behind = region.log.is_some_and(|(core, _)| losses.behind.contains(&core));
            region.is_complete &= !may_have_split && !is_behind;
        }
        self.is_complete = losses.lacks_nothing() && self.all.values().all(|it| it.is_complete);
    }
}

impl Region {
    async fn describe(
        folder: PathBuf,
        files: BTreeMap<u64, usize>,
        tables: &Tables,
        log: Option<&Ownership>,
    ) -> Self {
        let Description { meta, meta_of_file, state, is_current, is_guessed, flushed } =
            describe(&folder, log).await;
        let mut meta = Meta::decode(meta).ok();
        // Without the log's generation, its records may be older than the file.
        if log.is_some_and(|log| log.generation.is_none())
            && let Ok(of_file) = Meta::decode(meta_of_file)
            && meta.as_ref().is_none_or(|it| it.region.epoch.version < of_file.region.epoch.version)
        {
            meta = Some(of_file);
        }
        let sequences = files.values().map(|table| tables.all[*table].meta.largest_sequence);
        Self {
            folder,
            highest_sequence: sequences.max().unwrap_or(0),
            files,
            meta,
            state,
            has_current_list: is_current,
            flushed,
            writes: Writes::default(),
            last_sequence: 0,
            is_complete: false,
            has_guess: is_guessed,
            log: log.map(|log| (log.core, log.last_index)),
        }
    }

    /// Whether a log is known to own it.
    pub(crate) fn has_log(&self) -> bool {
        self.log.is_some()
    }

    /// Its range in each family, if it is known to have one.
    pub(crate) fn keys(&self) -> Vec<Keys> {
        let known = self.meta.iter().map(|meta| &meta.region).filter(|it| !it.peers.is_empty());
        known.flat_map(|region| in_all_families(&region.start, &region.end)).collect()
    }

    /// The last flushed entry that can have any of these keys. `None` if all entries can.
    pub(crate) fn last_entry_with(&self, keys: &KeySet) -> Option<LogIndex> {
        if keys.ranges().is_empty() {
            return Some(LogIndex(0));
        }
        // The region may have had any keys before its last change.
        let changed_at = self.meta.as_ref()?.changed_at;
        let flushed = self.flushed.map_or_default(|flush| flush.index);
        let is_flushed = self.has_current_list && changed_at <= flushed;
        let own = self.keys();
        let is_apart = !own.is_empty() && own.iter().all(|range| keys.within(range).is_empty());
        (is_flushed && is_apart).then_some(changed_at)
    }

    /// Whether its manifest or its folder has what no crash can have left beside its log.
    fn is_behind(&self, tables: &Tables, listed: &BTreeSet<usize>) -> bool {
        if self.flushed.zip(self.log).is_some_and(|(flush, (_, last))| flush.index > last) {
            return true;
        }
        let Some(state) = self.state.as_ref().filter(|_| self.is_complete) else { return false };
        let numbers: BTreeSet<_> = state.tables.iter().map(|table| table.file).cold_collect();
        let lacks_tables = numbers.iter().any(|number| !self.files.contains_key(number));
        let mut unknown = self.files.iter().filter(|(number, _)| !numbers.contains(number));
        unknown.any(|(number, table)| {
            let is_later = tables.all[*table].meta.largest_sequence > self.last_sequence;
            let has_replaced = lacks_tables && *number >= state.next_file;
            !listed.contains(&tables.best(*table)) && (is_later || has_replaced)
        })
    }
}

impl Losses {
    fn lacks_nothing(&self) -> bool {
        !self.lacks_a_log && self.behind.is_empty()
    }
}

async fn read_logs(source: &Source, report: &mut Report) -> anyhow::Result<(LogRemains, Losses)> {
    let mut logs = LogRemains::new(source::read_at);
    let mut losses = Losses::default();
    let positions = pinion_shard::recorded_log_positions(&source.path).await;
    let positions = positions.ok().flatten().unwrap_or_default();
    let folders = tables::entries(&cores_directory(&source.path), report)?;
    let cores: BTreeSet<u16> =
        folders.iter().flat_map(|(name, _)| name.parse()).chain([0]).cold_collect();
    for core in cores.into_iter().map(CoreId) {
        let folder = core_directory(&source.path, core).join("log");
        let files = tables::entries(&folder, report)?.into_iter().filter(|(_, it)| it.is_file());
        let files: Vec<_> = files.map(|(name, file)| (folder.join(name), file.len())).collect();
        let durable = positions.get(usize::from(core.0)).copied().unwrap_or(0);
        for loss in logs.add_log(core, &files, durable)? {
            losses.behind.insert(core);
            report.lost_file(&folder, &loss)?;
        }
    }
    for (path, guess) in &logs.guesses {
        report.lost_file(path, guess)?;
    }
    if losses.lacks_nothing()
        && let Err(error) = pinion_shard::check_logs_exist(&source.path, &|_| true).await
    {
        losses.lacks_a_log = true;
        report.lost_file(&cores_directory(&source.path), &error)?;
    }
    for tombstone in Structures::decode(&logs.structures).unwrap_or_default().tombstones {
        let last = losses.removed.entry(tombstone.region).or_default();
        *last = tombstone.generation.max(*last);
    }
    for (id, last) in &losses.removed {
        if let Some(stream) = logs.streams.get_mut(id) {
            stream.ownership.take_if(|log| log.generation.is_none_or(|own| own <= *last));
        }
    }
    Ok((logs, losses))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_types::Peer;

    #[test]
    fn entries_after_the_last_change_are_needed_only_for_the_own_range() {
        let mut meta = Meta::default();
        meta.region.end = b"m".to_vec();
        meta.region.peers.push(Peer::default());
        let mut region = Region {
            folder: PathBuf::new(),
            files: BTreeMap::new(),
            highest_sequence: 0,
            meta: Some(meta),
            state: None,
            has_current_list: true,
            flushed: None,
            writes: Writes::default(),
            last_sequence: 0,
            is_complete: true,
            has_guess: false,
            log: None,
        };
        let from = |start: &[u8]| in_all_families(start, b"").into_iter().collect::<KeySet>();
        assert_eq!(region.last_entry_with(&from(b"m")), Some(LogIndex(0)));
        assert_eq!(region.last_entry_with(&from(b"l")), None);
        region.meta.as_mut().unwrap().changed_at = LogIndex(5);
        assert_eq!(region.last_entry_with(&from(b"m")), None);
    }
}
