//! Limits on a user's calls and bytes a second.

mod causes;
mod exempt;
mod holders;
mod retries;
mod scans;
mod watches;

use super::{FAMILY, SECOND};
use crate::support::cluster::{Cluster, Store};
use crate::support::security::{add_user, connect, of, set_mode};
use crate::support::store::{GATES, WITH_GATEWAYS};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::{Client as Connection, ClientError, Operations, Refusal};
use pinion_client::{Cluster as Client, Transaction, TxnOptions, WatchFrom, WatchRange};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_security::table::Change;
use pinion_security::{Kind, Mode, UserLimit};
use pinion_shard::Measured;
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);

/// Runs something with secure stores of so many cores. The user `app` may write `m/`.
fn with_stores(cores: &[u16], test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        WITH_GATEWAYS.set(true);
        GATES.set(Some(Vec::new()));
        let cluster = Cluster::start(simulation, cores);
        cluster.wait_for_voters(cores.len());
        simulation.block_on(async {
            for mode in [Mode::Both, Mode::Tls] {
                (0..cores.len()).for_each(|index| set_mode(index, mode));
            }
            sleep(3 * SECOND).await;
            let admin = connect(&cluster, of(Kind::Admin, "admin")).await.unwrap();
            add_user(&admin, "app", &[], &["m/"]).await;
            test(&cluster, &admin).await;
        });
    });
}

async fn limit(admin: &Client, calls: Option<u64>, bytes: Option<u64>) {
    let change = Change::SetLimit("app".into(), UserLimit::new(calls, bytes, false));
    admin.change_access(change).await.unwrap();
}

/// A connection of `app` to a core of the first store.
async fn open(cluster: &Cluster<'_>, core: u16) -> Connection {
    let mut address = cluster.stores[0].address();
    address.set_port(address.port() + core);
    Connection::connect_with(address, &of(Kind::Client, "app")).await.unwrap()
}

/// The sum of a counter over all cores.
fn counter(cluster: &Cluster<'_>, name: &str) -> u64 {
    let cores = cluster.stores.iter().flat_map(Store::shards);
    let samples = cores.flat_map(|core| core.report().samples);
    let count = |value| if let Measured::Count(count) = value { count } else { 0 };
    samples.filter(|sample| sample.name == name).map(|sample| count(sample.value)).sum()
}

#[track_caller]
fn retry_after<T: std::fmt::Debug>(outcome: Result<T, ClientError>) -> Duration {
    match outcome {
        Err(ClientError::Refused(Refusal::RateLimited { retry_after })) => retry_after,
        other => panic!("the call was not refused by the limit: {other:?}"),
    }
}

/// Has each caller repeat its call, and returns the successes in four seconds after the first.
/// `call` gets the caller's number, and returns whether it has succeeded.
async fn count(callers: usize, call: impl AsyncFn(usize) -> bool) -> Vec<u64> {
    let window = now() + SECOND..now() + 5 * SECOND;
    let repeat = async |caller| {
        let mut done = 0;
        while now() < window.end {
            done += u64::from(call(caller).await && window.contains(&now()));
        }
        done
    };
    join_all((0..callers).map(repeat)).await
}

#[track_caller]
fn assert_rate(what: &str, counts: &[u64], units: u64, limit: u64) {
    let per_mille = counts.iter().sum::<u64>() * units * 1000 / (4 * limit);
    println!("{what}: {per_mille} per mille of the limit");
    assert!((950..=1020).contains(&per_mille), "{what}: {per_mille} per mille of the limit");
}

/// Whether the call has succeeded. After `serverBusy` it pauses as a client would.
async fn is_done<T: std::fmt::Debug>(outcome: Result<T, ClientError>) -> bool {
    let is_done = outcome.is_ok();
    if !is_done {
        sleep(retry_after(outcome).min(SECOND)).await;
    }
    is_done
}

#[test]
fn a_hundred_connections_to_eight_cores_share_one_limit() {
    with_stores(&[8], async |cluster, admin| {
        let value = vec![7; 16 << 10];
        admin.put(FAMILY, b"m/large", &value, None).await.unwrap();
        for cores in [8, 1] {
            let all = join_all((0..100).map(|it| open(cluster, it % cores))).await;
            let get = async |caller: usize, key: &[u8]| {
                is_done(all[caller % 100].get(FAMILY, key).await).await
            };
            limit(admin, Some(300), None).await;
            let counts = count(100, async |caller| get(caller, b"m/none").await).await;
            assert_rate(&format!("calls on {cores} cores"), &counts, 1, 300);
            assert!(counts.iter().all(|count| (11..=13).contains(count)), "{counts:?}");
            // These callers wait for too long, and most are refused.
            limit(admin, Some(100), None).await;
            let counts = count(200, async |caller| get(caller, b"m/none").await).await;
            assert_rate(&format!("refused calls on {cores} cores"), &counts, 1, 100);

            limit(admin, Some(10_000), Some(2 << 20)).await;
            let counts = count(200, async |caller| get(caller, b"m/large").await).await;
            assert_rate(&format!("bytes read on {cores} cores"), &counts, 16 << 10, 2 << 20);
            limit(admin, None, Some(1 << 20)).await;
            let put = async |caller: usize| {
                is_done(all[caller].put(FAMILY, b"m/put", &value, None).await).await
            };
            let counts = count(100, put).await;
            assert_rate(&format!("bytes written on {cores} cores"), &counts, 16 << 10, 1 << 20);
        }
    });
}

#[test]
fn direct_forwarded_and_batched_calls_count_once() {
    with_stores(&[2, 1, 1], async |cluster, admin| {
        admin.put(FAMILY, b"m/a", b"", None).await.unwrap();
        limit(admin, Some(200), None).await;
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let get = async |_| app.get(FAMILY, b"m/a").await.unwrap().is_some();
        assert_rate("shared calls", &count(3, get).await, 1, 200);
        let keys = [b"m/a", b"m/b"].map(|key| key.to_vec());
        let batch = async |_| app.batch_get(FAMILY, &keys).await.unwrap().len() == 2;
        assert_rate("batches", &count(2, batch).await, 2, 200);
        // Two of the stores forward, and the third has a limit of its own.
        let credentials = of(Kind::Client, "app");
        let at_each_store = cluster.stores.iter().map(async |store| {
            let app = Connection::connect_with(store.address(), &credentials).await.unwrap();
            let get = async |_| is_done(app.get(FAMILY, b"m/a").await).await;
            assert_rate("calls at one of three stores", &count(2, get).await, 1, 200);
        });
        join_all(at_each_store).await;
    });
}

#[test]
fn a_flood_does_not_starve_its_users_other_callers_and_reconnecting_gains_nothing() {
    with_stores(&[2], async |cluster, admin| {
        limit(admin, Some(100), None).await;
        let (flood, modest) = (open(cluster, 0).await, open(cluster, 1).await);
        let flooding = count(300, async |_| is_done(flood.get(FAMILY, b"m/a").await).await);
        let asking = async {
            for _ in 0..40 {
                sleep(100 * MS).await;
                let begun = now();
                modest.get(FAMILY, b"m/a").await.unwrap();
                assert!(begun.elapsed() < 30 * MS, "{:?}", begun.elapsed());
            }
        };
        join!(flooding, asking);
        let anew = async |_| is_done(open(cluster, 0).await.get(FAMILY, b"m/a").await).await;
        assert_rate("new connections", &count(4, anew).await, 1, 100);
    });
}

#[test]
fn a_large_value_passes_as_a_debt_which_only_a_new_limit_forgives() {
    with_stores(&[1], async |cluster, admin| {
        let app = open(cluster, 0).await;
        limit(admin, None, Some(50_000)).await;
        app.put(FAMILY, b"m/a", &vec![1; 250_000], None).await.unwrap();
        let begun = now();
        let pause = retry_after(app.put(FAMILY, b"m/b", b"", None).await);
        assert!((500 * MS..510 * MS).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        assert!((4300 * MS..4500 * MS).contains(&pause), "{pause:?}");
        assert_eq!(admin.get(FAMILY, b"m/b").await, Ok(None));
        let due = now() + pause;

        add_user(admin, "other", &[], &["o/"]).await;
        let begun = now();
        retry_after(open(cluster, 0).await.with_timeout(90 * MS).get(FAMILY, b"m/b").await);
        assert!(begun.elapsed() < 45 * MS, "it is refused well before its deadline");
        sleep(due.since(now())).await;
        app.get(FAMILY, b"m/a").await.unwrap();
        assert!(now().since(due) < 20 * MS, "the refused calls have cost nothing");

        retry_after(app.get(FAMILY, b"m/b").await);
        let raise = Change::SetLimit("app".into(), UserLimit::new(None, Some(50_001), false));
        for change in [raise, Change::RemoveLimit("app".into())] {
            let mut waiting = pin!(app.get(FAMILY, b"m/a"));
            assert!(timeout(100 * MS, waiting.as_mut()).await.is_none(), "before {change:?}");
            admin.change_access(change).await.unwrap();
            waiting.await.unwrap();
        }
        assert_eq!(counter(cluster, "calls_limit_refused_total"), 3);
        assert_eq!(counter(cluster, "calls_limit_delayed_total"), 5);

        limit(admin, Some(1), Some(1)).await;
        admin.change_access(Change::SetUser("app".into(), ["admin".into()].into())).await.unwrap();
        let app = open(cluster, 0).await;
        join_all((0..20).map(async |_| app.get(FAMILY, b"m/b").await.unwrap())).await;
    });
}

#[test]
fn slowed_writes_keep_their_order_and_a_load_waits_as_long_as_it_must() {
    with_stores(&[2], async |cluster, admin| {
        let app = open(cluster, 1).await;
        limit(admin, Some(100), None).await;
        // Long values do not go through the core's queue.
        let value = |number: u8| vec![number; if number.is_multiple_of(3) { 9000 } else { 1 }];
        let put = async |number| app.put(FAMILY, b"m/a", &value(number), None).await;
        let outcomes = join_all((0..100).map(put)).await;
        let done = outcomes.iter().take_while(|it| it.is_ok()).count();
        assert!((55..=65).contains(&done), "{done}");
        outcomes[done..].iter().for_each(|it| _ = retry_after(it.clone()));
        let last = admin.get(FAMILY, b"m/a").await.unwrap().unwrap();
        assert_eq!(usize::from(last[0]), done - 1);

        let (begun, mut load) = (now(), app.bulk_load(FAMILY, None).await.unwrap());
        for number in 0..4 {
            let mut chunk = Operations::default();
            (0..200).for_each(|key| chunk.put(FAMILY, &[b'm', b'/', key], &[number], None));
            load.put(&chunk).await.unwrap();
        }
        assert_eq!(load.done().await, Ok(800));
        assert!(begun.elapsed() > 5900 * MS);
        assert_eq!(admin.get(FAMILY, b"m/a").await.unwrap().unwrap()[..], [3]);
    });
}

#[test]
fn the_rust_client_gets_no_unknown_outcome_from_a_limit() {
    with_stores(&[2], async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let mut watcher = app.watch(&WatchRange::raw_key(b"m/w"), WatchFrom::Now).await.unwrap();
        limit(admin, None, Some(100_000)).await;
        // Each of these is more than the limit allows in a second.
        let value = vec![1; 200_000];
        for _ in 0..3 {
            let work = async |transaction: &Transaction| {
                transaction.get(b"m/t").await?;
                transaction.put(b"m/t", &value)
            };
            app.transact(TxnOptions::default(), work).await.unwrap();
        }
        admin.put(FAMILY, b"m/w", b"", None).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().events.len(), 1);
        limit(admin, None, Some(5000)).await;
        app.put(FAMILY, b"m/a", &value, None).await.unwrap();
        let failures = Cell::new(0);
        let write = async |delay: u32| {
            sleep(delay * 50 * MS).await;
            let options = TxnOptions::default();
            let commit = app.transact(options, async |it: &Transaction| it.put(b"m/b", b""));
            let (raw, commit) = join!(app.put(FAMILY, b"m/b", b"", None), commit);
            for error in [raw.unwrap_err(), commit.unwrap_err()] {
                assert!(!error.is_undetermined(), "{error}");
                failures.update(|count| count + u32::from(error.to_string().contains("busy")));
            }
        };
        join_all((0..4).map(write)).await;
        assert_eq!(failures.get(), 8, "the errors name their cause");
        // An import waits for the rest of the debt.
        app.set_waits_for_limit(true);
        let begun = now();
        app.put(FAMILY, b"m/b", b"", None).await.unwrap();
        assert!(begun.elapsed() > 20 * SECOND);
    });
}
