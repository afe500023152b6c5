//! Holders of a lock, waiters, tenants of leases, payers and guests, while everything goes wrong.

use super::order::{self, Order};
use super::{HOUR, SECOND};
use crate::support::client::{Client, connect_with_retries};
use crate::support::cluster::{Cluster, Store};
use crate::support::coverage::Coverage;
use crate::support::leases::put_leased;
use crate::support::nemesis::{CORES_MAX, inject_all_faults};
use crate::support::reshaper::reshape;
use crate::support::seeds;
use crate::support::store::{REPLICAS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::Client as Connection;
use pinion_capnp::txn::server_txn::{Begin, Reply, Single, Step, is_retryable};
use pinion_client::{
    At, Error, LeaseId, LockOptions, Timestamp, TxnOptions, TxnRange, TxnScan, Zone, lease_record,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, random_u64, sleep};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const LASTS: Duration = Duration::from_secs(20);
const FEW: u64 = 10;
/// The number of callers, and the first of them that waits in line.
const CALLERS: u16 = 14;
const WAITERS_FROM: u16 = 10;
const BORDERS: [&[u8]; 4] = [b"m", b"t", lease_record::PREFIX, b"\xff\xff\xffpinion/lease/g"];

/// What the callers of a seed were told.
#[derive(Default)]
struct Observations {
    stores: Vec<SocketAddr>,
    ends: Cell<bool>,
    /// The lease that holders share. It outlasts the seed, so no expiry frees their lock.
    session: Cell<LeaseId>,
    /// The fencing numbers of all holders, and the commits that have demanded their locks.
    fences: RefCell<BTreeSet<u64>>,
    fenced: RefCell<Vec<(u64, Timestamp)>>,
    ended: RefCell<Vec<LeaseId>>,
    outcomes: RefCell<BTreeMap<Timestamp, Option<Timestamp>>>,
    order: Order,
    reached: RefCell<Coverage>,
}

pub(super) fn up_to(time: Duration) -> Duration {
    Duration::from_micros(random_u64() % u64::try_from(time.as_micros()).unwrap())
}

/// Two keys of different regions.
fn pair(name: impl std::fmt::Display) -> [Vec<u8>; 2] {
    [format!("a/{name}").into(), format!("z/{name}").into()]
}

impl Observations {
    fn count(&self, what: &'static str) {
        self.reached.borrow_mut().add(what, 1);
    }

    fn outcome(&self, start_ts: Timestamp, outcome: Option<Timestamp>) {
        let first = *self.outcomes.borrow_mut().entry(start_ts).or_insert(outcome);
        assert_eq!(first, outcome, "the outcome of {start_ts} has changed");
    }

    /// Takes the lock, and lets go of it while a commit that demands it is held up. Half of the
    /// holders share one lease, and some of those give up during their wait.
    async fn hold(&self, client: &Client) -> Result<(), Error> {
        let is_shared = random_u64().is_multiple_of(2);
        let options = LockOptions::default().wait(SECOND);
        let lock = if is_shared {
            let taking = client.lock(b"lock", options.lease(self.session.get()));
            let is_hasty = random_u64().is_multiple_of(4);
            let patience = up_to(if is_hasty { SECOND / 20 } else { 8 * SECOND });
            let Some(lock) = timeout(patience, taking).await else { return Ok(()) };
            lock.inspect(|_| self.count("holders with a shared lease"))?
        } else {
            client.lock(b"lock", options.ttl(2 * SECOND)).await?
        };
        let (fence, key) = (lock.fence(), format!("work/{}", lock.fence()));
        assert!(self.fences.borrow_mut().insert(fence), "two holders have one number");
        let obstacle = client.begin(TxnOptions::default()).await?;
        obstacle.lock(&[&key]).await?;
        let work = client.begin(TxnOptions::default()).await?;
        if is_shared {
            work.demand_lock(&lock).await?;
        } else {
            work.demand_lease(lock.lease().id());
        }
        work.set_pessimistic(true);
        work.put(key.as_bytes(), b"")?;
        let later = async |it: Box<dyn std::any::Any>| {
            sleep(up_to(SECOND / 2)).await;
            drop(it);
        };
        match join!(work.commit(), later(Box::new(obstacle)), later(Box::new(lock))).0 {
            Err(Error::Lease(_)) => self.count("commits of former holders refused"),
            committed => {
                self.fenced.borrow_mut().push((fence, committed?));
                self.count("commits of holders");
            }
        }
        Ok(())
    }

    /// Keeps a lease alive, often at the last moment, and looks at its keys until it ends.
    async fn rent(&self, client: &Client) -> Result<(), Error> {
        let ttl = SECOND * [1, 1, 2, 8][usize::try_from(random_u64() % 4).unwrap()];
        let (sent, id) = (now(), client.grant_lease(ttl).await?);
        let (promised, is_over, keys) =
            (Cell::new(sent + ttl), Cell::new(None::<Instant>), pair(id));
        let end = || {
            is_over.set(is_over.get().or(Some(now())));
            assert!(is_over.get() >= Some(promised.get()), "lease {id} has ended early");
        };
        put_leased(client, &keys, id).await.inspect_err(|error| {
            if let Error::Lease(_) = error {
                end();
            }
        })?;
        let prolong = async {
            while is_over.get().is_none() && !self.ends.get() {
                sleep(ttl * 3 / 10 + up_to(ttl)).await;
                let sent = now();
                match client.keep_alive(&[id]).await.as_deref() {
                    Ok([Ok(_)]) => promised.set(sent + ttl),
                    Ok(_) => end(),
                    Err(_) => continue,
                }
                self.count("keep-alives");
            }
        };
        let look = async {
            while is_over.get().is_none() && !self.ends.get() {
                sleep(up_to(SECOND / 2)).await;
                let read = async { client.snapshot(At::Now).await?.batch_get(&keys).await };
                match read.await.as_deref() {
                    Ok([Some(_), Some(_)]) | Err(_) => {}
                    Ok([None, None]) => end(),
                    Ok(_) => panic!("the keys of lease {id} were not deleted together"),
                }
            }
        };
        // These commits race with the end. None of their keys may outlast it.
        let attach = async {
            while is_over.get().is_none() && !self.ends.get() {
                sleep(up_to(ttl / 4)).await;
                match put_leased(client, &[format!("a/{id}/{}", random_u64() % 8)], id).await {
                    Ok(()) => self.count("later keys of leases"),
                    Err(Error::Lease(_)) => end(),
                    Err(_) => {}
                }
            }
        };
        join!(prolong, look, attach);
        if is_over.get().is_some() {
            end();
            self.ended.borrow_mut().push(id);
            self.count("leases expired");
        }
        Ok(())
    }

    /// Lets a store commit, and asks for the outcome before, meanwhile or afterwards.
    async fn pay(&self, client: &Client) -> Option<()> {
        let store = self.stores[usize::try_from(random_u64() % 3).unwrap()];
        let host = Connection::connect(store).await.ok()?.host().await.ok()?;
        let Reply::Reserved(start_ts) = host.call(Single::Reserve).await.ok()?.ok()? else {
            panic!()
        };
        let (mut options, keys) = (Begin::within(2 * SECOND), pair(format!("paid/{start_ts}")));
        options.start_ts = Some(start_ts);
        let transaction = host.begin(options).ok()?;
        // A serializable read makes the commit take two phases.
        if random_u64().is_multiple_of(3) {
            drop(transaction.call(&Step::Get(vec![Key::new(b"rate")])));
        }
        let put = |key: &Vec<u8>| Mutation::new(Key::new(key), Change::Put("".into()));
        drop(transaction.call(&Step::Write(keys.iter().map(put).collect())));
        let commit = async {
            match transaction.call(&Step::CommitSerializable).await {
                Ok(Ok(Reply::Committed(commit_ts))) => self.outcome(start_ts, Some(commit_ts)),
                Ok(Err(failure)) if is_retryable(&failure) => self.outcome(start_ts, None),
                _ => self.count("commits without an answer"),
            }
        };
        let ask = async |key: &Vec<u8>| {
            sleep(up_to(Duration::from_millis(8))).await;
            let Ok(outcome) = client.commit_outcome(start_ts, key).await else { return };
            self.count(if outcome.is_some() { "told committed" } else { "told not committed" });
            self.outcome(start_ts, outcome);
        };
        join!(commit, join_all(keys.iter().map(ask)));
        Some(())
    }

    /// Locks a key that nobody changes, and takes the seat after the last one.
    async fn book(&self, client: &Client) -> Result<(), Error> {
        let transaction = client.begin(TxnOptions::default()).await?;
        transaction.lock(&["hall"]).await?;
        let seats = transaction.scan(seats()).await?.len();
        sleep(up_to(SECOND / 2)).await;
        transaction.put(format!("seat/{seats:04}/{}", transaction.start_ts()).as_bytes(), b"")?;
        transaction.commit().await.map(|_| self.count("seats booked"))
    }

    async fn call(self: Rc<Self>, number: u16) {
        let client = connect_with_retries(&self.stores).await.with_timeout(4 * SECOND);
        while !self.ends.get() {
            sleep(up_to(SECOND / 4)).await;
            match number % 5 {
                _ if number >= WAITERS_FROM => {
                    if let Ok(what) = Box::pin(self.order.wait(&client, self.session.get())).await {
                        self.count(what);
                    }
                }
                0 => drop(Box::pin(self.hold(&client)).await),
                1 => drop(Box::pin(timeout(5 * SECOND, self.pay(&client))).await),
                2 => drop(Box::pin(self.book(&client)).await),
                _ => drop(Box::pin(self.rent(&client)).await),
            }
        }
        // The client frees the keys that it has put with the session before it ends.
        let name = match number {
            WAITERS_FROM.. => order::KEY,
            _ if number.is_multiple_of(5) => b"lock",
            _ => return,
        };
        let begun = now();
        while let Err(error) =
            Box::pin(client.lock(name, LockOptions::default().wait(10 * SECOND))).await
        {
            assert!(begun.elapsed() < 120 * SECOND, "a key of the session stays: {error}");
            sleep(SECOND).await;
        }
        drop(client.finish_cleanups().await);
    }

    async fn judge(&self) {
        let client = connect_with_retries(&self.stores).await.with_timeout(Duration::from_mins(1));
        let turns = self.order.judge(&client).await;
        client.revoke_lease(self.session.get()).await.expect("a lock has revoked the shared lease");
        self.reached.borrow_mut().add("turns in order", turns);
        for (fence, commit_ts) in self.fenced.take() {
            let successor = self.fences.borrow().range(fence + 1..).next().copied();
            assert!(
                successor.is_none_or(|it| commit_ts.0 < it),
                "holder {fence} has committed late"
            );
        }
        assert!(client.keep_alive(&self.ended.take()).await.unwrap().iter().all(Result::is_err));
        let snapshot = client.snapshot(At::Now).await.unwrap();
        for (start_ts, told) in self.outcomes.take() {
            let keys = pair(format!("paid/{start_ts}"));
            for found in snapshot.versions(&keys.each_ref().map(|key| Key::new(key))).await.unwrap()
            {
                assert_eq!(found.value.map(|_| found.commit_ts), told, "the outcome of {start_ts}");
            }
            assert_eq!(client.commit_outcome(start_ts, &keys[1]).await, Ok(told));
        }
        for (index, (key, _)) in snapshot.scan(seats()).await.unwrap().iter().enumerate() {
            assert!(
                key.starts_with(format!("seat/{index:04}").as_bytes()),
                "a seat is booked twice"
            );
        }
        let (begun, client) = (now(), client.with_lease_records());
        for range in [TxnRange::new(b"a/0", b"a/:"), TxnRange::new(BORDERS[3], lease_record::END)] {
            let page = async || client.snapshot(At::Now).await?.scan_page(&range).await;
            while let Some(left) = page().await.unwrap().pairs.pop() {
                assert!(begun.elapsed() < Duration::from_mins(1), "{left:?} stays");
                sleep(SECOND).await;
            }
        }
    }
}

fn seats() -> TxnScan {
    TxnScan { start: b"seat/".into(), end: b"seat0".into(), limit: usize::MAX }
}

fn play(seed: u64) -> Coverage {
    run(Config::new(seed), |simulation| {
        crate::support::store::choose_retention(seed);
        let mut random = Random::new(seed);
        let cores = [(); 3].map(|()| u16::try_from(1 + random.below(CORES_MAX)).unwrap());
        WITH_GATEWAYS.set(true);
        let cluster = Cluster::start_with(simulation, &cores, limits());
        cluster.wait_for_voters(REPLICAS);
        let (clients, stores) =
            (simulation.add_host("clients"), cluster.stores.iter().map(Store::address));
        let told = Rc::new(Observations { stores: stores.collect(), ..Observations::default() });
        simulation.block_on(async {
            let client = connect_with_retries(&told.stores).await;
            client.split_in(Zone::Transactional, &[b"m".into()]).await.unwrap();
            told.session.set(client.grant_lease(HOUR).await.unwrap());
            let call = |number| clients.spawn_core(CoreId(number), told.clone().call(number));
            let mut tasks: Vec<_> = (0..CALLERS).map(call).collect();
            let (border, shared) =
                (|random: &mut Random| BORDERS[random.index(4)].to_vec(), told.clone());
            let ends = move || shared.ends.get();
            let reshaper =
                reshape(told.stores.clone(), Zone::Transactional, random.fork(), border, ends);
            tasks.push(clients.spawn_core(CoreId(CALLERS), reshaper));
            let enough = async {
                sleep(LASTS).await;
                told.ends.set(true);
            };
            join!(inject_all_faults(&cluster, &clients, &told.ends, random), enough);
            for ended in join_all(tasks).await {
                ended.expect("the clients' host is up");
            }
            told.judge().await;
        });
        (0..cores.len()).for_each(|index| cluster.end_incarnation(index));
        told.count("seeds");
        told.reached.take()
    })
}

#[test]
fn leases_locks_and_outcomes_hold_under_all_faults() {
    let reached = seeds::play("leases_locks_and_outcomes_hold", FEW, u64::MAX, play);
    print!("{reached}");
    for what in [
        "commits of holders",
        "commits of former holders refused",
        "holders with a shared lease",
        "leases expired",
        "later keys of leases",
        "told committed",
        "told not committed",
        "seats booked",
        "turns in order",
        "waiters that gave up",
        "waiters that died",
    ] {
        assert!(reached.get("seeds") < FEW || reached.get(what) > 0, "there were no {what}");
    }
}
