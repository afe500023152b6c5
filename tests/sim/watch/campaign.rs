//! Copies that are built from watches, while everything goes wrong.

use super::FAMILY;
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::{Coverage, VALUES_READ};
use crate::support::nemesis::{CORES_MAX, inject_all_faults};
use crate::support::reshaper::reshape;
use crate::support::seeds;
use crate::support::store::{REPLICAS, WITH_GATEWAYS, limits};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::watch::{Next, Stop};
use pinion_client::{
    At, Changes, Cluster as Client, Commits, Error, Event, EventKind, GcBarrier, Options, Scan,
    Timestamp, Transaction, TxnOptions, TxnScan, WatchBatch, WatchFrom, WatchRange, Zone,
};
use pinion_runtime::sim::{Config, Host, run};
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_shard::ShardLimits;
use pinion_txn::value::LARGE_BYTES_MIN;
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const STORES: usize = 3;
const KEYS: u64 = 12;
const LASTS: Duration = Duration::from_secs(10);
const THINKS_MAX_US: u64 = 100_000;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long readers may take to catch up when all faults are over.
const CATCHES_UP_WITHIN: Duration = Duration::from_mins(2);
/// Every fourth seed has this retention, so that only a barrier keeps its old versions.
const SHORT_RETENTION: Duration = Duration::from_secs(2);
const LAST: &[u8] = b"last";

type Copy = BTreeMap<Vec<u8>, Bytes>;

/// What the writers and readers of a seed share.
#[derive(Default)]
struct WatchSession {
    stores: Vec<SocketAddr>,
    ends: Cell<bool>,
    values: Cell<u64>,
    /// The raw values that were acknowledged, and those that a compare-and-swap has refused.
    written: RefCell<BTreeSet<Bytes>>,
    refused: RefCell<BTreeSet<Bytes>>,
    reached: RefCell<Coverage>,
}

impl WatchSession {
    fn fresh_value(&self) -> Bytes {
        self.values.update(|count| count + 1);
        self.values.get().to_string().into()
    }

    /// Every second one is large.
    fn fresh_txn_value(&self) -> Bytes {
        self.values.update(|count| count + 1);
        txn_value(self.values.get())
    }

    fn count(&self, what: &str, count: usize) {
        self.reached.borrow_mut().add(what, count as u64);
    }

    async fn connect(&self) -> Client {
        persist(async || Client::connect(&self.stores, Options::default()).await).await
    }
}

fn txn_value(number: u64) -> Bytes {
    let times = if number.is_multiple_of(2) { LARGE_BYTES_MIN / size_of::<u64>() } else { 1 };
    number.to_le_bytes().repeat(times).into()
}

async fn persist<T>(call: impl AsyncFn() -> Result<T, Error>) -> T {
    loop {
        match call().await {
            Ok(done) => return done,
            Err(_) => sleep(LOOK_EVERY).await,
        }
    }
}

fn any_key(random: &mut Random) -> Vec<u8> {
    format!("key-{:02}", random.below(KEYS)).into_bytes()
}

/// Commits in one phase, async and in two phases. Any of it may fail.
async fn write_txns(scenario: &WatchSession, mut random: Random) {
    let client = scenario.connect().await;
    while !scenario.ends.get() {
        sleep(Duration::from_micros(random.below(THINKS_MAX_US))).await;
        let ([a, b, c], way) = ([(); 3].map(|()| any_key(&mut random)), random.below(4));
        let work = async |transaction: &Transaction| {
            transaction.set_serializable(way == 1);
            transaction.get(&c).await?;
            transaction.put(&a, &scenario.fresh_txn_value())?;
            if way == 2 {
                transaction.delete(&b)
            } else {
                transaction.put(&b, &scenario.fresh_txn_value())
            }
        };
        match way {
            0 => drop(
                client.atomic_write(Changes::default().put(&a, &scenario.fresh_txn_value())).await,
            ),
            _ => drop(client.transact(TxnOptions::default(), work).await),
        }
    }
}

async fn write_raw(scenario: &WatchSession, mut random: Random) {
    let client = scenario.connect().await;
    while !scenario.ends.get() {
        sleep(Duration::from_micros(random.below(THINKS_MAX_US))).await;
        let (key, value) = (any_key(&mut random), scenario.fresh_value());
        let is_written = match random.below(10) {
            0 => client.delete(FAMILY, &key).await.ok().and(None),
            1 => client.delete_range(FAMILY, &key, &any_key(&mut random)).await.ok().and(None),
            2..5 => {
                client.compare_and_swap(FAMILY, &key, None, &value, None).await.ok().map(|it| it.0)
            }
            _ => client.put(FAMILY, &key, &value, None).await.ok().map(|()| true),
        };
        if let Some(is_written) = is_written {
            if is_written { &scenario.written } else { &scenario.refused }
                .borrow_mut()
                .insert(value);
        }
    }
}

/// A watch that asks the leaders, or any store, and now and then pauses.
struct WatchReader<'a> {
    scenario: &'a WatchSession,
    client: Client,
    range: WatchRange,
    from: WatchFrom,
    random: Random,
}

impl<'a> WatchReader<'a> {
    async fn begin(
        scenario: &'a WatchSession,
        range: WatchRange,
        random: Random,
    ) -> (Self, Timestamp) {
        let client = scenario.connect().await;
        let watcher = persist(async || client.watch(&range, WatchFrom::Now).await).await;
        let from = WatchFrom::Position(watcher.position());
        (Self { scenario, client, range, from, random }, watcher.mark())
    }

    /// `None` if the changes are lost.
    async fn next(&mut self) -> Option<WatchBatch> {
        loop {
            if self.random.below(100) == 0 {
                sleep(Duration::from_millis(self.random.below(3000))).await;
            }
            let batch = match self.random.below(4) {
                0 => self.through_store().await,
                _ => self.at_leaders().await,
            };
            match batch {
                Ok(batch) => {
                    self.from = WatchFrom::Position(batch.position.clone());
                    return Some(batch);
                }
                Err(Some(Stop::Lost)) => return None,
                Err(Some(Stop::Refused(refusal))) => panic!("the watch has ended: {refusal}"),
                Err(None) => sleep(LOOK_EVERY).await,
            }
        }
    }

    async fn at_leaders(&self) -> Result<WatchBatch, Option<Stop>> {
        let poll = async {
            self.client.watch(&self.range, self.from.clone()).await?.poll(Duration::MAX).await
        };
        poll.await.map_err(|error| match error {
            Error::WatchLost => Some(Stop::Lost),
            Error::Txn(refusal) => Some(refusal.into()),
            _ => None,
        })
    }

    async fn through_store(&mut self) -> Result<WatchBatch, Option<Stop>> {
        let store = self.scenario.stores[self.random.index(STORES)];
        let next = Next::new(self.range.clone(), self.from.clone());
        let ask = async { pinion_capnp::Client::connect(store).await?.ask_watch(&next).await };
        let answer = timeout(Duration::from_secs(3), ask).await.and_then(Result::ok).ok_or(None)?;
        self.scenario.count("batches through a store", 1);
        answer.map_err(Some)
    }
}

fn apply(copy: &mut Copy, event: Event) {
    match event.kind {
        EventKind::Put(value) => drop(copy.insert(event.key, value)),
        EventKind::Delete => drop(copy.remove(&event.key)),
        EventKind::DeleteRange(end) => {
            copy.retain(|key, _| *key < event.key || (!end.is_empty() && *key >= end));
        }
        other => panic!("{other:?}"),
    }
}

async fn snapshot(client: &Client, at: Timestamp) -> Copy {
    let all = TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX };
    let read = async || client.snapshot(At::Timestamp(at)).await?.scan(all.clone()).await;
    persist(read).await.into_iter().collect()
}

/// Builds a copy until it has the last key. Then compares it with a snapshot at each mark.
async fn copy_txns(scenario: &WatchSession, random: Random) {
    let (mut reader, mut mark) =
        WatchReader::begin(scenario, WatchRange::txn(b"", b""), random).await;
    let (mut copy, mut commits) = (snapshot(&reader.client, mark).await, Commits::default());
    let mut at_marks = Vec::new();
    while !copy.contains_key(LAST) {
        let batch = reader.next().await.expect("a transactional watch is never lost");
        assert!(batch.mark >= mark, "the mark has gone back");
        let is_new = std::mem::replace(&mut mark, batch.mark) < mark;
        for event in batch.events.iter().filter(|event| event.key != LAST) {
            let EventKind::Put(value) = &event.kind else { continue };
            let number = u64::from_le_bytes(*value.first_chunk().unwrap());
            assert!(*value == txn_value(number), "value {number} has other bytes");
            scenario.count(VALUES_READ, usize::from(value.len() >= LARGE_BYTES_MIN));
        }
        for commit in commits.push(batch) {
            scenario.count("transactions", 1);
            commit.events.into_iter().for_each(|event| apply(&mut copy, event));
        }
        at_marks.extend(is_new.then(|| (mark, copy.clone())));
    }
    scenario.count("marks", at_marks.len());
    for (mark, copy) in at_marks {
        assert_eq!(copy, snapshot(&reader.client, mark).await, "the copy differs at mark {mark}");
    }
}

async fn scan_raw(client: &Client) -> Copy {
    let (mut copy, mut next) = (Copy::new(), Some(Vec::new()));
    // A page that takes long ends at a region's border.
    while let Some(start) = next {
        let scan = Scan { start, limit: 100, ..Scan::default() };
        let page = persist(async || client.scan(scan.clone()).await).await;
        copy.extend(page.pairs.iter().map(|(key, value)| (key.to_vec(), value.to_vec().into())));
        next = page.resume;
    }
    copy
}

/// Builds a copy until it equals the final state, and begins anew whenever it is told to.
async fn copy_raw(scenario: &WatchSession, mut random: Random) {
    'watch: loop {
        let (mut reader, _) =
            WatchReader::begin(scenario, WatchRange::raw(b"", b""), random.fork()).await;
        let (before, mut seen) = (scenario.values.get(), BTreeSet::new());
        let mut copy = scan_raw(&reader.client).await;
        let is_later =
            |value: &&Bytes| str::from_utf8(value).unwrap().parse::<u64>().unwrap() > before;
        let has_all = |seen: &BTreeSet<Bytes>| {
            scenario.written.borrow().iter().filter(is_later).all(|it| seen.contains(it))
        };
        while !(copy.contains_key(LAST) && has_all(&seen) && copy == scan_raw(&reader.client).await)
        {
            let Some(batch) = reader.next().await else {
                scenario.count("raw watches told to scan again", 1);
                continue 'watch;
            };
            scenario.count("raw events", batch.events.len());
            for event in batch.events {
                if let EventKind::Put(value) = &event.kind {
                    assert!(
                        seen.insert(value.clone()) || event.key == LAST,
                        "{event:?} came twice"
                    );
                }
                apply(&mut copy, event);
            }
        }
        return assert!(
            seen.is_disjoint(&scenario.refused.borrow()),
            "a refused swap was delivered"
        );
    }
}

/// Runs on the clients' host.
async fn write_and_copy(scenario: Rc<WatchSession>, mut random: Random) {
    let (scenario, mut fork) = (&*scenario, || random.fork());
    let reshapers = [Zone::Raw, Zone::Transactional].map(|zone| {
        reshape(scenario.stores.clone(), zone, fork(), any_key, || scenario.ends.get())
    });
    let (txns, raw) =
        ([fork(), fork()].map(|it| write_txns(scenario, it)), write_raw(scenario, fork()));
    let writes = async {
        join!(join_all(reshapers), join_all(txns), raw);
        let client = scenario.connect().await;
        persist(async || client.put(FAMILY, LAST, b"", None).await).await;
        persist(async || client.atomic_write(Changes::default().put(LAST, b"")).await).await;
    };
    let all = async { join!(writes, copy_txns(scenario, fork()), copy_raw(scenario, fork())) };
    timeout(LASTS + CATCHES_UP_WITHIN, Box::pin(all)).await.expect("a copy is not complete");
}

async fn let_loose(
    cluster: &Cluster<'_>,
    clients: &Host,
    is_held: bool,
    mut random: Random,
) -> Coverage {
    let stores = cluster.stores.iter().map(Store::address).collect();
    let scenario = Rc::new(WatchSession { stores, ..WatchSession::default() });
    if is_held {
        hold(&scenario.connect().await, 3_600_000).await;
    }
    let task = clients.spawn_core(CoreId(0), write_and_copy(scenario.clone(), random.fork()));
    let enough = async {
        sleep(LASTS).await;
        scenario.ends.set(true);
    };
    join!(inject_all_faults(cluster, clients, &scenario.ends, random), enough);
    task.await.expect("the clients' host is up");
    if is_held {
        let client = scenario.connect().await;
        let present = async || {
            let all = TxnScan { start: Vec::new(), end: Vec::new(), limit: usize::MAX };
            client.snapshot(At::Now).await?.scan(all).await
        };
        let before = persist(&present).await;
        hold(&client, 0).await;
        sleep(2 * SHORT_RETENTION).await;
        assert!(persist(&present).await == before, "collection has changed the present values");
    }
    scenario.reached.take()
}

/// Keeps the versions from now on for so long.
async fn hold(client: &Client, ttl_ms: u64) {
    let barrier = |ts| GcBarrier { owner: "readers".to_owned(), ts, ttl_ms };
    persist(async || client.set_gc_barrier(barrier(client.timestamp().await?)).await).await;
}

fn play(seed: u64) -> Coverage {
    run(Config::new(seed), |simulation| {
        crate::support::store::choose_retention(seed);
        let mut random = Random::new(seed);
        let mut any_cores = || u16::try_from(1 + random.below(CORES_MAX)).unwrap();
        let cores: Vec<u16> = (0..STORES).map(|_| any_cores()).collect();
        WITH_GATEWAYS.set(true);
        let is_held = seed.is_multiple_of(4);
        let retention = if is_held { SHORT_RETENTION } else { limits().retention };
        let cluster =
            Cluster::start_with(simulation, &cores, ShardLimits { retention, ..limits() });
        cluster.wait_for_voters(REPLICAS);
        let clients = simulation.add_host("clients");
        let mut reached = simulation.block_on(let_loose(&cluster, &clients, is_held, random));
        (0..STORES).for_each(|index| cluster.end_incarnation(index));
        reached.add_reshapings(&cluster);
        reached.add_value_records(&cluster);
        reached.add("seeds", 1);
        reached
    })
}

#[test]
fn copies_from_watches_are_right_under_all_faults() {
    let reached = seeds::play("copies_from_watches_are_right", 10, u64::MAX, play);
    print!("{reached}");
    if reached.get("seeds") >= 10 {
        reached.demand_value_records();
    }
    for what in ["merges", "marks", "raw events", "batches through a store"] {
        assert!(reached.get("seeds") < 10 || reached.get(what) > 0, "there were no {what}");
    }
}
