//! Files are removed, truncated or replaced while their stores run.

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::metrics::{gauge, health};
use crate::support::regions::until;
use crate::support::removals::{Removal, RemovalKind, below, walk};
use crate::support::seeds;
use crate::support::store::{AMPLE_RETENTION, RETENTION, SEGMENT_BYTES};
use futures_util::future::{join, join_all};
use pinion_client::TxnOptions;
use pinion_runtime::fs::{self, Buffer, OpenOptions};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{random_u64, sleep};
use pinion_shard::testing;
use pinion_types::health::Cause;
use pinion_types::{ColumnFamily, CoreId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SECOND: Duration = Duration::from_secs(1);
/// A store has restored its files within this time, or has said that it cannot.
const NOTICED: Duration = Duration::from_secs(6);
const REGIONS: usize = 3;

/// What an operator does to a store. A text is the end of the files' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    Moves(RemovalKind),
    Deletes(&'static str),
    DeletesFolders,
    Truncates(&'static str),
    /// Puts old copies in the place of all files, as `rsync` does.
    Replaces,
    /// Writes old copies over the files, as `cp` does.
    Overwrites(&'static str),
}

const MISTAKES: [Mistake; 13] = [
    Mistake::Moves(RemovalKind::TwoFiles),
    Mistake::Moves(RemovalKind::Folder),
    Mistake::Moves(RemovalKind::LogSuffix),
    Mistake::Deletes(".log"),
    Mistake::Deletes(".sst"),
    Mistake::Deletes("MANIFEST"),
    Mistake::Deletes(""),
    Mistake::DeletesFolders,
    Mistake::Truncates(".log"),
    Mistake::Truncates("MANIFEST"),
    Mistake::Replaces,
    Mistake::Overwrites(".log"),
    Mistake::Overwrites("MANIFEST"),
];
/// The number of stores, and of those that are harmed.
const SHAPES: [(usize, usize); 3] = [(1, 1), (3, 3), (3, 1)];

type Copies = BTreeMap<PathBuf, Vec<u8>>;

impl Mistake {
    /// The store goes on changing its files, so any of them may be gone already.
    async fn make(self, old: Copies) {
        match self {
            Self::Moves(kind) => Removal::choose(kind).await.take_away().await,
            Self::Deletes(end) => {
                for path in files(end).await {
                    drop(fs::remove_file(path).await);
                }
            }
            Self::DeletesFolders => {
                fs::remove_dir_all("/store/cores").await.unwrap();
                fs::remove_dir_all("/store/regions").await.unwrap();
            }
            Self::Truncates(end) => {
                for path in files(end).await {
                    if let Ok(file) = OpenOptions::write().open(path).await {
                        file.set_len([0, 30][below(2)]).await.unwrap();
                    }
                }
            }
            Self::Replaces => {
                for path in files("").await.iter().filter(|path| old.contains_key(*path)) {
                    fs::write_atomically("/copy", &old[path]).await.unwrap();
                    fs::rename("/copy", path).await.unwrap();
                }
            }
            Self::Overwrites(end) => {
                for path in files(end).await.iter().filter(|path| old.contains_key(*path)) {
                    overwrite(path, &old[path]).await;
                }
            }
        }
    }
}

async fn files(end: &str) -> Vec<PathBuf> {
    let mut files = walk(Path::new("/store")).await.0;
    files.retain(|path| path.to_string_lossy().ends_with(end));
    files
}

async fn overwrite(path: &Path, bytes: &[u8]) {
    let Ok(file) = OpenOptions::write().open(path).await else { return };
    let mut buffer = Buffer::zeroed(bytes.len().next_multiple_of(fs::ALIGNMENT));
    buffer[..bytes.len()].copy_from_slice(bytes);
    file.write_at(buffer, 0).await.unwrap();
    file.set_len(bytes.len() as u64).await.unwrap();
    file.sync_data().await.unwrap();
}

struct LostFilesBed<'a> {
    cluster: &'a Cluster<'a>,
    client: Client,
    /// The writes that were acknowledged.
    model: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
}

/// Runs a scenario on stores with tables, manifests, and entries that only the logs have.
fn play(seed: u64, stores: usize, scenario: impl AsyncFnOnce(&LostFilesBed<'_>) + Send) {
    run(Config::new(seed), |simulation| {
        RETENTION.set(Some(AMPLE_RETENTION));
        SEGMENT_BYTES.set(128 << 10);
        let mut cluster =
            Cluster::start(simulation, &vec![if stores == 1 { 2 } else { 1 }; stores]);
        cluster.wait_for_voters(stores);
        cluster.join_list = cluster.stores.iter().map(|it| it.address().to_string()).collect();
        simulation.block_on(async {
            let client = connect(&cluster).await;
            let bed = LostFilesBed { cluster: &cluster, client, model: RefCell::default() };
            bed.fill(60, 6000).await;
            let borders: Vec<_> = (1..REGIONS).map(|it| format!("k{it}").into_bytes()).collect();
            bed.client.split(&borders).await.unwrap();
            sleep(2 * SECOND).await;
            scenario(&bed).await;
        });
    });
}

impl LostFilesBed<'_> {
    async fn put(&self, bytes: usize) -> Result<(), String> {
        let key = format!("k{}-{:016x}", below(REGIONS), random_u64()).into_bytes();
        let words = std::iter::repeat_with(random_u64).flat_map(u64::to_le_bytes);
        let value: Vec<_> = words.take(bytes).collect();
        self.client.put(FAMILY, &key, &value, None).await.map_err(|error| error.to_string())?;
        self.model.borrow_mut().insert(key, value);
        Ok(())
    }

    async fn fill(&self, puts: usize, bytes: usize) {
        for _ in 0..puts {
            self.put(bytes).await.unwrap();
        }
    }

    async fn demand_all_keys(&self) {
        let (client, model) = (connect(self.cluster).await, self.model.borrow().clone());
        let reads = join_all(model.keys().map(|key| client.get(FAMILY, key))).await;
        for (read, (key, value)) in reads.into_iter().zip(&model) {
            assert!(read.unwrap().is_some_and(|read| read == value), "{}", key.escape_ascii());
        }
    }

    async fn on<T: 'static>(&self, index: usize, work: impl Future<Output = T> + 'static) -> T {
        let core = CoreId(200 + u16::try_from(below(60_000)).unwrap());
        self.cluster.stores[index].host.spawn_core(core, work).await.unwrap()
    }

    fn copies(&self, index: usize) -> Copies {
        let host = &self.cluster.stores[index].host;
        let copy = |(path, _): (String, _)| (path.clone().into(), host.file_content(path).unwrap());
        host.files().into_iter().map(copy).collect()
    }

    /// Cuts the power of all stores that run, starts them, and demands every acknowledged write.
    async fn demand_durable(&self) {
        let stores = self.cluster.stores.iter().enumerate();
        for (index, _) in stores.clone().filter(|(_, store)| store.host.is_up()) {
            self.cluster.cut_power(index);
        }
        join_all(stores.map(|(index, it)| self.cluster.restart(index, it.cores.get()))).await;
        sleep(3 * SECOND).await;
        self.demand_all_keys().await;
        connect(self.cluster).await.put(FAMILY, b"k", b"after the start", None).await.unwrap();
    }

    /// Whether a store reports that it cannot restore its files.
    fn is_faulty(&self, index: usize) -> bool {
        let samples = health(&self.cluster.stores[index]).samples();
        let fault = samples.iter().find(|it| it.label == Some(("cause", Cause::Files.name())));
        fault.unwrap().value == pinion_shard::Measured::Level(1.0)
    }

    async fn demand_refusal(&self, index: usize, naming: &str) {
        sleep(NOTICED).await;
        assert!(self.is_faulty(index));
        let refusal = self.put(10).await.unwrap_err();
        assert!(refusal.contains(naming), "{refusal}");
        assert!(self.client.delete(FAMILY, b"k").await.is_err());
        self.demand_all_keys().await;
    }

    /// A backup needs a timestamp, and that needs a write of the store's own.
    async fn demand_timestamp(&self) {
        self.client.begin(TxnOptions::default()).await.unwrap().get(b"k").await.unwrap();
    }

    async fn demand_writes(&self) {
        sleep(NOTICED).await;
        assert!((0..self.cluster.stores.len()).all(|index| !self.is_faulty(index)));
        self.fill(10, 100).await;
    }
}

/// Writes go on meanwhile. The stores then run on, or are stopped at once.
async fn scenario(bed: &LostFilesBed<'_>, mistake: Mistake, harmed: usize, is_stopped: bool) {
    let old: Vec<_> = (0..harmed).map(|index| bed.copies(index)).collect();
    // A copy is told from the original by the writes that the store has looked at since.
    bed.fill(if mistake == Mistake::Overwrites(".log") { 5 } else { 60 }, 3000).await;
    sleep(2 * SECOND + SECOND * u32::try_from(below(100)).unwrap() / 100).await;
    let has_ended = Cell::new(false);
    let writes = async {
        while !has_ended.get() {
            drop(bed.put(2000).await);
            sleep(SECOND / 20).await;
        }
    };
    let mistakes = async {
        let each = old.into_iter().enumerate();
        join_all(each.map(|(index, old)| bed.on(index, mistake.make(old)))).await;
        if is_stopped {
            join_all((0..harmed).map(|index| bed.cluster.stop(index))).await;
        } else {
            sleep(NOTICED / 2).await;
        }
        has_ended.set(true);
    };
    join(writes, mistakes).await;
    if !is_stopped {
        sleep(NOTICED / 2).await;
        // The store waits a minute for a log that was moved away.
        if mistake == Mistake::Moves(RemovalKind::Folder) && (0..harmed).any(|it| bed.is_faulty(it))
        {
            sleep(60 * SECOND).await;
        }
        bed.demand_writes().await;
        let trace = bed.client.maintenance(Store::id(0)).await.unwrap().files_lost;
        let may_be_harmless = matches!(mistake, Mistake::Moves(_) | Mistake::Overwrites(_));
        assert!(may_be_harmless || trace[0].contains("/store/"), "{trace:?}");
    }
    bed.demand_durable().await;
}

#[test]
fn a_running_store_restores_its_files() {
    seeds::play("a_running_store_restores_its_files", 13, u64::MAX, |seed| {
        let number = usize::try_from(seed).unwrap();
        let (mistake, (stores, harmed)) = (MISTAKES[number % 13], SHAPES[number % 3]);
        play(seed, stores, async |bed| scenario(bed, mistake, harmed, number % 4 == 0).await);
        1_u64
    });
}

#[test]
fn a_truncation_is_noticed_after_the_log_has_filled_the_segment() {
    play(1, 1, async |bed| {
        let losses =
            || bed.cluster.stores[0].shards().iter().map(testing::file_losses).sum::<u64>();
        let lengths = || {
            let files = bed.cluster.stores[0].host.files().into_iter();
            let segments =
                files.filter(|(path, _)| Path::new(path).extension() == Some("log".as_ref()));
            segments.collect::<BTreeMap<_, _>>()
        };
        // The log begins a segment after the last look.
        let before = lengths();
        while lengths().keys().eq(before.keys()) {
            bed.fill(1, 10).await;
        }
        bed.fill(2, 10).await;
        let now = lengths();
        let spare = now.keys().find(|path| !before.contains_key(*path)).unwrap();
        let present = now.keys().take_while(|path| *path < spare).last().unwrap().clone();
        let cut = OpenOptions::write().truncate().open(present.clone());
        bed.on(0, async { drop(cut.await.unwrap()) }).await;
        while lengths().get(&present).is_some_and(|len| *len < now[&present]) {
            // These are too large to be written again, so the segment stays in use.
            bed.fill(1, 3000).await;
        }
        assert_eq!(losses(), 0, "the segment is full before the next look");
        sleep(NOTICED).await;
        assert_eq!(losses(), 1);
        bed.demand_durable().await;
    });
}

/// Leaves an empty mount point, or nothing.
async fn unmount(has_mount_point: bool) {
    fs::rename("/store", "/volume").await.unwrap();
    if has_mount_point {
        fs::create_dir_all("/store").await.unwrap();
    }
}

async fn mount() {
    if fs::exists("/store").await.unwrap() {
        assert_eq!(fs::read_dir("/store").await.unwrap(), []);
    }
    fs::rename("/volume", "/store").await.unwrap();
    fs::sync_dir("/").await.unwrap();
}

#[test]
fn a_missing_data_directory_stops_writes_and_is_not_made_again() {
    for (stores, has_mount_point) in [(1, false), (1, true), (3, true)] {
        play(1, stores, async |bed| {
            join_all((0..stores).map(|index| bed.on(index, unmount(has_mount_point)))).await;
            // A split makes a folder, before the store has looked.
            let border = [b"k1-8".to_vec()];
            let waits = async {
                bed.demand_refusal(0, "the data directory /store").await;
                bed.demand_timestamp().await;
                assert!(gauge(&health(&bed.cluster.stores[0]), "regions_without_leader") < 1.0);
                let is_there = bed.on(0, async { fs::exists("/store").await.unwrap() }).await;
                assert_eq!(is_there, has_mount_point);
                join_all((0..stores).map(|index| bed.on(index, mount()))).await;
            };
            if stores == 1 && !has_mount_point {
                let split = bed.client.split_in(pinion_client::Zone::Transactional, &border);
                drop(join(split, waits).await);
            } else {
                waits.await;
            }
            bed.demand_writes().await;
            bed.demand_durable().await;
        });
    }
}

#[test]
fn a_majority_goes_on_without_a_store_whose_directory_is_gone() {
    play(1, 3, async |bed| {
        bed.on(0, unmount(true)).await;
        sleep(2 * NOTICED).await;
        assert!(bed.is_faulty(0));
        bed.fill(10, 100).await;
        // The store must not be the second one of a majority for writes.
        bed.cluster.stop(1).await;
        bed.demand_refusal(0, "the data directory /store").await;
        bed.demand_timestamp().await;
        bed.on(0, mount()).await;
        bed.cluster.restart(1, 1).await;
        bed.demand_writes().await;
        bed.demand_durable().await;
    });
}

#[test]
fn a_stop_fails_if_the_files_cannot_be_restored() {
    play(1, 1, async |bed| {
        bed.on(0, unmount(false)).await;
        let shards = bed.cluster.stores[0].shards().into_iter();
        let stops = shards.map(|shard| bed.on(0, async move { shard.stop().await }));
        for stopped in join_all(stops).await {
            assert!(stopped.unwrap_err().to_string().contains("the data directory /store"));
        }
    });
}

#[test]
fn a_full_disk_stops_writes_until_the_files_fit() {
    for end in [".log", ".sst"] {
        play(1, 1, async |bed| {
            let host = &bed.cluster.stores[0].host;
            host.set_disk_size(Some(0));
            bed.on(0, Mistake::Deletes(end).make(Copies::new())).await;
            bed.demand_refusal(0, end).await;
            host.set_disk_size(None);
            bed.demand_writes().await;
            bed.demand_durable().await;
        });
    }
}

#[test]
fn truncated_tables_are_rebuilt_from_other_stores() {
    play(1, 3, async |bed| {
        let peers = || testing::peers(&bed.cluster.stores[0].shards()[0]);
        let before: Vec<_> = peers().iter().map(|peer| peer.own).collect();
        bed.on(0, Mistake::Truncates(".sst").make(Copies::new())).await;
        let is_rebuilt = async || {
            let store = &bed.cluster.stores[0];
            peers().iter().any(|peer| !before.contains(&peer.own))
                && gauge(&health(store), "regions_with_damaged_files") < 1.0
        };
        until("the replicas are rebuilt", SECOND, is_rebuilt).await;
        bed.demand_durable().await;
    });
}

#[test]
fn a_table_that_regions_share_is_restored_once() {
    play(1, 1, async |bed| {
        let host = &bed.cluster.stores[0].host;
        let before = host.disk_used();
        bed.on(0, Mistake::Deletes(".sst").make(Copies::new())).await;
        sleep(NOTICED).await;
        assert!(!bed.on(0, files(".sst")).await.is_empty(), "the store has no table");
        assert!(host.disk_used() <= before + before / 4, "{} {before}", host.disk_used());
        bed.demand_durable().await;
    });
}
