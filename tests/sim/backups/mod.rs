//! Backups of clusters under faults, restored on other clusters.

mod borders;
mod bulk;
mod leases;
mod outage;
mod point_in_time;
mod sequences;
mod serving;
mod stale_copies;

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::destination::{Files, MemoryDestination};
use crate::support::reshaper::reshape;
use crate::support::seeds;
use crate::support::store::{REPLICAS, limits};
use bytes::Bytes;
use futures_util::future::join_all;
use pinion_backup::{CreateOptions, Destination, Event, RestoreOptions, Summary};
use pinion_client::{
    At, Changes, ColumnFamily, Error, Operations, Refusal, Scan, Transaction, TxnOptions, TxnScan,
    Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_workload::Random;
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ACCOUNTS: u64 = 256;
const BALANCE: u64 = 100;
const RAW_KEYS: u64 = 64;
type Pairs = Vec<(Vec<u8>, Bytes)>;

fn key(number: u64) -> Vec<u8> {
    format!("key{number:05}").into_bytes()
}

fn number(value: &[u8]) -> u64 {
    u64::from_le_bytes(value[..8].try_into().unwrap())
}

fn noise(words: usize) -> Vec<u8> {
    (0..words).flat_map(|_| random_u64().to_le_bytes()).collect()
}

/// Runs something with a client of a new cluster, whose stores have so many cores.
fn with_cluster<T: Send>(
    seed: u64,
    (cores, limits): (&[u16], ShardLimits),
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) -> T + Send,
) -> T {
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start_with(simulation, cores, limits);
        cluster.wait_for_voters(if cores.len() < REPLICAS { 1 } else { REPLICAS });
        simulation.block_on(async { test(&cluster, &connect(&cluster).await).await })
    })
}

async fn transactional(client: &Client, at: At) -> Pairs {
    let scan = TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX };
    client.snapshot(at).await.unwrap().scan(scan).await.unwrap()
}

async fn raw(client: &Client, family: ColumnFamily) -> Pairs {
    let (mut pairs, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(start) = next {
        let scan = Scan { family, start, limit: 1000, ..Scan::default() };
        let page = client.scan(scan).await.unwrap();
        pairs.extend(page.pairs.iter().map(|(key, value)| (key.into(), value.to_vec().into())));
        next = page.resume;
    }
    pairs
}

/// The raw keys of the default family, and the transactional keys.
async fn all_keys(client: &Client) -> (Pairs, Pairs) {
    (raw(client, ColumnFamily::Default).await, transactional(client, At::Now).await)
}

/// Gives a key the same new value in all families, atomically.
async fn put_in_all_families(client: &Client, number: u64) -> Result<(), Error> {
    let (mut puts, value) = (Operations::default(), noise(8));
    for family in ColumnFamily::ALL {
        puts.put(family, &key(number), &value, None);
    }
    let results = client.send_batch(puts, pinion_client::Atomicity::PerRegion).await?;
    results.first_error().map_or(Ok(()), |refusal| Err(refusal.clone().into()))
}

/// Accounts in 64 regions, and raw keys in 4.
async fn open_bank(client: &Client) {
    let open = |all: Changes, account| all.put(&key(account), &BALANCE.to_le_bytes());
    client.atomic_write((0..ACCOUNTS).fold(Changes::default(), open)).await.unwrap();
    for number in 0..RAW_KEYS {
        put_in_all_families(client, number).await.unwrap();
    }
    let borders: Vec<_> = (1..64).map(|region| key(region * ACCOUNTS / 64)).collect();
    client.split_in(Zone::Transactional, &borders).await.unwrap();
    client.split(&[key(16), key(32), key(48)]).await.unwrap();
}

/// Moves money between two accounts. An account without money is deleted.
async fn transfer(client: &Client) -> Result<(), Error> {
    let from = random_u64() % ACCOUNTS;
    let keys = [key(from), key((from + 1 + random_u64() % (ACCOUNTS - 1)) % ACCOUNTS)];
    let work = async |transaction: &Transaction| {
        let values = transaction.batch_get(&keys).await?;
        let [from, to] = [0, 1].map(|index| values[index].as_deref().map_or(0, number));
        let amount = from.min(1 + random_u64() % (2 * BALANCE));
        for (key, balance) in keys.iter().zip([from - amount, to + amount]) {
            match balance {
                0 => transaction.delete(key)?,
                _ => transaction.put(key, &balance.to_le_bytes())?,
            }
        }
        Ok(())
    };
    client.transact(TxnOptions::default(), work).await
}

/// Makes a full and an incremental backup. Each meets transfers, a power cut, splits and merges.
async fn back_up_under_faults(cluster: &Cluster<'_>, memory: &MemoryDestination) -> Vec<Summary> {
    let (ends, destination) = (Cell::new(false), Destination::new(memory.clone()));
    let (client, user) = (connect(cluster).await, connect(cluster).await);
    let work = async |is_raw| {
        while !ends.get() {
            match is_raw {
                true => drop(put_in_all_families(&user, random_u64() % RAW_KEYS).await),
                false => drop(transfer(&user).await),
            }
            sleep(Duration::from_micros(random_u64() % 100_000)).await;
        }
    };
    let reshaper = |(zone, keys)| {
        let stores = cluster.stores.iter().map(Store::address).collect();
        let border = move |random: &mut Random| key(random.below(keys));
        reshape(stores, zone, Random::new(random_u64()), border, || ends.get())
    };
    let back_up = async {
        let mut made = Vec::new();
        sleep(2 * SECOND).await;
        for incremental in [false, true] {
            let options =
                CreateOptions::default().incremental(incremental).bytes_per_second(10_000);
            let kill = async {
                sleep(Duration::from_millis(random_u64() % 1500)).await;
                let index = usize::try_from(random_u64()).unwrap() % cluster.stores.len();
                cluster.cut_power(index);
                sleep(SECOND).await;
                cluster.restart(index, 2).await;
            };
            let create = pinion_backup::create(&client, &destination, options, &drop);
            made.push(futures_util::join!(create, kill).0.unwrap());
        }
        ends.set(true);
        made
    };
    let workers = join_all([true, false, false].map(work));
    let reshapers =
        join_all([(Zone::Raw, RAW_KEYS), (Zone::Transactional, ACCOUNTS)].map(reshaper));
    futures_util::join!(back_up, workers, reshapers).0
}

/// Restores a backup. If the cluster can bear it, a store loses its power during the writes.
async fn restore_under_faults(all: &Cluster<'_>, client: &Client, files: &Files, backup: &Summary) {
    let options = RestoreOptions::default().backup(backup.id).bytes_per_second(10_000);
    let (source, is_writing) = (MemoryDestination::of(files), Cell::new(false));
    let observe = |event| match event {
        Event::Notice(notice) => panic!("{notice}"),
        Event::Advanced(_) => is_writing.set(true),
        _ => {}
    };
    let kill = async {
        while !is_writing.get() {
            sleep(SECOND / 10).await;
        }
        if all.stores.len() >= REPLICAS {
            sleep(Duration::from_millis(random_u64() % 1500)).await;
            all.cut_power(usize::try_from(random_u64()).unwrap() % all.stores.len());
        }
    };
    let restore =
        async { pinion_backup::restore(client, &source, &options, &observe).await.unwrap() };
    assert_eq!(futures_util::join!(restore, kill).0.keys, backup.keys);
}

#[test]
fn a_bank_is_backed_up_under_faults_and_restored_on_other_stores() {
    let merges: u64 = seeds::play("a_bank_is_backed_up", 1, 2, |seed| {
        let (files, backups, merges) =
            with_cluster(seed, (&[2; 3], limits()), async |all, client| {
                open_bank(client).await;
                let (memory, mut backups) = (MemoryDestination::default(), Vec::new());
                for summary in back_up_under_faults(all, &memory).await {
                    let accounts = transactional(client, At::Timestamp(summary.timestamp)).await;
                    backups.push((summary, accounts));
                }
                let shards = all.stores.iter().flat_map(Store::shards);
                (memory.0.take(), backups, shards.map(|it| testing::merges(&it)[0]).sum::<u64>())
            });
        assert_ne!(backups[0].1, backups[1].1, "no money has moved");
        assert_eq!(backups[1].0.base, Some(backups[0].0.id));
        let mut targets = [&[3][..], &[1; 4]];
        targets.rotate_left(usize::from(seed % 2 == 0));
        for ((summary, accounts), cores) in backups.into_iter().zip(targets) {
            with_cluster(seed, (cores, limits()), async |all, client| {
                restore_under_faults(all, client, &files, &summary).await;
                let restored = transactional(client, At::Now).await;
                let sum: u64 = restored.iter().map(|(_, value)| number(value)).sum();
                assert_eq!((sum, restored), (ACCOUNTS * BALANCE, accounts));
                let first = raw(client, ColumnFamily::Default).await;
                assert_eq!(first.len() as u64, RAW_KEYS);
                for family in [ColumnFamily::Lock, ColumnFamily::Write] {
                    assert!(raw(client, family).await == first, "a region shows two moments");
                }
                assert!(client.regions().await.unwrap().len() > 40, "the restore splits first");
            });
        }
        merges
    });
    assert!(merges > 0, "no regions have merged");
}

/// Writes raw and transactional keys with values of 1 KiB.
async fn fill(client: &Client, numbers: impl Iterator<Item = u64>) {
    for number in numbers {
        client.put(ColumnFamily::Default, &key(number), &noise(128), None).await.unwrap();
        client.atomic_write(Changes::default().put(&key(number), &noise(128))).await.unwrap();
    }
}

async fn split_in_four(client: &Client, keys: u64) {
    for zone in [Zone::Raw, Zone::Transactional] {
        client.split_in(zone, &[1, 2, 3].map(|part| key(part * keys / 4))).await.unwrap();
    }
}

#[test]
fn an_interrupted_backup_is_the_base_of_one_with_all_later_writes() {
    let limits = ShardLimits { retention: SECOND, ..limits() };
    let (files, expected) = with_cluster(1, (&[1], limits), async |_, client| {
        fill(client, 0..40).await;
        split_in_four(client, 40).await;
        let memory = MemoryDestination::default();
        let (destination, read) = (Destination::new(memory.clone()), Cell::new(0));
        let count =
            |event| read.update(|sum| if let Event::Read(more) = event { sum + more } else { sum });
        let options = CreateOptions::default().bytes_per_second(4000).hold(30 * SECOND);
        let create = || pinion_backup::create(client, &destination, options, &count);
        assert!(timeout(14 * SECOND, create()).await.is_none());
        fill(client, [0, 40].into_iter()).await;
        let expected = all_keys(client).await;
        sleep(20 * SECOND).await;
        let held = client.safe_points().await.unwrap().barriers[0].ts;
        read.set(0);
        // This takes longer than the barrier has left.
        let made = create().await.unwrap();
        let listed = pinion_backup::list(&destination).await.unwrap();
        let first = listed[0].state.summary().unwrap();
        assert_eq!((first.timestamp, made.base), (held, Some(first.id)));
        assert!(made.stored_bytes < first.stored_bytes * 3 / 4, "{made:?} after {first:?}");
        let again = read.get() - made.bytes;
        assert!(again < 50_000, "{again} bytes: the first backup reads its finished regions again");
        assert_eq!(client.safe_points().await.unwrap().barriers, []);
        let files = memory.0.borrow().clone();

        assert!(timeout(SECOND, create()).await.is_none());
        sleep(40 * SECOND).await;
        assert_eq!(create().await.unwrap().base, None, "its barrier had ended");
        (files, expected)
    });
    with_cluster(1, (&[1], limits), async |_, client| {
        let options = RestoreOptions::default();
        pinion_backup::restore(client, &MemoryDestination::of(&files), &options, &drop)
            .await
            .unwrap();
        assert_eq!(all_keys(client).await, expected);
    });
}

#[test]
fn a_few_changes_give_a_small_backup_and_an_interrupted_restore_goes_on() {
    const KEYS: u64 = 3000;
    let (files, expected) = with_cluster(2, (&[1], limits()), async |_, client| {
        fill(client, 0..KEYS).await;
        let memory = MemoryDestination::default();
        let destination = Destination::new(memory.clone());
        let create = async |incremental| {
            let options = CreateOptions::default().incremental(incremental);
            pinion_backup::create(client, &destination, options, &drop).await.unwrap()
        };
        let full = create(false).await;
        fill(client, [7, KEYS].into_iter()).await;
        client.delete_range(ColumnFamily::Default, &key(1000), &key(1200)).await.unwrap();
        client.delete_txn_range(&key(2000), &key(2001)).await.unwrap();
        client.split(&[key(500)]).await.unwrap();
        let (changed, same) = (create(true).await, create(true).await);
        assert!(changed.stored_bytes < full.stored_bytes / 8, "{changed:?} after {full:?}");
        assert!(same.stored_bytes < full.stored_bytes / 100, "{same:?} after {full:?}");
        assert_eq!(same.needs, [full.id, changed.id]);
        (memory.0.take(), all_keys(client).await)
    });
    with_cluster(2, (&[2], limits()), async |_, client| {
        let (source, slow) =
            (MemoryDestination::of(&files), RestoreOptions::default().bytes_per_second(1 << 20));
        let restore =
            async |options| pinion_backup::restore(client, &source, &options, &drop).await;
        assert!(timeout(2 * SECOND, restore(slow.clone())).await.is_none());
        let refused = restore(slow.clone()).await.unwrap_err();
        assert!(matches!(refused, pinion_backup::Error::Occupied { .. }), "{refused}");
        // A hole makes the restore meet keys that it has written before.
        client.delete_txn_range(&key(3), &key(4)).await.unwrap();
        let (begun, rest) = (now(), restore(slow.clone().continues(true)).await.unwrap());
        assert!(rest.keys < rest.backup.keys, "{rest:?}");
        assert!(begun.elapsed() > 3 * SECOND, "the rate is not kept");
        assert_eq!(all_keys(client).await, expected);
        assert_eq!(restore(slow.continues(true)).await.unwrap().keys, 0);
    });
}

#[test]
fn a_cursor_shows_one_moment_until_its_region_splits_or_nobody_reads_it() {
    with_cluster(3, (&[2], limits()), async |_, client| {
        fill(client, 0..100).await;
        client.split(&[key(90)]).await.unwrap();
        let before = raw(client, ColumnFamily::Default).await;
        let (mut cursor, mut seen) = (client.raw_cursor(b"", b"").await.unwrap(), Pairs::new());
        assert_eq!(cursor.end(), key(90));
        while let Some(page) = cursor.next_page(20_000).await.unwrap() {
            assert!(page.size_bytes() <= 20_000);
            seen.extend(page.pairs().map(|(key, value, _)| (key.into(), value.to_vec().into())));
            // This is enough for flushes and compactions.
            client.delete_range(ColumnFamily::Default, b"", b"").await.unwrap();
            fill(client, 0..100).await;
        }
        assert_eq!(seen, before[..90]);

        let lost = Err(Error::Refused(Refusal::StaleCommand));
        let mut cursor = client.raw_cursor(b"", b"").await.unwrap();
        client.split(&[key(50)]).await.unwrap();
        assert_eq!(cursor.next_page(0).await, lost);

        let (impatient, mut cursors) = (client.with_timeout(SECOND), Vec::new());
        while let Ok(cursor) = impatient.raw_cursor(b"", b"").await {
            cursors.push(cursor);
            assert!(cursors.len() <= 32, "a core has too many cursors");
        }
        sleep(62 * SECOND).await;
        assert_eq!(cursors[0].next_page(0).await, lost);
        assert!(impatient.raw_cursor(b"", b"").await.is_ok());
    });
}
