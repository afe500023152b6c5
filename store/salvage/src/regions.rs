//! What the logs and manifests say of each region, and whether that is the whole truth.
//!
//! A log that has lost its end looks sound. It is known to be behind only if a table has writes
//! that the log does not explain.

use crate::ranges::{KeySet, Keys, in_all_families};
use crate::replay::Writes;
use crate::report::Report;
use crate::source::{self, Source};
use crate::tables::{self, Purpose, Tables};
use pinion_engine::log::{Examined, RecoveredStream};
use pinion_engine::manifest::TreeState;
use pinion_engine::salvage::{Description, describe, read_log};
use pinion_engine::{Error, core_directory, cores_directory, regions_directory};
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
    pub(crate) meta: Option<Meta>,
    pub(crate) state: Option<TreeState>,
    /// The log's writes that are in no table of that state.
    pub(crate) writes: Writes,
    /// Whether nothing is known to be lacking in that state and those writes.
    pub(crate) is_complete: bool,
    core: Option<CoreId>,
}

pub(crate) struct Regions {
    pub(crate) all: BTreeMap<RegionId, Region>,
    /// Whether all regions of the store are known, and complete.
    pub(crate) is_complete: bool,
}

/// The logs, without their entries.
#[derive(Default)]
struct Logs {
    streams: BTreeMap<RegionId, (CoreId, RecoveredStream)>,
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
        let mut logs = Logs::read(source, report).await?;
        let mut files: BTreeMap<_, _> =
            logs.streams.keys().map(|id| (*id, BTreeMap::new())).cold_collect();
        for folder in &tables.folders {
            if let Purpose::Region(id) = folder.purpose
                && (files.contains_key(&id)
                    || !logs.lacks_nothing()
                    || !logs.removed.contains_key(&id))
            {
                files.insert(id, folder.files.clone());
            }
        }
        let (mut all, mut flushed) = (BTreeMap::new(), BTreeMap::new());
        for (id, files) in files {
            let folder = regions_directory(&source.path).join(id.to_string());
            let (core, stream) = logs.streams.get(&id).map(|(core, it)| (*core, it)).unzip();
            let Description { meta, state, is_current, flushed: at } =
                describe(&folder, stream).await;
            let (meta, writes) = (Meta::decode(meta).ok(), Writes::default());
            all.insert(
                id,
                Region { folder, files, meta, state, writes, is_complete: is_current, core },
            );
            flushed.insert(id, at);
        }
        let mut regions = Self { all, is_complete: false };
        regions.read_writes(source, tables, &logs, &flushed).await?;
        regions.judge(tables, &mut logs);
        if regions.all.values().flat_map(|it| &it.meta).any(|meta| meta.region.peers.len() > 1) {
            report.note("the store was one of several, and the others may have later writes")?;
        }
        Ok(regions)
    }

    /// Reads the logs again, and keeps only the entries that are in no table.
    async fn read_writes(
        &mut self,
        source: &Source,
        tables: &Tables,
        logs: &Logs,
        flushed: &BTreeMap<RegionId, Option<(LogIndex, u64)>>,
    ) -> anyhow::Result<()> {
        for core in logs.streams.values().map(|(core, _)| *core).cold_collect::<BTreeSet<_>>() {
            let keeps = |id, index| {
                logs.streams.get(&id).is_some_and(|(owner, _)| *owner == core)
                    && flushed[&id].is_none_or(|(through, _)| index > through)
            };
            let folder = core_directory(&source.path, core).join("log");
            let mut entries = read_log(&folder, core, &keeps).await?.0.entries;
            for (id, region) in self.all.iter_mut().filter(|(_, it)| it.core == Some(core)) {
                let (entries, stream) =
                    (entries.remove(id).unwrap_or_default(), &logs.streams[id].1);
                let sequences =
                    region.files.values().map(|it| tables.all[*it].meta.largest_sequence);
                let highest = sequences.max().unwrap_or(0);
                region.writes =
                    Writes::new(&entries, stream, region.meta.as_ref(), flushed[id], highest);
                region.is_complete &= region.writes.is_complete;
            }
        }
        Ok(())
    }

    /// Finds the regions whose logs are behind their tables.
    fn judge(&mut self, tables: &Tables, logs: &mut Logs) {
        let states = self.all.values().flat_map(|region| &region.state);
        let listed: BTreeSet<_> =
            states.flat_map(|it| &it.tables).filter_map(|it| tables.sound(&it.meta)).cold_collect();
        if logs.lacks_nothing() {
            // A crash has interrupted the split that was to make these.
            let is_new = |table: &usize| !listed.contains(&tables.best(*table));
            self.all.retain(|_, it| it.core.is_some() || it.files.values().any(is_new));
        }
        let unlogged = self.all.values().filter(|region| region.core.is_none());
        let unlogged = unlogged.flat_map(|region| region.files.values());
        let unlogged = unlogged.filter(|table| !listed.contains(&tables.best(**table)));
        let unlogged: KeySet = unlogged.map(|it| tables::span(&tables.all[*it].meta)).collect();
        for region in
            self.all.values().filter(|it| it.writes.is_behind || it.is_behind(tables, &listed))
        {
            logs.behind.extend(region.core);
        }
        for region in self.all.values_mut() {
            // A split that the log has lost may have taken a part of its range away.
            let may_have_split = region.keys().iter().any(|it| !unlogged.within(it).is_empty());
            let is_behind = region.core.is_some_and(|core| logs.behind.contains(&core));
            region.is_complete &= !may_have_split && !is_behind;
        }
        self.is_complete = logs.lacks_nothing() && self.all.values().all(|it| it.is_complete);
    }
}

impl Region {
    /// Its range in each family, if it is known to have one.
    pub(crate) fn keys(&self) -> Vec<Keys> {
        let known = self.meta.iter().map(|meta| &meta.region).filter(|it| !it.peers.is_empty());
        known.flat_map(|region| in_all_families(&region.start, &region.end)).collect()
    }

    /// Whether its folder has tables that no crash can have left beside its log.
    fn is_behind(&self, tables: &Tables, listed: &BTreeSet<usize>) -> bool {
        let Some(state) = self.state.as_ref().filter(|_| self.is_complete) else { return false };
        let numbers: BTreeSet<_> = state.tables.iter().map(|table| table.file).cold_collect();
        let lacks_tables = numbers.iter().any(|number| !self.files.contains_key(number));
        let mut unknown = self.files.iter().filter(|(number, _)| !numbers.contains(number));
        unknown.any(|(number, table)| {
            let is_later = tables.all[*table].meta.largest_sequence > self.writes.last_sequence();
            let has_replaced = lacks_tables && *number >= state.next_file;
            !listed.contains(&tables.best(*table)) && (is_later || has_replaced)
        })
    }
}

impl Logs {
    async fn read(source: &Source, report: &mut Report) -> anyhow::Result<Self> {
        let mut logs = Self::default();
        let folders = tables::entries(&cores_directory(&source.path), report)?;
        let cores: BTreeSet<u16> =
            folders.iter().flat_map(|(name, _)| name.parse()).chain([0]).cold_collect();
        for core in cores.into_iter().map(CoreId) {
            let folder = core_directory(&source.path, core).join("log");
            let why = match read_log(&folder, core, &|_, _| false).await {
                Ok((log, has_gap)) if log.segments > 0 => {
                    logs.add(core, log, has_gap);
                    continue;
                }
                Ok(_) => "it has no segment".to_owned(),
                Err(Error::Io { source, .. }) if source::is_loss(&source) => source.to_string(),
                Err(error @ Error::Io { .. }) => return Err(error.into()),
                Err(error) => error.to_string(),
            };
            logs.lacks_a_log = true;
            report.lost_file(&folder, &why)?;
        }
        if !logs.lacks_a_log
            && let Err(error) = pinion_shard::check_logs_exist(&source.path, &|_| true).await
        {
            logs.lacks_a_log = true;
            report.lost_file(&cores_directory(&source.path), &error)?;
        }
        let removed = &logs.removed;
        logs.streams.retain(|id, (_, it)| removed.get(id).is_none_or(|last| it.generation > *last));
        Ok(logs)
    }

    fn add(&mut self, core: CoreId, log: Examined, has_gap: bool) {
        self.behind.extend(has_gap.then_some(core));
        for tombstone in
            Structures::decode(&log.recovered.structures).unwrap_or_default().tombstones
        {
            let last = self.removed.entry(tombstone.region).or_default();
            *last = tombstone.generation.max(*last);
        }
        for (id, stream) in log.recovered.streams {
            if self.streams.get(&id).is_none_or(|(_, there)| there.generation < stream.generation) {
                self.streams.insert(id, (core, stream));
            }
        }
    }

    fn lacks_nothing(&self) -> bool {
        !self.lacks_a_log && self.behind.is_empty()
    }
}
