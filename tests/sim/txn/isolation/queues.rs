//! Scans that pass gaps of recently deleted keys see their snapshots.
//!
//! Each transaction of the campaign writes the list of all jobs to one key. A scan must find the
//! jobs that a get of that key lists in the same snapshot.

use super::{LASTS_MIN, LOOK_EVERY, MANY, STORES};
use crate::support::client::{Client, begin, connect_with_retries, with_client_of};
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::Coverage;
use crate::support::nemesis::inject_all_faults;
use crate::support::reshaper::reshape;
use crate::support::seeds;
use crate::support::store::{REPLICAS, limits};
use pinion_client::{
    At, Error, Timestamp, Transaction, TxnOptions, TxnRange, WatchFrom, WatchRange, Zone,
};
use pinion_engine::tree::IterOptions;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_txn::Key;
use pinion_types::{ColumnFamily, CoreId};
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

const JOBS: u8 = 250;
const LIST: &[u8] = b"list";
/// Commits of a seed at least.
const COMMITS_MIN: usize = 40;
/// A core of its own for what the test does on a host.
const READER: CoreId = CoreId(7);
const PASSED: &str = "recent deletes in gaps";

fn job(number: u8) -> Vec<u8> {
    vec![b'j', number]
}

fn any_job(random: &mut Random) -> u8 {
    u8::try_from(random.below(JOBS.into())).unwrap()
}

fn queue() -> TxnRange {
    TxnRange::new(b"j", b"k")
}

/// The most jobs that a replica passes only for a reader with a timestamp.
async fn passed(cluster: &Cluster<'_>) -> u64 {
    let mut most = 0;
    for store in &cluster.stores {
        let mut trees = Vec::new();
        for shard in store.shards() {
            let regions = testing::peers(&shard).into_iter().map(|peer| peer.region.id);
            trees.extend(regions.filter_map(|region| shard.engine().tree(region)));
        }
        for tree in trees {
            let walk = async move {
                let (start, end, options) =
                    (Key::new(b"j"), Key::new(b"k"), IterOptions::default());
                let open = || tree.iter(ColumnFamily::Write, start.stored(), end.stored(), options);
                let mut walks = [(open(), 0_u64), (open(), 0)];
                walks[1].0.skip_absent_at(u64::MAX);
                for (iterator, steps) in &mut walks {
                    iterator.seek_to_first().await.unwrap();
                    while iterator.next().await.unwrap() {
                        *steps += 1;
                    }
                }
                walks[0].1.saturating_sub(walks[1].1)
            };
            most = most.max(store.host.spawn_core(READER, walk).await.unwrap());
        }
    }
    most
}

async fn write(client: &Client, jobs: Range<u8>, value: Option<&[u8]>) -> Result<Timestamp, Error> {
    let transaction = client.begin(TxnOptions::default()).await?;
    for key in jobs.map(job) {
        value.map_or_else(|| transaction.delete(&key), |value| transaction.put(&key, value))?;
    }
    transaction.commit().await
}

async fn take(transaction: &Transaction, is_reverse: bool) -> u8 {
    transaction.lock_free(&queue().limit(1).reverse(is_reverse)).await.unwrap()[0].0[1]
}

#[test]
fn done_jobs_are_passed_and_an_earlier_job_is_still_taken_first() {
    for (is_reverse, first, last) in [(false, 0, JOBS - 1), (true, JOBS - 1, 0)] {
        with_client_of(limits(), async |cluster, client| {
            // A new leader would not know the holder's lock.
            crate::support::regions::until_leaders_stay(client).await;
            write(client, 0..JOBS, Some(b"job")).await.unwrap();
            write(client, 1..JOBS - 1, None).await.unwrap();
            let (holder, worker) = (begin(client).await, begin(client).await);
            assert_eq!(take(&holder, is_reverse).await, first);
            assert_eq!(take(&worker, is_reverse).await, last);
            assert!(passed(cluster).await > 200);
            write(client, 100..101, Some(b"urgent")).await.unwrap();
            assert_eq!(take(&worker, is_reverse).await, 100);
            drop(holder);
            sleep(LOOK_EVERY).await;
            assert_eq!(take(&worker, is_reverse).await, first);
        });
    }
}

#[test]
fn snapshots_refreshes_and_watches_see_a_later_delete_in_a_gap() {
    with_client_of(limits(), async |cluster, client| {
        write(client, 0..JOBS, None).await.unwrap();
        let before = write(client, 100..101, Some(b"job")).await.unwrap();
        let early = begin(client).await;
        early.set_serializable(true);
        write(client, 100..101, None).await.unwrap();
        assert_eq!(begin(client).await.scan_page(&queue()).await.unwrap().pairs, []);
        assert!(passed(cluster).await > 200);

        let range = WatchRange::txn(b"j", b"k");
        let mut watcher = client.watch(&range, WatchFrom::After(before)).await.unwrap();
        let event = async { while watcher.next().await.unwrap().events.is_empty() {} };
        timeout(LASTS_MIN, event).await.unwrap();
        assert_eq!(early.scan_page(&queue()).await.unwrap().pairs.len(), 1);
        early.put(LIST, b"").unwrap();
        assert!(early.commit().await.unwrap_err().is_retryable());
    });
}

/// Adds a job anywhere, or removes one.
async fn change(client: &Client, random: &mut Random) -> Result<Timestamp, Error> {
    let transaction = client.begin(TxnOptions::default()).await?;
    let mut jobs = transaction.get(LIST).await?.unwrap_or_default().to_vec();
    let number = jobs.get(random.index(4)).copied().unwrap_or_else(|| any_job(random));
    match jobs.binary_search(&number) {
        Ok(index) => transaction.delete(&job(jobs.remove(index)))?,
        Err(index) => {
            jobs.insert(index, number);
            transaction.put(&job(number), b"job")?;
        }
    }
    transaction.put(LIST, &jobs)?;
    transaction.commit().await
}

/// Compares a scan with the list, in either direction, at leaders or at followers.
async fn compare(client: &Client, at: At, random: &mut Random) -> Result<(), Error> {
    let (snapshot, is_reverse) = (client.snapshot(at).await?, random.below(2) == 0);
    snapshot.set_from_replicas(random.below(2) == 0);
    let (mut found, mut rest) = (Vec::new(), Some(queue().reverse(is_reverse)));
    while let Some(range) = rest {
        let page = snapshot.scan_page(&range).await?;
        found.extend(page.pairs.iter().map(|pair| pair.key[1]));
        rest = range.after(&page);
    }
    if is_reverse {
        found.reverse();
    }
    assert_eq!(found, snapshot.get(LIST).await?.unwrap_or_default().to_vec(), "at {at:?}");
    Ok(())
}

/// Changes and scans the queue until enough is done. Any call may fail.
async fn work(client: &Client, mut random: Random, ends: &Cell<bool>) {
    let (commits, begun, mut of_changes) = (RefCell::new(Vec::new()), now(), random.fork());
    let changes = async {
        while begun.elapsed() < LASTS_MIN || commits.borrow().len() < COMMITS_MIN {
            let committed = change(client, &mut of_changes).await;
            commits.borrow_mut().extend(committed);
            sleep(LOOK_EVERY).await;
        }
        ends.set(true);
    };
    let scans = async {
        while !ends.get() {
            let commit = commits.borrow().iter().rev().nth(random.index(8)).copied();
            let past = commit.map(|ts| At::Timestamp(Timestamp(ts.0 - random.below(2))));
            for at in [At::Now].into_iter().chain(past) {
                drop(compare(client, at, &mut random).await);
            }
            sleep(Duration::from_millis(random.below(200))).await;
        }
    };
    futures_util::join!(changes, scans);
}

fn play(seed: u64) -> Coverage {
    run(Config::new(seed), |simulation| {
        crate::support::store::choose_retention(seed);
        let retention =
            if seed.is_multiple_of(3) { Duration::from_secs(1) } else { limits().retention };
        let limits = ShardLimits { retention, ..limits() };
        let cluster = Cluster::start_with(simulation, &[2; STORES], limits);
        cluster.wait_for_voters(REPLICAS);
        let (clients, mut reached) = (simulation.add_host("clients"), Coverage::default());
        simulation.block_on(async {
            let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
            let (client, mut random) = (connect_with_retries(&stores).await, Random::new(seed));
            write(&client, 0..JOBS, None).await.unwrap();
            let ends = Rc::new(Cell::new(false));
            let (told, mut forked) = (ends.clone(), random.fork());
            let callers = clients.spawn_core(CoreId(0), async move {
                let (client, zone) = (connect_with_retries(&stores).await, Zone::Transactional);
                let border = |random: &mut Random| job(any_job(random));
                let reshaper = reshape(stores, zone, forked.fork(), border, || told.get());
                futures_util::join!(reshaper, work(&client, forked, &told));
            });
            inject_all_faults(&cluster, &clients, &ends, random.fork()).await;
            callers.await.unwrap();
            while compare(&client, At::Now, &mut random).await.is_err() {
                sleep(LOOK_EVERY).await;
            }
            reached.add(PASSED, passed(&cluster).await);
        });
        (0..STORES).for_each(|index| cluster.end_incarnation(index));
        reached.add_reshapings(&cluster);
        reached.add("seeds", 1);
        reached
    })
}

#[test]
fn scans_of_a_queue_see_their_snapshots_under_all_faults() {
    let reached = seeds::play("scans_of_a_queue_see_their_snapshots", MANY, u64::MAX, play);
    print!("{reached}");
    for what in [PASSED, "merges"] {
        assert!(reached.get("seeds") < MANY || reached.get(what) > 0, "there were no {what}");
    }
}
