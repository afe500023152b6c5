//! Whether transactions are isolated from each other while everything goes wrong. Code that is not
//! ours judges that, from what clients saw; but for phantoms, of which there is a test of ours.

mod queues;
mod sharing;

use crate::support::client::connect_with_retries;
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::{Coverage, VALUES_READ};
use crate::support::nemesis::{CORES_MAX, inject_all_faults};
use crate::support::reshaper::reshape;
use crate::support::seeds;
use crate::support::store::{GATES, REPLICAS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use pinion_client::{Error, Transaction, TxnOptions, TxnScan, Zone};
use pinion_isolation::{Caller, History, Kind, Mix};
use pinion_runtime::sim::{Config, Host, run};
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::rc::Rc;
use std::time::Duration;

const STORES: usize = 3;
const CALLERS: u16 = 5;
/// So many of them let stores run their transactions.
const THIN_CALLERS: u16 = 2;
/// Transactions of a seed at least, and how long its faults last at least.
const TRANSACTIONS_MIN: u64 = 200;
const LASTS_MIN: Duration = Duration::from_secs(10);
/// How long a caller thinks at most between two transactions.
const THINKS_MAX_US: u64 = 50_000;
const SPLIT_EVERY: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Seeds from which on there must have been write skew.
const MANY: u64 = 10;
/// Seeds from which on stores must have met a paused machine and a wrong clock. A seed has only a
/// few of the many kinds of faults.
const MET_WITHIN: u64 = 50;

/// What seeds have come to.
#[derive(Default)]
struct IsolationCoverage {
    seeds: u64,
    committed: u64,
    server_txns: u64,
    with_write_skew: u64,
    undecided: u64,
    reshaped: Coverage,
}

impl AddAssign for IsolationCoverage {
    fn add_assign(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.committed += other.committed;
        self.server_txns += other.server_txns;
        self.with_write_skew += other.with_write_skew;
        self.undecided += other.undecided;
        self.reshaped += other.reshaped;
    }
}

/// What the callers of a seed are told.
#[derive(Default)]
struct Signals {
    /// They run no more transactions.
    ends: Cell<bool>,
    /// All faults are over: they read everything once more.
    is_calm: Cell<bool>,
    /// Their transactions that stores committed during the faults.
    server_txns: Cell<u64>,
    /// The large values that they read during the faults.
    large_reads: Cell<u64>,
    /// What has happened with limits and quotas.
    counts: RefCell<Coverage>,
}

/// How a caller reaches the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CallerRoute {
    Direct,
    Thin,
    /// As a user, who may have a limit. Stores run its transactions.
    User,
}

async fn call(
    way: CallerRoute,
    stores: Vec<SocketAddr>,
    history: Rc<History>,
    mut random: Random,
    signals: Rc<Signals>,
) {
    let mut pauses = random.fork();
    let client = match way {
        CallerRoute::User => sharing::connect_as_user(&stores).await,
        CallerRoute::Direct | CallerRoute::Thin => connect_with_retries(&stores).await,
    };
    let mut caller = Caller::new(client, history, random).with_large_values();
    if way == CallerRoute::Thin {
        caller = caller.through(stores);
    }
    while !signals.ends.get() {
        sleep(Duration::from_micros(pauses.below(THINKS_MAX_US))).await;
        caller.once().await;
    }
    signals.server_txns.update(|count| count + caller.server_commits());
    signals.large_reads.update(|count| count + caller.large_reads());
    let refused =
        if way == CallerRoute::Direct { sharing::REFUSED } else { sharing::REFUSED_SERVER_TXNS };
    signals.counts.borrow_mut().add(refused, caller.quota_refusals());
    while !signals.is_calm.get() {
        sleep(LOOK_EVERY).await;
    }
    assert!(caller.read_all().await, "the keys cannot be read");
}

/// Splits the region of the keys in use, again and again.
async fn split(stores: Vec<SocketAddr>, history: Rc<History>, signals: Rc<Signals>) {
    let client = connect_with_retries(&stores).await;
    while !signals.ends.get() {
        sleep(SPLIT_EVERY).await;
        for border in [History::BORDER.to_vec(), history.middle()] {
            // It may be refused, as while members change.
            let _ = client.split_in(Zone::Transactional, &[border]).await;
        }
    }
}

/// Runs callers on a host of their own, under all kinds of fault, until they have done enough.
/// Returns what they have counted.
async fn let_loose(
    cluster: &Cluster<'_>,
    clients: &Host,
    history: &Rc<History>,
    mut random: Random,
) -> Rc<Signals> {
    let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
    let signals = Rc::new(Signals::default());
    let mut start = |number, way| {
        let caller = call(way, stores.clone(), history.clone(), random.fork(), signals.clone());
        clients.spawn_core(CoreId(number), caller)
    };
    let way_of =
        |number| if number < THIN_CALLERS { CallerRoute::Thin } else { CallerRoute::Direct };
    let mut tasks: Vec<_> = (0..CALLERS).map(|number| start(number, way_of(number))).collect();
    if GATES.with_borrow(Option::is_some) {
        sharing::add_user(cluster).await;
        tasks.push(start(CALLERS + 2, CallerRoute::User));
        let changes = sharing::administer(stores.clone(), random.fork(), signals.clone());
        tasks.push(clients.spawn_core(CoreId(CALLERS + 3), changes));
        let bursts = sharing::read_in_bursts(stores.clone(), signals.clone());
        tasks.push(clients.spawn_core(CoreId(CALLERS + 4), bursts));
    }
    let (keys, told) = (history.clone(), signals.clone());
    let (border, ends) = (move |_: &mut Random| keys.middle(), move || told.ends.get());
    let reshaper = reshape(stores.clone(), Zone::Transactional, random.fork(), border, ends);
    tasks.push(clients.spawn_core(CoreId(CALLERS + 1), reshaper));
    let splits = split(stores, history.clone(), signals.clone());
    tasks.push(clients.spawn_core(CoreId(CALLERS), splits));
    let begun = pinion_runtime::now();
    let enough = async {
        while begun.elapsed() < LASTS_MIN || history.committed() < TRANSACTIONS_MIN {
            sleep(LOOK_EVERY).await;
        }
        signals.ends.set(true);
    };
    let (faults, ()) =
        futures_util::join!(inject_all_faults(cluster, clients, &signals.ends, random), enough);
    signals.counts.borrow_mut().add_faults(&faults);
    signals.is_calm.set(true);
    for ended in join_all(tasks).await {
        ended.expect("the clients' host is up");
    }
    signals
}

fn play(seed: u64) -> IsolationCoverage {
    play_mix(Mix::Plain, seed)
}

/// Half of the seeds have limits and quotas, and all with `PINION_SIM_LIMITS=1`.
fn play_mix(mix: Mix, seed: u64) -> IsolationCoverage {
    let is_asked = seeds::from_environment("PINION_SIM_LIMITS") == Some(1);
    play_with(mix, seed, is_asked || matches!(seed % 4, 1 | 2))
}

fn play_with(mix: Mix, seed: u64, has_limits: bool) -> IsolationCoverage {
    run(Config::new(seed), |simulation| {
        GATES.set(has_limits.then(Vec::new));
        crate::support::store::choose_retention(seed);
        let mut random = Random::new(seed);
        let mut any_cores = || u16::try_from(1 + random.below(CORES_MAX)).unwrap();
        let cores: Vec<u16> = (0..STORES).map(|_| any_cores()).collect();
        // With every third seed old versions go while they are still read.
        let retention =
            if seed.is_multiple_of(3) { Duration::from_secs(1) } else { limits().retention };
        let limits = ShardLimits { retention, ..limits() };
        WITH_GATEWAYS.set(true);
        let cluster = Cluster::start_with(simulation, &cores, limits);
        cluster.wait_for_voters(REPLICAS);
        let clients = simulation.add_host("clients");
        let kind = if seed.is_multiple_of(2) { Kind::Lists } else { Kind::Registers };
        let history = History::of(mix, kind, "isolation");
        let signals = simulation.block_on(let_loose(&cluster, &clients, &history, random));
        let transcript = history.transcript();
        let judged = match transcript.judge() {
            Ok(judged) => judged,
            Err(violation) => panic!("{violation}\nof this history:\n{}", transcript.lines),
        };
        let mut reshaped = signals.counts.take();
        sharing::count_held_back(&cluster, &mut reshaped);
        (0..STORES).for_each(|index| cluster.end_incarnation(index));
        reshaped.add_reshapings(&cluster);
        reshaped.add_value_records(&cluster);
        reshaped.add(VALUES_READ, signals.large_reads.get());
        IsolationCoverage {
            reshaped,
            seeds: 1,
            committed: history.committed(),
            server_txns: signals.server_txns.get(),
            with_write_skew: u64::from(judged.has_write_skew),
            undecided: u64::from(!judged.is_decided),
        }
    })
}

#[test]
fn transactions_are_isolated_under_all_faults() {
    let reached = seeds::play("transactions_are_isolated", MANY, u64::MAX, play);
    println!(
        "{} seeds: {} transactions committed, {} of them by stores; write skew in {}, undecided {}",
        reached.seeds,
        reached.committed,
        reached.server_txns,
        reached.with_write_skew,
        reached.undecided
    );
    print!("{}", reached.reshaped);
    if reached.seeds >= MANY {
        reached.reshaped.demand_value_records();
        sharing::demand_all(&reached.reshaped);
    }
    if reached.seeds >= MET_WITHIN {
        reached.reshaped.demand_clock_faults();
    }
    assert!(reached.seeds < MANY || reached.reshaped.get("merges") > 0, "nothing was merged");
    assert_eq!(reached.undecided, 0, "the judge ran out of time");
    // One seed that is played again need not have it.
    assert!(reached.seeds < MANY || reached.with_write_skew > 0, "the load is too tame");
    assert!(reached.seeds < MANY || reached.server_txns > 0, "no store has run a transaction");
}

#[test]
fn locked_and_serializable_transactions_hold_under_all_faults() {
    let play = |seed: u64| play_mix(if seed % 8 < 2 { Mix::All } else { Mix::Serializable }, seed);
    let reached = seeds::play("locked_and_serializable_transactions_hold", MANY, u64::MAX, play);
    println!("{} seeds: {} transactions committed", reached.seeds, reached.committed);
    print!("{}", reached.reshaped);
    if reached.seeds >= MET_WITHIN {
        reached.reshaped.demand_clock_faults();
    }
    if reached.seeds >= MANY {
        reached.reshaped.demand_value_records();
        sharing::demand_all(&reached.reshaped);
    }
    assert_eq!(reached.undecided, 0, "the judge ran out of time");
    assert!(reached.seeds < MANY || reached.server_txns > 0, "no store has run a transaction");
}

/// In this seed an empty peer that knows its leader moves to the core that applies its split.
#[test]
fn a_split_takes_over_an_empty_peer_that_has_just_moved_in() {
    assert!(play_with(Mix::Plain, 137, false).committed > 0);
}

/// Keys that are there at any moment.
const TENANTS: usize = 10;

fn room(number: u64) -> Vec<u8> {
    format!("room-{number:03}").into_bytes()
}

async fn tenants(transaction: &Transaction) -> Result<Vec<Vec<u8>>, Error> {
    let all = TxnScan { start: b"room-".to_vec(), end: b"room.".to_vec(), limit: usize::MAX };
    Ok(transaction.scan(all).await?.into_iter().map(|(key, _)| key).collect())
}

/// Somebody leaves a room and moves into one that was free.
async fn move_house(client: &pinion_client::Cluster, random: &Cell<Random>) -> Result<(), Error> {
    let work = async |transaction: &Transaction| {
        let rooms = tenants(transaction).await?;
        let mut drawn = random.replace(Random::new(0));
        let (from, to) = (rooms[drawn.index(rooms.len())].clone(), room(drawn.below(100)));
        random.set(drawn);
        if !rooms.contains(&to) {
            transaction.delete(&from)?;
            transaction.put(&to, b"")?;
        }
        Ok(())
    };
    client.transact(TxnOptions::default(), work).await
}

#[test]
fn a_range_that_is_read_twice_has_the_same_keys_and_never_one_too_many() {
    let reached: u64 = seeds::play("a_range_that_is_read_twice", 4, 100, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start_with(simulation, &[2; STORES], limits());
            cluster.wait_for_voters(REPLICAS);
            simulation.block_on(async {
                let stores: Vec<_> = cluster.stores.iter().map(Store::address).collect();
                let client = connect_with_retries(&stores).await;
                let fill = async |transaction: &Transaction| {
                    (0..TENANTS as u64).try_for_each(|number| transaction.put(&room(number), b""))
                };
                client.transact(TxnOptions::default(), fill).await.unwrap();
                client.split_in(Zone::Transactional, &[room(50)]).await.unwrap();
                let (looks, ends) = (Cell::new(0), Cell::new(false));
                let moves = async |number: u64| {
                    let random = Cell::new(Random::new(seed + number));
                    let client = connect_with_retries(&stores).await;
                    while !ends.get() {
                        // One that has lost to others too often leaves all as it was.
                        let _ = move_house(&client, &random).await;
                    }
                };
                let look = async || {
                    let client = connect_with_retries(&stores).await;
                    while looks.get() < 100 {
                        let transaction = client.begin(TxnOptions::default()).await.unwrap();
                        let Ok(first) = tenants(&transaction).await else { continue };
                        sleep(Duration::from_millis(5)).await;
                        let Ok(second) = tenants(&transaction).await else { continue };
                        assert_eq!(first, second, "a snapshot changed");
                        assert_eq!(first.len(), TENANTS, "{first:?}");
                        looks.set(looks.get() + 1);
                    }
                    ends.set(true);
                };
                futures_util::join!(join_all((0..3).map(moves)), look());
                let transaction = client.begin(TxnOptions::default()).await.unwrap();
                let rooms: BTreeSet<_> = tenants(&transaction).await.unwrap().into_iter().collect();
                let first: BTreeSet<_> = (0..TENANTS as u64).map(room).collect();
                u64::from(rooms != first)
            })
        })
    });
    assert!(reached > 0, "nobody ever moved");
}
