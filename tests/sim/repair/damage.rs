//! Files of each kind are damaged, cut or removed: on one store and on three, with and without an
//! absent store, on one replica or on all.

mod seeded;
mod stopped;

use crate::support::cluster::{Cluster, Store};
use crate::support::observer::{Observer, allow_forks};
use crate::support::removals::below;
use crate::support::store::{AMPLE_RETENTION, RETENTION, SEGMENT_BYTES, limits};
use crate::support::{convergence, seeds};
use futures_util::future::join_all;
use pinion_client::{Cluster as Client, Options, TxnOptions};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{fs, random_u64, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_types::{ColumnFamily, CoreId, RegionId};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SOON: Duration = Duration::from_secs(10);
const AWAY: usize = 2;
const BLOCK: usize = 4096;
/// So many regions with single puts make a single store write its archive.
const REGIONS: usize = 18;
/// The first region gets so many large values.
const TABLE_KEYS: usize = 50;
/// How the names of each kind of file end.
const KINDS: [&[&str]; 5] =
    [&[".arc"], &[".log"], &[".sst"], &["MANIFEST"], &["positions", "stores", "pulse"]];
/// The number of stores, whether one is away, and how many are damaged.
const SHAPES: [(usize, bool, usize); 6] =
    [(1, false, 1), (3, true, 1), (3, false, 1), (3, true, 2), (3, false, 2), (3, false, 3)];

struct DamageBed<'a> {
    cluster: &'a Cluster<'a>,
    /// Each key is written once, by an entry of its own.
    model: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Runs a scenario on stores with tables, manifests and an archive.
fn play(seed: u64, stores: usize, is_away: bool, scenario: impl AsyncFnOnce(DamageBed<'_>) + Send) {
    run(Config::new(seed), |simulation| {
        RETENTION.set(Some(AMPLE_RETENTION));
        let (regions, puts) = if stores == 1 { (REGIONS, 400) } else { (2, 100) };
        SEGMENT_BYTES.set(if stores == 1 { 512 << 10 } else { 64 << 10 });
        let limits = ShardLimits { log_bytes_max: 4 << 20, ..limits() };
        let mut cluster = Cluster::start_with(simulation, &vec![1; stores], limits);
        cluster.wait_for_voters(stores);
        cluster.join_list = cluster.stores.iter().map(|it| it.address().to_string()).collect();
        simulation.block_on(async {
            let mut bed = DamageBed { cluster: &cluster, model: BTreeMap::new() };
            let borders: Vec<_> = (1..regions).map(|it| format!("k{it:02}").into_bytes()).collect();
            bed.connect().await.split(&borders).await.unwrap();
            bed.write(TABLE_KEYS, 1, 6000).await;
            sleep(SOON / 5).await;
            if stores > 1 {
                cluster.stop(AWAY).await;
            }
            bed.write(puts, regions, 100).await;
            if stores > 1 && !is_away {
                cluster.restart(AWAY, 1).await;
                convergence::demand(&cluster, &mut Observer::default()).await;
            }
            sleep(SOON / 5).await;
            scenario(bed).await;
        });
    });
}

impl DamageBed<'_> {
    async fn connect(&self) -> Client {
        let up = self.cluster.stores.iter().filter(|store| store.host.is_up());
        let stores: Vec<_> = up.map(Store::address).collect();
        Client::connect(&stores, Options::default()).await.unwrap()
    }

    async fn write(&mut self, puts: usize, regions: usize, bytes: usize) {
        let client = self.connect().await;
        for put in 0..puts {
            let key = format!("k{:02}-{:04}", put % regions, self.model.len()).into_bytes();
            let words = std::iter::repeat_with(random_u64).flat_map(u64::to_le_bytes);
            let value: Vec<_> = words.take(bytes).collect();
            client.put(FAMILY, &key, &value, None).await.unwrap();
            self.model.insert(key, value);
        }
    }

    /// How many keys are absent, and how many are refused as damaged. No other answer is allowed.
    async fn read(&self) -> (usize, usize) {
        let (client, mut absent, mut refused) = (self.connect().await, 0, 0);
        let reads = join_all(self.model.keys().map(|key| client.get(FAMILY, key))).await;
        for (read, (key, value)) in reads.into_iter().zip(&self.model) {
            match read {
                Ok(Some(read)) => assert!(read == value, "{}", key.escape_ascii()),
                Ok(None) => absent += 1,
                Err(error) if error.to_string().contains(".sst") => refused += 1,
                Err(error) => panic!("{}: {error}", key.escape_ascii()),
            }
        }
        (absent, refused)
    }

    async fn on<T: 'static>(&self, index: usize, work: impl Future<Output = T> + 'static) -> T {
        let core = CoreId(200 + u16::try_from(below(60_000)).unwrap());
        self.cluster.stores[index].host.spawn_core(core, work).await.unwrap()
    }

    /// Kills a store, and leaves its disk accessible.
    fn kill(&self, index: usize) {
        self.cluster.end_incarnation(index);
        self.cluster.stores[index].host.kill();
        self.cluster.stores[index].host.start();
    }

    /// Starts a killed store, and demands that the examination has foretold the outcome. Returns
    /// what that has found, or the refusal.
    async fn start(&self, index: usize) -> Result<Vec<String>, String> {
        self.try_start(index).await.inspect_err(|_| self.cluster.cut_power(index))
    }

    /// The same, but the host of a refused store stays up.
    async fn try_start(&self, index: usize) -> Result<Vec<String>, String> {
        let found = self.on(index, findings()).await;
        let store = &self.cluster.stores[index];
        store.is_sick.set(true);
        self.cluster.begin(index, store.cores.get()).await;
        store.is_sick.set(false);
        let refusal = store.failure();
        assert_eq!(found.is_err(), refusal.is_some(), "{found:?} {refusal:?}");
        if let Some(refusal) = refusal {
            assert!(refusal.contains("/store") && refusal.contains("empty directory"), "{refusal}");
            store.is_sick.set(true);
        }
        found
    }

    async fn demand_healthy(&mut self) {
        self.write(REGIONS, REGIONS, 10).await;
        convergence::demand(self.cluster, &mut Observer::default()).await;
    }
}

/// The damage that `inspect verify` names, or the refusal that it foretells.
async fn findings() -> Result<Vec<String>, String> {
    let data_dir = Path::new("/store");
    let leftovers = pinion_shard::foresee_start(data_dir).await.map_err(|it| it.to_string())?;
    leftovers.refusal.map_or(Ok(()), |refusal| Err(refusal.to_string()))?;
    let store = pinion_engine::examine(data_dir).await.unwrap();
    let of_logs = store.cores.into_values().flat_map(|log| log.unwrap().damage);
    let of_manifests = store.regions.into_values().filter_map(|it| Some(it.err()?.to_string()));
    Ok(of_logs.map(|(_, what)| what).chain(of_manifests).collect())
}

/// The entries that a finding names, each with its region.
fn named_entries(finding: &str) -> Vec<(u64, u64)> {
    let numbers: Vec<u64> = finding.split([' ', ':']).filter_map(|it| it.parse().ok()).collect();
    match numbers[..] {
        _ if !finding.starts_with("region") => Vec::new(),
        [_] => Vec::new(),
        [region, index] => vec![(region, index)],
        [region, first, last] => (first..=last).map(|index| (region, index)).collect(),
        _ => panic!("{finding}"),
    }
}

async fn files(kind: &[&str]) -> Vec<PathBuf> {
    let (mut directories, mut files) = (vec![PathBuf::from("/store")], Vec::new());
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory).await.unwrap() {
            if entry.is_dir {
                directories.push(directory.join(entry.name));
            } else if kind.iter().any(|end| entry.name.ends_with(end)) {
                files.push(directory.join(entry.name));
            }
        }
    }
    files
}

/// Removes, cuts or overwrites a file of a kind. Returns its folder.
async fn harm(kind: &[&str]) -> PathBuf {
    let files = files(kind).await;
    assert!(!files.is_empty(), "there is no {kind:?}");
    let path = &files[below(files.len())];
    let mut bytes = fs::read(path).await.unwrap();
    let len = bytes.len();
    let at = [0, len - 1, below(len), below(len)][below(4)];
    let (block, way) = (at / BLOCK * BLOCK, below(6));
    log::warn!("-- {} of {len} bytes is harmed at {at} in way {way}", path.display());
    match way {
        0 => fs::remove_file(path).await.unwrap(),
        1 => bytes.truncate(at),
        2 => bytes[at.saturating_sub(15)..=at].fill(0xa5),
        3 => bytes[block..len.min(block + 200)].fill(0xa5),
        _ => bytes[block..len.min(block + BLOCK)].fill(0),
    }
    if way > 0 {
        fs::write_atomically(path, &bytes).await.unwrap();
    }
    path.parent().unwrap().to_owned()
}

async fn scenario(mut bed: DamageBed<'_>, kind: &'static [&str], shape: (usize, bool, usize)) {
    let ((stores, is_away, harmed), cluster) = (shape, bed.cluster);
    let (mut found, mut refused) = (Vec::new(), Vec::new());
    let mut folders = Vec::new();
    let has_sound_copy = harmed + usize::from(is_away) < stores;
    if !has_sound_copy {
        allow_forks();
    }
    (0..harmed).for_each(|index| bed.kill(index));
    for index in 0..harmed {
        // The store that was away has no archive.
        let kind = if (index, kind) == (AWAY, KINDS[0]) { KINDS[1] } else { kind };
        folders.push(bed.on(index, harm(kind)).await);
        match bed.start(index).await {
            Ok(findings) => found.extend(findings),
            Err(_) if [".log", "MANIFEST"].contains(&kind[0]) => refused.push(Store::id(index)),
            Err(refusal) => panic!("{refusal}"),
        }
    }
    if !has_sound_copy && !refused.is_empty() {
        return;
    }
    let has_gap = found.iter().any(|what| what.contains("any region"));
    let lacks_manifest = found.iter().any(|what| what.contains("stops its region"));
    let lacks_voters = !refused.is_empty() || has_gap || lacks_manifest;
    sleep(SOON).await;
    if is_away {
        // A store with a gap may have forgotten promises, so it is no part of a majority.
        if has_sound_copy && !lacks_voters && kind[0] != "positions" {
            assert_eq!(bed.read().await.0, 0);
        }
        cluster.restart(AWAY, 1).await;
        sleep(SOON).await;
    }
    let client = bed.connect().await;
    if !client.remains().await.unwrap().is_whole() {
        assert!(harmed > 1 || stores == 1, "one damaged store has stopped a region");
        // A voter cannot apply an entry that must read a damaged table. If two cannot, the region
        // needs the command, and must then have lost nothing.
        let is_same_table = kind[0] == ".sst" && folders.first() == folders.get(1);
        // Two voters with gaps may have lost an entry that the third never got.
        let lacks_majority = lacks_voters || is_same_table;
        assert!(!has_sound_copy || lacks_majority, "a region with a sound majority has stopped");
        if let Err(error) = client.recover(&refused).await {
            return assert!(error.to_string().contains("manifest cannot be corrected"), "{error}");
        }
    }
    // Reads find the damage of tables, one leader after the other.
    let mut read = bed.read().await;
    for _ in 0..harmed {
        if read.1 > 0 {
            sleep(SOON).await;
            read = bed.read().await;
        }
    }
    let named: BTreeSet<_> = found.iter().flat_map(|what| named_entries(what)).collect();
    if has_sound_copy {
        assert_eq!(read, (0, 0));
    } else if !found.iter().any(|what| what.contains("end of the log")) {
        assert!(read.0 <= named.len(), "{read:?} {found:?}");
        assert!(read.1 <= if kind[0] == ".sst" { TABLE_KEYS } else { 0 }, "{read:?}");
    }
    if refused.is_empty() && kind[0] != ".sst" {
        bed.demand_healthy().await;
        bed.kill(0);
        bed.start(0).await.unwrap();
        assert_eq!(bed.read().await, read, "after another start");
    }
}

#[test]
fn damage_costs_no_more_than_what_was_damaged() {
    let name = "damage_costs_no_more_than_what_was_damaged";
    seeds::play(name, 30, u64::MAX, |seed| {
        let number = usize::try_from(seed).unwrap();
        let (kind, shape) = (KINDS[number % KINDS.len()], SHAPES[number % SHAPES.len()]);
        play(seed, shape.0, shape.1, async |bed| scenario(bed, kind, shape).await);
        1_u64
    });
}

#[test]
fn a_command_restarts_a_region_in_which_two_voters_have_lost_their_tables() {
    play(1, 3, false, async |mut bed| {
        for (index, store) in bed.cluster.stores.iter().enumerate() {
            let engine = store.shards()[0].engine().clone();
            bed.on(index, async move { engine.flush_region(RegionId(1)).await.unwrap() }).await;
        }
        bed.connect().await.split(&[b"k00-01".to_vec()]).await.unwrap();
        (0..2).for_each(|index| bed.kill(index));
        for index in 0..2 {
            let remove = async {
                for path in files(&[".sst"]).await {
                    if path.starts_with("/store/regions/1") {
                        fs::remove_file(path).await.unwrap();
                    }
                }
            };
            bed.on(index, remove).await;
            bed.start(index).await.unwrap();
        }
        sleep(SOON).await;
        let client = bed.connect().await;
        assert!(!client.remains().await.unwrap().is_whole());
        client.recover(&[]).await.unwrap();
        assert_eq!(bed.read().await, (0, 0));
        bed.connect().await.split(&[b"k01-01".to_vec()]).await.unwrap();
        bed.demand_healthy().await;
    });
}

async fn remove_all(kind: &[&str]) {
    for path in files(kind).await {
        fs::remove_file(path).await.unwrap();
    }
}

#[test]
fn archives_that_are_lost_while_their_stores_run_cost_only_snapshots() {
    play(1, 3, true, async |mut bed| {
        for index in 0..AWAY {
            bed.on(index, remove_all(&[".arc"])).await;
        }
        let before = bed.cluster.snapshots_installed();
        bed.cluster.restart(AWAY, 1).await;
        bed.demand_healthy().await;
        assert!(bed.cluster.snapshots_installed() > before);
        assert_eq!(bed.read().await, (0, 0));
    });
}

#[test]
fn the_scrub_has_entries_flushed_before_a_start_misses_them() {
    play(1, 1, false, async |bed| {
        bed.on(0, remove_all(&[".arc"])).await;
        let shard = bed.cluster.stores[0].shards().remove(0);
        let options = pinion_shard::ScrubOptions { bytes_per_second: 1 << 30, interval: SOON / 2 };
        bed.on(0, async move {
            shard.start_scrub(options);
            sleep(SOON).await;
        })
        .await;
        bed.kill(0);
        assert_eq!(bed.start(0).await, Ok(Vec::new()));
        assert_eq!(bed.read().await, (0, 0));
    });
}

#[test]
fn ids_that_lost_entries_gave_out_are_not_used_again() {
    play(1, 1, false, async |mut bed| {
        bed.connect().await.split(&[b"k05-02".to_vec()]).await.unwrap();
        allow_forks();
        bed.kill(0);
        let damage = async {
            let log = pinion_engine::log::examine(Path::new("/store/cores/0/log"), CoreId(0))
                .await
                .unwrap();
            let mut entries = log.entries[&RegionId(1)].values().map(|entry| &entry.payload[..]);
            let entry = entries.rfind(|it| it.windows(2).any(|key| key == b"\0i")).unwrap();
            for path in files(&[".arc", ".log"]).await {
                let mut bytes = fs::read(&path).await.unwrap();
                let found = bytes.windows(entry.len()).position(|there| there == entry);
                bytes.iter_mut().skip(found.unwrap_or(usize::MAX)).take(8).for_each(|it| *it ^= 1);
                fs::write_atomically(path, &bytes).await.unwrap();
            }
        };
        bed.on(0, damage).await;
        assert!(bed.start(0).await.unwrap().iter().any(|what| what.starts_with("region 1:")));
        bed.connect().await.recover(&[]).await.unwrap();
        bed.connect().await.split(&[b"k03-02".to_vec()]).await.unwrap();
        bed.demand_healthy().await;
    });
}

#[test]
fn no_replica_is_given_up_if_the_others_have_damage_that_nobody_has_read() {
    play(1, 3, false, async |bed| {
        let peers = || {
            let shards = bed.cluster.stores.iter().flat_map(Store::shards);
            let peers = shards.flat_map(|shard| testing::peers(&shard));
            peers.map(|peer| (peer.own, peer.is_doubted)).collect::<Vec<_>>()
        };
        let before = peers();
        for (index, store) in bed.cluster.stores.iter().enumerate() {
            let tables = store.shards()[0].engine().tree(RegionId(3)).unwrap().state().tables;
            let table = tables.iter().min_by_key(|table| &table.meta.smallest).unwrap();
            let path = format!("/store/regions/3/{}", table.file_name());
            store.host.flip_bit(&path, 100 + 10_000 * index as u64, 0).unwrap();
            bed.kill(index);
            bed.start(index).await.unwrap();
        }
        assert!(bed.read().await.1 > 0);
        sleep(5 * SOON).await;
        assert_eq!(peers(), before);
    });
}

#[test]
fn a_region_without_its_table_of_locks_goes_on_by_a_command() {
    play(1, 1, false, async |bed| {
        let client = bed.connect().await;
        let txn = client.begin(TxnOptions::default()).await.unwrap();
        txn.put(b"key", b"value").unwrap();
        txn.check(b"checked").unwrap();
        txn.commit().await.unwrap();
        let (engine, id) = (bed.cluster.stores[0].shards()[0].engine().clone(), RegionId(5));
        let remove = async move {
            engine.flush_region(id).await.unwrap();
            let tables = engine.tree(id).unwrap().state().tables;
            let locks = tables.iter().find(|it| it.family() == Some(ColumnFamily::Lock)).unwrap();
            fs::remove_file(format!("/store/regions/{id}/{}", locks.file_name())).await.unwrap();
        };
        bed.on(0, remove).await;
        for is_stopped in [true, false] {
            bed.kill(0);
            bed.start(0).await.unwrap();
            let client = bed.connect().await;
            assert_eq!(client.recover(&[]).await.is_ok(), is_stopped);
            let txn = client.begin(TxnOptions::default()).await.unwrap();
            assert_eq!(txn.get(b"key").await.unwrap().unwrap(), "value");
            sleep(SOON).await;
        }
    });
}
