//! `pinion cluster recover --damaged` replaces damaged tables, and gives up only what no store has.

#[path = "../../../pinion/src/commands/cluster/recover/tables.rs"]
mod tables;

use crate::support::cluster::{Cluster, Store};
use crate::support::data::key;
use crate::support::observer::Observer;
use crate::support::regions::{merge, split};
use crate::support::{convergence, seeds};
use futures_util::future::{join, join_all};
use pinion_client::{Changes, Cluster as Client, Error, Options, TxnOptions, TxnRefusal};
use pinion_client::{PeerChange, PeerChangeKind, Remains, WatchFrom, WatchRange, Zone};
use pinion_engine::manifest::TableRef;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{fs, random_u64, sleep};
use pinion_security::Prefixes;
use pinion_security::table::Change;
use pinion_txn::Key;
use pinion_types::{ColumnFamily, CoreId, RegionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tables::{Findings, Outcome};

const FAMILY: ColumnFamily = ColumnFamily::Default;
const SECOND: Duration = Duration::from_secs(1);
const KEYS: u32 = 90;
const SYSTEM: RegionId = RegionId(1);

struct BadBlockBed<'a> {
    cluster: &'a Cluster<'a>,
    zone: Zone,
    region: RegionId,
    model: RefCell<BTreeMap<u32, Vec<u8>>>,
}

fn below(bound: usize) -> usize {
    usize::try_from(random_u64()).unwrap() % bound
}

fn any_key() -> u32 {
    u32::try_from(below(KEYS as usize)).unwrap()
}

/// Runs a scenario on stores whose tables have all keys once.
fn play(seed: u64, stores: usize, zone: Zone, scenario: impl AsyncFnOnce(BadBlockBed<'_>) + Send) {
    run(Config::new(seed), |simulation| {
        let mut cluster = Cluster::start(simulation, &vec![1; stores]);
        match stores {
            // The second store gets learners.
            2 => simulation.block_on(sleep(5 * SECOND)),
            _ => cluster.wait_for_voters(stores),
        }
        cluster.join_list = cluster.stores.iter().map(|it| it.address().to_string()).collect();
        simulation.block_on(async {
            let region = RegionId(if zone == Zone::Raw { 3 } else { 5 });
            let bed = BadBlockBed { cluster: &cluster, zone, region, model: RefCell::default() };
            let client = bed.connect().await;
            for number in 0..KEYS {
                bed.write(&client, number, Some(300)).await;
            }
            bed.flush(region).await;
            scenario(bed).await;
        });
    });
}

impl BadBlockBed<'_> {
    async fn connect(&self) -> Client {
        let up = self.cluster.stores.iter().filter(|store| store.host.is_up());
        let stores: Vec<_> = up.map(Store::address).collect();
        Client::connect(&stores, Options::default()).await.unwrap()
    }

    /// Puts so many random bytes, or deletes the key.
    async fn write(&self, client: &Client, number: u32, bytes: Option<usize>) {
        let words = || std::iter::repeat_with(random_u64).flat_map(u64::to_le_bytes);
        let (key, value) = (key(number), bytes.map(|len| words().take(len).collect::<Vec<_>>()));
        let commit = async |changes| client.atomic_write(changes).await.map(drop);
        match (self.zone, &value) {
            (Zone::Raw, Some(value)) => client.put(FAMILY, &key, value, None).await,
            (Zone::Raw, None) => client.delete(FAMILY, &key).await,
            (_, Some(value)) => commit(Changes::default().put(&key, value)).await,
            (_, None) => commit(Changes::default().delete(&key)).await,
        }
        .unwrap();
        match value {
            Some(value) => self.model.borrow_mut().insert(number, value),
            None => self.model.borrow_mut().remove(&number),
        };
    }

    /// Writes a further table with overwrites, large values, deletions and records of locks.
    async fn add_layer(&self) {
        let client = self.connect().await;
        for _ in 0..30 {
            let bytes = [None, None, Some(300), Some(300), Some(300), Some(5000)][below(6)];
            self.write(&client, any_key(), bytes).await;
        }
        self.write(&client, any_key(), Some(20_000)).await;
        if self.zone == Zone::Raw && below(2) == 0 {
            let first = any_key();
            client.delete_range(FAMILY, &key(first), &key(first + 5)).await.unwrap();
            self.model.borrow_mut().retain(|number, _| !(first..first + 5).contains(number));
        } else if self.zone != Zone::Raw {
            let txn = client.begin(TxnOptions::default()).await.unwrap();
            txn.put(b"other", b"value").unwrap();
            txn.check(&key(any_key())).unwrap();
            txn.commit().await.unwrap();
        }
        self.flush(self.region).await;
    }

    async fn flush(&self, region: RegionId) {
        sleep(SECOND / 2).await;
        for store in self.cluster.stores.iter().filter(|store| store.host.is_up()) {
            let engine = store.shards()[0].engine().clone();
            let flush = async move { engine.flush_region(region).await.unwrap() };
            let core = CoreId(200 + u16::try_from(below(60_000)).unwrap());
            store.host.spawn_core(core, flush).await.unwrap();
        }
        sleep(SECOND / 2).await;
    }

    fn tables(&self, index: usize, region: RegionId) -> Vec<(String, TableRef)> {
        let tree = self.cluster.stores[index].shards()[0].engine().tree(region).unwrap();
        let path = |table: &TableRef| format!("/store/regions/{region}/{}", table.file_name());
        tree.state().tables.into_iter().map(|table| (path(&table), table)).collect()
    }

    /// Damages the value of a key on one store.
    fn flip(&self, index: usize, number: u32) {
        let (host, needle) = (&self.cluster.stores[index].host, &self.model.borrow()[&number]);
        let found = self.tables(index, self.region).into_iter().find_map(|(path, _)| {
            let bytes = host.file_content(&path).unwrap();
            Some((bytes.windows(32).position(|it| *it == needle[100..132])?, path))
        });
        let (offset, path) = found.unwrap();
        host.flip_bit(path, offset as u64, 0).unwrap();
    }

    /// Restarts the stores that are up, so that no cache hides damage. Files may change meanwhile.
    async fn restart(&self, mut changes: BTreeMap<usize, (String, Option<Vec<u8>>)>) {
        let stores = &self.cluster.stores;
        let up: Vec<_> = (0..stores.len()).filter(|index| stores[*index].host.is_up()).collect();
        for &index in &up {
            self.cluster.cut_power(index);
            stores[index].host.start();
            let change = changes.remove(&index);
            let change = async move {
                match change {
                    Some((path, Some(bytes))) => fs::write_atomically(path, &bytes).await.unwrap(),
                    Some((path, None)) => fs::remove_file(path).await.unwrap(),
                    None => {}
                }
            };
            stores[index].host.spawn_core(CoreId(150), change).await.unwrap();
        }
        join_all(up.iter().map(|index| self.cluster.begin(*index, 1))).await;
        sleep(3 * SECOND).await;
    }

    async fn read(&self, client: &Client, number: u32) -> Result<Option<Vec<u8>>, Error> {
        let read = match self.zone {
            Zone::Raw => client.get(FAMILY, &key(number)).await,
            _ => client.begin(TxnOptions::default()).await?.get(&key(number)).await,
        };
        read.map(|value| value.map(|value| value.to_vec()))
    }

    async fn recover(&self) -> Outcome {
        let mut outcome = Outcome::default();
        outcome.recover(&self.connect().await).await.unwrap();
        outcome
    }

    /// Demands that each key is right, or is absent and was named. Returns the absent ones.
    async fn demand_right(&self, outcome: &Outcome) -> BTreeSet<u32> {
        assert!(outcome.failed.is_empty(), "{:?}", outcome.failed);
        let (client, mut lost) = (self.connect().await, BTreeSet::new());
        for number in 0..KEYS {
            let read = self.read(&client, number).await.unwrap();
            if read.as_ref() == self.model.borrow().get(&number) {
                continue;
            }
            assert!(read.is_none(), "key {number} has an older value");
            let stored = match self.zone {
                Zone::Raw => Zone::Raw.stored(&key(number)),
                _ => Key::new(&key(number)).stored().to_vec(),
            };
            let is_named = outcome.lost.iter().any(|(_, keys)| {
                let first = [&keys.start[..1], &stored].concat();
                first < keys.end && (keys.start <= first || keys.start.starts_with(&first))
            });
            assert!(is_named, "key {number} is lost in silence");
            lost.insert(number);
        }
        assert!(Findings::check(&client, &Remains::default()).await.unwrap().damaged.is_empty());
        convergence::demand(self.cluster, &mut Observer::default()).await;
        lost
    }
}

/// A table's bytes after some harm, or `None` for its removal.
fn harmed(mut bytes: Vec<u8>, way: usize, share: usize) -> Option<Vec<u8>> {
    let len = bytes.len();
    let at = len * share / 1000;
    match way {
        0 => return None,
        1 => bytes.truncate(at),
        2 => bytes[len - 1 - share.min(len - 1) / 2] ^= 1,
        3 => bytes[at..len.min(at + 4096)].fill(0),
        4 => [at / 3, at].into_iter().for_each(|at| bytes[at] = bytes[at].wrapping_add(1)),
        _ => bytes[at] ^= 1,
    }
    Some(bytes)
}

async fn scenario(bed: BadBlockBed<'_>, cuts_power: bool) {
    let (cluster, stores) = (bed.cluster, bed.cluster.stores.len());
    bed.add_layer().await;
    bed.add_layer().await;
    let (mut kept, client) = (BTreeSet::from([any_key(), any_key()]), bed.connect().await);
    for &number in &kept {
        // A small value needs no other record.
        bed.write(&client, number, Some(10)).await;
    }
    let (table, way, share, is_alike) = (below(100), below(7), below(1000), below(2) == 0);
    let change = |index: usize| {
        let (way, share) = if is_alike { (way, share) } else { (below(7), below(1000)) };
        let mut tables = bed.tables(index, bed.region);
        let (path, _) = tables.swap_remove(table % tables.len());
        let bytes = cluster.stores[index].host.file_content(&path).unwrap();
        log::warn!("-- {path} of store {} is harmed in way {way} at {share}", index + 1);
        (index, (path, harmed(bytes, way, share)))
    };
    bed.restart((0..stores).map(change).collect()).await;
    let client = bed.connect().await;
    if below(2) == 0 && client.remains().await.unwrap().is_whole() {
        for number in 0..KEYS {
            kept.extend(bed.read(&client, number).await.is_ok().then_some(number));
        }
    }
    let mut outcome = Outcome::default();
    let meanwhile = async {
        if cuts_power {
            let index = below(stores);
            let host = &cluster.stores[index].host;
            host.crash_at_io(host.io_count() + below(120) as u64);
            sleep(2 * SECOND).await;
            host.clear_disk_faults();
            cluster.cut_power(index);
            cluster.restart(index, 1).await;
        } else if bed.zone == Zone::Raw {
            for number in std::iter::repeat_with(any_key).take(40) {
                bed.write(&client, number, [None, Some(10)][below(2)]).await;
                kept.insert(number);
            }
        }
    };
    let first = join(outcome.recover(&client), meanwhile).await.0;
    if cuts_power {
        sleep(3 * SECOND).await;
        drop(outcome.recover(&bed.connect().await).await);
    } else if let Err(error) = first {
        assert!(error.to_string().contains("nothing to recover"), "{error}");
    }
    let lost = bed.demand_right(&outcome).await;
    assert!(lost.is_disjoint(&kept), "{lost:?} {kept:?}");
    bed.restart(BTreeMap::new()).await;
    assert_eq!(bed.demand_right(&outcome).await, lost, "after a restart");
    let client = bed.connect().await;
    for number in lost {
        bed.write(&client, number, Some(10)).await;
    }
    merge(&client, split(&client, bed.zone, &key(KEYS / 2)).await).await.unwrap();
    assert_eq!(bed.demand_right(&outcome).await, BTreeSet::new());
}

#[test]
fn damaged_tables_cost_only_named_keys_and_no_older_value_returns() {
    let name = "damaged_tables_cost_only_named_keys_and_no_older_value_returns";
    seeds::play(name, 6, u64::MAX, |seed| {
        let zone = if seed % 2 == 0 { Zone::Raw } else { Zone::Transactional };
        let stores = [1, 3, 1, 2][usize::try_from(seed / 2 % 4).unwrap()];
        play(seed, stores, zone, async |bed| scenario(bed, seed % 3 == 0).await);
        1_u64
    });
}

#[test]
fn replicas_that_are_damaged_in_different_places_lose_nothing() {
    play(1, 3, Zone::Transactional, async |bed| {
        (0..3).zip([10, 40, 70]).for_each(|(index, number)| bed.flip(index, number));
        bed.restart(BTreeMap::new()).await;
        let outcome = bed.recover().await;
        assert_eq!(outcome.lost, []);
        bed.demand_right(&outcome).await;
    });
}

#[test]
fn nothing_is_given_up_while_an_absent_learner_may_have_a_copy() {
    play(1, 3, Zone::Raw, async |bed| {
        let client = bed.connect().await;
        client.transfer_leader(bed.region, Store::id(0)).await.unwrap();
        let learner = PeerChange { kind: PeerChangeKind::AddLearner, store: Store::id(2) };
        client.change_peers(bed.region, &[learner]).await.unwrap();
        bed.cluster.stop(2).await;
        (0..2).for_each(|index| bed.flip(index, 40));
        bed.restart(BTreeMap::new()).await;
        let before = bed.tables(0, bed.region);
        let refused = bed.recover().await.failed.remove(&bed.region).unwrap();
        assert!(refused.why.contains("store 3 does not answer"), "{refused:?}");
        assert_eq!(bed.tables(0, bed.region), before);
        bed.cluster.restart(2, 1).await;
        let outcome = bed.recover().await;
        assert_eq!(outcome.lost, []);
        bed.demand_right(&outcome).await;
    });
}

#[test]
fn a_condition_that_has_stopped_all_replicas_costs_only_the_bad_block() {
    play(1, 3, Zone::Raw, async |bed| {
        (0..3).for_each(|index| bed.flip(index, 40));
        bed.restart(BTreeMap::new()).await;
        let client = bed.connect().await;
        let swap = client.compare_and_swap(FAMILY, &key(40), Some(b"a"), b"b", None).await;
        assert!(swap.is_err(), "{swap:?}");
        let lost = bed.demand_right(&bed.recover().await).await;
        assert!(lost.contains(&40) && lost.len() < 20, "{lost:?}");
    });
}

#[test]
fn a_shared_table_is_replaced_in_both_regions_when_the_disk_has_space() {
    play(1, 1, Zone::Raw, async |bed| {
        bed.flip(0, 10);
        bed.restart(BTreeMap::new()).await;
        let (client, host) = (bed.connect().await, &bed.cluster.stores[0].host);
        let found = Findings::check(&client, &Remains::default()).await.unwrap();
        assert_eq!(tables::lost_keys(&found.damaged[&bed.region]).len(), 1);
        split(&client, Zone::Raw, &key(KEYS / 2)).await;
        host.set_disk_size(Some(host.disk_used()));
        let full = bed.recover().await;
        assert!(full.failed[&bed.region].why.contains("full"), "{:?}", full.failed);
        host.set_disk_size(None);
        let outcome = bed.recover().await;
        assert_eq!((outcome.replaced.len(), outcome.lost.len()), (2, 1));
        assert!(bed.demand_right(&outcome).await.contains(&10));
    });
}

#[test]
fn watches_of_lost_keys_end_also_after_a_restart() {
    for zone in [Zone::Raw, Zone::Transactional] {
        play(1, 1, zone, async |bed| {
            bed.flip(0, 40);
            bed.restart(BTreeMap::new()).await;
            let client = bed.connect().await;
            let of = if zone == Zone::Raw { WatchRange::raw } else { WatchRange::txn };
            let mut watcher = client.watch(&of(b"", b""), WatchFrom::Now).await.unwrap();
            let position = watcher.poll(SECOND).await.unwrap().position;
            let is_end = |error: &Error| {
                matches!(error, Error::WatchLost | Error::Txn(TxnRefusal::TooOld(_)))
            };
            let live = async {
                for _ in 0..20 {
                    watcher.poll(SECOND).await?;
                }
                Ok::<_, Error>(())
            };
            let ended = join(live, bed.recover()).await.0;
            assert!(ended.as_ref().is_err_and(is_end), "{ended:?}");
            bed.restart(BTreeMap::new()).await;
            let client = bed.connect().await;
            let read = async |from| client.watch(&of(b"", b""), from).await?.poll(SECOND).await;
            let resumed = read(WatchFrom::Position(position)).await;
            assert!(resumed.as_ref().is_err_and(is_end), "{resumed:?}");
            read(WatchFrom::Now).await.unwrap();
        });
    }
}

#[test]
fn a_lost_large_value_takes_only_its_key_along() {
    play(1, 1, Zone::Transactional, async |bed| {
        let client = bed.connect().await;
        for number in 20..24 {
            bed.write(&client, number, Some(20_000)).await;
        }
        bed.flush(bed.region).await;
        bed.flip(0, 22);
        bed.restart(BTreeMap::new()).await;
        assert_eq!(bed.demand_right(&bed.recover().await).await, BTreeSet::from([22]));
    });
}

#[test]
fn the_system_region_goes_on_without_its_table_and_reuses_no_id() {
    play(1, 1, Zone::Raw, async |bed| {
        let before = split(&bed.connect().await, Zone::Raw, &key(30)).await;
        bed.flush(SYSTEM).await;
        for (path, _) in bed.tables(0, SYSTEM) {
            bed.cluster.stores[0].host.flip_bit(path, 30, 0).unwrap();
        }
        bed.restart(BTreeMap::new()).await;
        let outcome = bed.recover().await;
        assert!(outcome.lost.iter().any(|(region, _)| *region == SYSTEM));
        assert_eq!(bed.demand_right(&outcome).await, BTreeSet::new());
        let client = bed.connect().await;
        assert!(split(&client, Zone::Raw, &key(60)).await[1] > before[1]);
        assert_eq!(client.stores().await.unwrap().len(), 1);
        client.atomic_write(Changes::default().put(b"key", b"value")).await.unwrap();
    });
}

#[test]
fn the_record_of_users_is_never_given_up() {
    play(1, 1, Zone::Raw, async |bed| {
        let role = Change::SetRole("a-role-of-the-test".into(), Prefixes::default());
        bed.connect().await.change_access(role).await.unwrap();
        bed.flush(SYSTEM).await;
        for (path, _) in bed.tables(0, SYSTEM) {
            bed.cluster.stores[0].host.flip_bit(path, 30, 0).unwrap();
        }
        bed.restart(BTreeMap::new()).await;
        let outcome = bed.recover().await;
        assert!(outcome.failed[&SYSTEM].why.contains("never given up"), "{:?}", outcome.failed);
        assert!(outcome.replaced.is_empty() && outcome.lost.is_empty());
    });
}

#[test]
fn nothing_is_given_up_while_a_replica_that_is_behind_has_a_copy() {
    play(1, 3, Zone::Raw, async |bed| {
        bed.cluster.stop(2).await;
        let client = bed.connect().await;
        // The log is compacted, and a damaged leader sends no snapshot.
        for number in (0..300).map(|it| it % 10) {
            bed.write(&client, number, Some(10)).await;
        }
        bed.flush(bed.region).await;
        sleep(10 * SECOND).await;
        (0..2).for_each(|index| bed.flip(index, 40));
        bed.restart(BTreeMap::new()).await;
        Findings::check(&bed.connect().await, &Remains::default()).await.unwrap();
        bed.cluster.restart(2, 1).await;
        let refused = bed.recover().await.failed.remove(&bed.region).unwrap();
        assert!(refused.why.contains("on store 3 is behind"), "{refused:?}");
        let removal = PeerChange { kind: PeerChangeKind::Remove, store: Store::id(2) };
        bed.connect().await.change_peers(bed.region, &[removal]).await.unwrap();
        let outcome = bed.recover().await;
        sleep(10 * SECOND).await;
        assert!(bed.demand_right(&outcome).await.contains(&40));
    });
}

#[test]
fn keys_that_a_range_deletion_of_an_open_table_hid_do_not_return() {
    play(1, 1, Zone::Raw, async |bed| {
        // Known damage keeps a compaction from merging the two tables.
        bed.flip(0, 5);
        Findings::check(&bed.connect().await, &Remains::default()).await.unwrap();
        bed.connect().await.delete_range(FAMILY, &key(40), &key(42)).await.unwrap();
        bed.model.borrow_mut().retain(|number, _| !(40..42).contains(number));
        // The table gets a filter.
        bed.write(&bed.connect().await, 43, Some(10)).await;
        bed.flush(bed.region).await;
        let mut tables = bed.tables(0, bed.region).into_iter();
        let (path, table) = tables.find(|(_, it)| it.meta.range_tombstones > 0).unwrap();
        for offset in [0, table.meta.file_len - 1] {
            bed.cluster.stores[0].host.flip_bit(&path, offset, 0).unwrap();
        }
        assert!(bed.demand_right(&bed.recover().await).await.contains(&43));
    });
}

#[test]
fn a_snapshot_with_a_bad_block_is_not_sent_for_ever() {
    play(1, 3, Zone::Raw, async |bed| {
        let client = bed.connect().await;
        client.transfer_leader(bed.region, Store::id(0)).await.unwrap();
        bed.flip(0, 40);
        let removal = PeerChange { kind: PeerChangeKind::Remove, store: Store::id(2) };
        client.change_peers(bed.region, &[removal]).await.unwrap();
        let addition = PeerChange { kind: PeerChangeKind::AddLearner, ..removal };
        client.change_peers(bed.region, &[addition]).await.unwrap();
        sleep(30 * SECOND).await;
        bed.demand_right(&Outcome::default()).await;
    });
}

#[test]
fn a_stopped_region_keeps_its_tables_of_locks_while_the_disk_is_full() {
    play(1, 1, Zone::Transactional, async |bed| {
        bed.add_layer().await;
        let mut tables = bed.tables(0, bed.region).into_iter();
        let (path, _) = tables.find(|(_, it)| it.family() == Some(ColumnFamily::Lock)).unwrap();
        let host = &bed.cluster.stores[0].host;
        let bytes = harmed(host.file_content(&path).unwrap(), 2, 0);
        bed.restart(BTreeMap::from([(0, (path.clone(), bytes))])).await;
        host.set_disk_size(Some(host.disk_used()));
        assert!(bed.recover().await.failed.contains_key(&bed.region));
        assert!(host.file_content(&path).is_ok());
        host.set_disk_size(None);
        let outcome = bed.recover().await;
        assert_eq!(outcome.lost, []);
        bed.demand_right(&outcome).await;
    });
}
