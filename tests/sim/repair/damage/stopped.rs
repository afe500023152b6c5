//! An operator removes files of a stopped store, or replaces them by older copies. No table is
//! deleted that may be the only copy, and putting the files back repairs each refused start.

use super::{DamageBed, FAMILY, SOON};
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::Coverage;
use crate::support::interrupted_change::cut_power_at_each_operation;
use crate::support::removals::{Removal, RemovalKind, below, walk};
use crate::support::seeds;
use crate::support::store::{SEGMENT_BYTES, limits};
use pinion_client::{MergeRegions, MoveToCore};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{fs, sleep};
use pinion_shard::testing;
use pinion_types::CoreId;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const STORE: &str = "/store";
/// Where an earlier state of the store is.
const COPY: &str = "/copy";
const REGIONS: usize = 3;
/// A random value is known by so many of its first bytes.
const MARK_BYTES: usize = 12;

type FileContents = BTreeMap<PathBuf, Vec<u8>>;

#[derive(Clone, Copy, Debug)]
enum FileMistake {
    Remove(RemovalKind),
    OlderLogs,
    OlderManifest,
}

const MISTAKES: [FileMistake; 7] = [
    FileMistake::Remove(RemovalKind::ALL[0]),
    FileMistake::Remove(RemovalKind::ALL[1]),
    FileMistake::Remove(RemovalKind::ALL[2]),
    FileMistake::OlderLogs,
    FileMistake::Remove(RemovalKind::LogSuffix),
    FileMistake::OlderManifest,
    FileMistake::Remove(RemovalKind::TwoFiles),
];

impl FileMistake {
    /// Makes the mistake. Returns what it has taken away.
    async fn make(self) -> Removal {
        let older = match self {
            Self::Remove(kind) => {
                let removal = Removal::choose(kind).await;
                removal.take_away().await;
                return removal;
            }
            Self::OlderLogs => PathBuf::from("cores"),
            Self::OlderManifest => {
                let (copied, present) = (walk(COPY.as_ref()).await.0, walk(STORE.as_ref()).await.0);
                let mut both: Vec<_> = copied.iter().map(|it| within(COPY, it)).collect();
                both.retain(|it| it.ends_with("MANIFEST"));
                both.retain(|it| present.contains(&Path::new(STORE).join(it)));
                both.get(below(both.len().max(1))).cloned().unwrap_or("positions".into())
            }
        };
        let removal = Removal(vec![Path::new(STORE).join(&older)]);
        removal.take_away().await;
        fs::rename(Path::new(COPY).join(older), &removal.0[0]).await.unwrap();
        removal
    }

    async fn undo(self, removal: Removal) {
        if !matches!(self, Self::Remove(_)) {
            fs::rename(&removal.0[0], Path::new(COPY).join("older")).await.unwrap();
        }
        removal.put_back().await;
    }
}

fn within(folder: &str, path: &Path) -> PathBuf {
    path.strip_prefix(folder).unwrap().to_owned()
}

/// All files of the store, and its folders as empty files.
async fn read_store() -> FileContents {
    let (files, folders) = walk(STORE.as_ref()).await;
    let mut all: FileContents = folders.into_iter().map(|path| (path, Vec::new())).collect();
    for path in files {
        // A running store may have removed it meanwhile.
        all.extend(fs::read(&path).await.ok().map(|bytes| (path, bytes)));
    }
    all
}

async fn copy_store() {
    for path in walk(STORE.as_ref()).await.0 {
        let copy = Path::new(COPY).join(within(STORE, &path));
        fs::create_dir_all(copy.parent().unwrap()).await.unwrap();
        fs::write_atomically(copy, &fs::read(path).await.unwrap()).await.unwrap();
    }
}

impl DamageBed<'_> {
    /// Writes to all regions, and splits, moves or merges one.
    async fn live(&mut self) {
        self.write(30 + below(60), REGIONS, 3000).await;
        let client = self.connect().await;
        let mut regions = client.regions().await.unwrap();
        regions.retain(|info| info.region.start.starts_with(b"r"));
        let index = below(regions.len());
        let (region, core) = (regions[index].region.id, CoreId(u16::from(below(2) == 0)));
        match (below(3), regions.get(index + 1)) {
            (0, Some(next)) => {
                let call = MergeRegions { regions: [region, next.region.id], dry_run: false };
                client.merge(call).await.unwrap();
            }
            (1, _) => {
                let call = MoveToCore { region, core, dry_run: false };
                client.move_to_core(Store::id(0), call).await.unwrap();
            }
            _ => {
                let key = format!("k{:02}-{:04}", below(REGIONS), self.model.len() - 1);
                client.split(&[key.into_bytes()]).await.unwrap();
            }
        }
        self.write(below(60), REGIONS, 3000).await;
    }

    /// The keys whose values are in files with one of these ends.
    fn keys_in(&self, files: &FileContents, ends: &[&str]) -> BTreeSet<Vec<u8>> {
        let marks: BTreeMap<_, _> =
            self.model.iter().map(|(key, value)| (&value[..MARK_BYTES], key)).collect();
        let start = |bytes: &[u8]| usize::from(bytes[0]) << 8 | usize::from(bytes[1]);
        let mut is_start = vec![false; 1 << 16];
        for mark in marks.keys() {
            is_start[start(mark)] = true;
        }
        let is_meant = |path: &Path| ends.iter().any(|end| path.extension() == Some(end.as_ref()));
        let files = files.iter().filter(|(path, _)| is_meant(path));
        let windows = files.flat_map(|(_, bytes)| bytes.windows(MARK_BYTES));
        let found = windows.filter(|it| is_start[start(it)]).filter_map(|it| marks.get(it));
        found.map(|key| (*key).clone()).collect()
    }

    /// Demands that a start has kept the keys that were in tables `before`.
    async fn demand_kept(&self, before: &FileContents) {
        let is_alone = self.cluster.stores.len() == 1;
        // In a cluster, the others would serve what this store has thrown away.
        let ends: &[&str] = if is_alone { &["sst"] } else { &["sst", "log", "arc"] };
        if is_alone {
            sleep(SOON / 5).await;
        }
        let kept = self.keys_in(&self.on(0, read_store()).await, ends);
        for key in self.keys_in(before, &["sst"]).difference(&kept) {
            assert!(is_alone, "{} is gone", key.escape_ascii());
            let read = self.connect().await.get(FAMILY, key).await.unwrap();
            assert!(read.is_some_and(|it| it == self.model[key]), "{}", key.escape_ascii());
        }
    }
}

async fn scenario(mut bed: DamageBed<'_>, mistake: FileMistake) -> &'static str {
    bed.live().await;
    bed.kill(0);
    bed.on(0, copy_store()).await;
    bed.start(0).await.unwrap();
    for _ in 0..=below(2) {
        bed.live().await;
    }
    if below(2) == 0 {
        bed.kill(0);
    } else {
        bed.cluster.stop(0).await;
        bed.cluster.stores[0].host.start();
    }
    if bed.cluster.stores.len() == 1 {
        super::allow_forks();
    }
    let removal = bed.on(0, mistake.make()).await;
    let before = bed.on(0, read_store()).await;
    let foresee = async { pinion_shard::foresee_start(STORE.as_ref()).await };
    let is_unexplained = bed.on(0, foresee).await.is_ok_and(|it| !it.unexplained.is_empty());
    if bed.try_start(0).await.is_err() {
        // The other cores have time to do harm.
        sleep(SOON / 10).await;
        bed.kill(0);
        assert!(bed.on(0, read_store()).await == before, "a refused start has changed files");
        bed.on(0, mistake.undo(removal)).await;
        bed.start(0).await.unwrap();
        assert_eq!(testing::files_set_aside(&bed.cluster.stores[0].shards()), 0);
        assert_eq!(bed.read().await, (0, 0));
        return "refused starts";
    }
    let set_aside = testing::files_set_aside(&bed.cluster.stores[0].shards());
    assert_eq!(set_aside > 0, is_unexplained);
    bed.demand_kept(&before).await;
    if bed.cluster.stores.len() > 1 {
        sleep(SOON).await;
        assert_eq!(bed.read().await.0, 0);
        let state = bed.connect().await.maintenance(Store::id(0)).await.unwrap();
        assert_eq!(state.set_aside_files, set_aside);
    }
    bed.kill(0);
    bed.start(0).await.unwrap();
    let again = testing::files_set_aside(&bed.cluster.stores[0].shards());
    assert_eq!(again, set_aside, "another start has set more aside");
    if is_unexplained { "starts that set files aside" } else { "plain starts" }
}

#[test]
fn a_start_deletes_nothing_that_it_cannot_explain() {
    let name = "a_start_deletes_nothing_that_it_cannot_explain";
    let reached = seeds::play(name, 14, u64::MAX, |seed| {
        run(Config::new(seed), |simulation| {
            let number = usize::try_from(seed).unwrap();
            let stores = if number % 2 == 0 { 1 } else { 3 };
            SEGMENT_BYTES.set(128 << 10);
            let mut cluster = Cluster::start_with(simulation, &[2, 1, 1][..stores], limits());
            cluster.wait_for_voters(stores);
            cluster.join_list = cluster.stores.iter().map(|it| it.address().to_string()).collect();
            let bed = DamageBed { cluster: &cluster, model: BTreeMap::new() };
            let outcome = simulation.block_on(async {
                bed.connect().await.split(&[b"k01".to_vec(), b"k02".to_vec()]).await.unwrap();
                scenario(bed, MISTAKES[number % MISTAKES.len()]).await
            });
            let mut reached = Coverage::default();
            reached.add(outcome, 1);
            reached
        })
    });
    println!("{reached}");
}

#[test]
fn the_tables_of_an_ended_merge_are_set_aside_if_the_merged_region_lacks_them() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start_with(simulation, &[1], limits());
        let mut bed = DamageBed { cluster: &cluster, model: BTreeMap::new() };
        simulation.block_on(async {
            let client = bed.connect().await;
            client.split(&[b"k01".to_vec()]).await.unwrap();
            bed.write(20, 2, 3000).await;
            let mut regions = client.regions().await.unwrap();
            regions.retain(|info| info.region.start.starts_with(b"r"));
            let regions = [regions[0].region.id, regions[1].region.id];
            client.merge(MergeRegions { regions, dry_run: false }).await.unwrap();
            bed.kill(0);
            let removal = Removal(vec![format!("{STORE}/regions/{}", regions[0]).into()]);
            bed.on(0, async move { removal.take_away().await }).await;
            let before = bed.on(0, read_store()).await;
            assert_eq!(bed.keys_in(&before, &["sst"]).len(), 10, "the staged tables are there");
            bed.start(0).await.unwrap();
            bed.demand_kept(&before).await;
            assert!(testing::files_set_aside(&cluster.stores[0].shards()) > 0);
        });
    });
}

#[test]
fn a_start_explains_what_a_power_cut_leaves_of_a_split() {
    cut_power_at_each_operation(async |client, _| {
        let has_key = client.put(FAMILY, b"x", b"of the new region", None).await.is_ok();
        has_key && client.split(&[b"t".into()]).await.is_ok()
    });
}
