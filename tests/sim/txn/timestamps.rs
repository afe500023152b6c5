//! Timestamps while the stores that issue them fail, one after the other.

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::regions::{STORES, next_oracle};
use crate::support::seeds;
use crate::support::store::REPLICAS;
use futures_util::future::join_all;
use pinion_capnp::txn::{GetTimestamps, TIMESTAMPS_MAX};
use pinion_client::{Error, Timestamp, TxnOptions};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::AddAssign;
use std::time::Duration;

const CLIENTS: usize = 3;
/// How often the leader fails with each seed.
const FAILURES: u64 = 10;
/// How far a wall clock is set forward.
const JUMP: Duration = Duration::from_hours(1);
/// A new oracle begins at the upper bound of the one before, which is so far ahead at most.
const AHEAD_MS: u64 = 1000;
/// How long nobody may get a timestamp: a client gives a store a second to answer, and an election
/// can need several rounds.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// What a campaign has seen.
#[derive(Debug, Default)]
struct TimestampCoverage {
    timestamps: usize,
    /// How often another store took over.
    takeovers: u64,
    /// The longest time in which nobody got a timestamp.
    silence: Duration,
}

impl AddAssign for TimestampCoverage {
    fn add_assign(&mut self, other: Self) {
        self.timestamps += other.timestamps;
        self.takeovers += other.takeovers;
        self.silence = self.silence.max(other.silence);
    }
}

/// All timestamps that anybody has got.
#[derive(Default)]
struct IssuedTimestamps {
    all: RefCell<BTreeSet<Timestamp>>,
    latest: Cell<Timestamp>,
    last_at: Cell<Option<pinion_runtime::Instant>>,
    silence: Cell<Duration>,
}

impl IssuedTimestamps {
    /// Takes a timestamp. It must be above all that anybody had when it was asked for.
    async fn take(&self, client: &Client) {
        let before = self.latest.get();
        let Ok(ts) = client.timestamp().await else { return };
        assert!(ts > before, "{ts} was issued after {before}");
        assert!(self.all.borrow_mut().insert(ts), "{ts} was issued twice");
        self.latest.set(self.latest.get().max(ts));
        if let Some(last_at) = self.last_at.replace(Some(now())) {
            self.silence.set(self.silence.get().max(last_at.elapsed()));
        }
    }

    /// Waits until somebody gets another one.
    async fn wait_for_next(&self) {
        let (before, begun) = (self.latest.get(), now());
        while self.latest.get() == before {
            assert!(begun.elapsed() < SILENCE_MAX, "nobody gets a timestamp any more");
            sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Lets the store fail that issues timestamps, until another one does.
async fn replace_oracle(cluster: &Cluster<'_>) {
    let index = next_oracle(cluster, None).await;
    let host = &cluster.stores[index].host;
    let kind = random_u64() % 3;
    let fault = ["loses its power", "is cut off", "is paused"][usize::try_from(kind).unwrap()];
    log::debug!("-- store {}, which issues timestamps, {fault}", Store::id(index));
    match kind {
        0 => {
            cluster.cut_power(index);
            next_oracle(cluster, Some(index)).await;
            cluster.restart(index, 2).await;
        }
        1 => {
            for other in (0..STORES).filter(|other| *other != index) {
                cluster.simulation.partition(host, &cluster.stores[other].host);
            }
            next_oracle(cluster, Some(index)).await;
            cluster.simulation.heal_all();
        }
        _ => {
            host.pause();
            next_oracle(cluster, Some(index)).await;
            host.resume();
        }
    }
    sleep(Duration::from_millis(random_u64() % 500)).await;
}

fn play(seed: u64) -> TimestampCoverage {
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start(simulation, &[2; STORES]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async {
            let (issued, ends) = (IssuedTimestamps::default(), Cell::new(false));
            let take = async || {
                let client = connect(&cluster).await;
                while !ends.get() {
                    issued.take(&client).await;
                    sleep(Duration::from_micros(random_u64() % 10_000)).await;
                }
            };
            let first = connect(&cluster).await.timestamp().await.unwrap();
            let begun = now();
            let fail = async {
                // One clock of three is wrong.
                let clock = usize::try_from(seed).unwrap() % STORES;
                cluster.stores[clock].host.put_wall_clock_forward(JUMP);
                for _ in 0..FAILURES {
                    replace_oracle(&cluster).await;
                    issued.wait_for_next().await;
                }
                sleep(Duration::from_secs(1)).await;
                ends.set(true);
            };
            futures_util::join!(join_all((0..CLIENTS).map(|_| take())), fail);
            let passed = u64::try_from(begun.elapsed().as_millis()).unwrap();
            let ahead = issued.latest.get().physical_ms() - first.physical_ms();
            assert!(ahead < passed + (1 + FAILURES) * AHEAD_MS, "{ahead} ms in {passed} ms");
            let timestamps = issued.all.borrow().len();
            TimestampCoverage { timestamps, takeovers: FAILURES, silence: issued.silence.get() }
        })
    })
}

#[test]
fn timestamps_are_in_order_while_their_oracles_fail() {
    let reached: TimestampCoverage = seeds::play("timestamps_are_in_order", 10, 1000, play);
    println!("{reached:?}");
    assert!(reached.timestamps as u64 > 100 * reached.takeovers, "{reached:?}");
    assert!(reached.silence < SILENCE_MAX, "{reached:?}");
}

/// Pauses the store that issues timestamps, asks it for one, and resumes it when another store has
/// issued some.
fn wake_replaced_oracle(seed: u64) {
    run(Config::new(seed), |simulation| {
        let cluster = Cluster::start(simulation, &[1; STORES]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async {
            let index = next_oracle(&cluster, None).await;
            let connection = cluster.client(index).await;
            let ask = async |connection: &pinion_capnp::Client| {
                connection.ask_txn(&GetTimestamps { count: 1 }).await
            };
            ask(&connection).await.unwrap();
            cluster.stores[index].host.pause();
            let replace = async {
                let successor = cluster.client(next_oracle(&cluster, Some(index)).await).await;
                let issued = ask(&successor).await.unwrap();
                cluster.stores[index].host.resume();
                issued.first
            };
            let (late, issued) = futures_util::join!(ask(&connection), replace);
            if let Ok(late) = late {
                assert!(late.first > issued, "{} was issued after {issued}", late.first);
            }
        });
    });
}

#[test]
fn a_store_that_wakes_up_issues_no_timestamp_below_those_of_its_successor() {
    (1..20).for_each(wake_replaced_oracle);
}

/// Runs `work` while all stores but the first are paused for `outage`, so that there is no oracle.
fn without_oracle(outage: Duration, work: impl AsyncFnOnce(&Client) + Send) {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; STORES]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            cluster.stores[1..].iter().for_each(|store| store.host.pause());
            sleep(Duration::from_secs(3)).await;
            let resume = async {
                sleep(outage).await;
                cluster.stores[1..].iter().for_each(|store| store.host.resume());
            };
            futures_util::join!(work(&client), resume);
        });
    });
}

#[test]
fn a_transaction_waits_for_the_oracle_until_its_own_deadline() {
    without_oracle(Duration::from_secs(25), async |client| {
        let write = async |seconds: u64| {
            let timeout = Duration::from_secs(seconds);
            let begun = now();
            let options = TxnOptions { timeout, ..TxnOptions::default() };
            let done = client.transact(options, async |it| it.put(b"k", b"v")).await;
            (done, begun.elapsed())
        };
        let ((patient, _), (impatient, took)) = futures_util::join!(write(60), write(15));
        assert_eq!(patient, Ok(()));
        assert!(matches!(impatient, Err(Error::TimedOut { .. })), "{impatient:?}");
        assert!((14..=15).contains(&took.as_secs()), "{took:?}");
    });
}

#[test]
fn a_short_timeout_ends_no_other_callers_wait_for_a_timestamp() {
    without_oracle(Duration::from_secs(2), async |client| {
        let impatient = client.with_timeout(Duration::from_millis(500));
        let (first, second) = futures_util::join!(impatient.timestamp(), client.timestamp());
        assert!(matches!(first, Err(Error::TimedOut { .. })), "{first:?}");
        second.unwrap();
    });
}

#[test]
fn callers_that_share_a_question_get_their_own_timestamps() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1; STORES]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            // The larger ones do not fit the question of the others.
            let counts = [3, 1, 16, TIMESTAMPS_MAX - 19, 2, TIMESTAMPS_MAX];
            let ranges = join_all(counts.map(|count| client.timestamps(count))).await;
            let mut latest = Timestamp::ZERO;
            for (range, count) in ranges.into_iter().zip(counts) {
                let (first, last) = range.unwrap().into_inner();
                assert!(first > latest, "{first} was issued after {latest}");
                assert_eq!(last.0 - first.0 + 1, u64::from(count));
                latest = last;
            }
            assert!(client.timestamp().await.unwrap() > latest);
            for count in [0, TIMESTAMPS_MAX + 1] {
                let refused = client.timestamps(count).await.unwrap_err().to_string();
                assert!(refused.contains("1 to 65536 timestamps"), "{refused}");
            }
        });
    });
}
