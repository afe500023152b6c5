//! The Rust client of a user with prefixes, whose transactions and watches a store runs.

use super::{FAMILY, SECOND, with_plain, with_secure};
use crate::support::security::{add_user, connect, of, set_mode, subject};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::{Client as Connection, RawCall, RawReply, RawRequest};
use pinion_client::{
    At, Changes, Error, EventKind, LockWaitError, Operation, Scan, Transaction, TxnOptions,
    TxnScan, WatchFrom, WatchRange, Zone,
};
use pinion_runtime::{now, random_u64, sleep};
use pinion_security::{Credentials, Kind, Mode};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

fn account(number: u64) -> Vec<u8> {
    format!("m/{}", number % 5).into_bytes()
}

fn number(value: &[u8]) -> i64 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

async fn transfer(transaction: &Transaction) -> Result<(), Error> {
    let from = random_u64() % 5;
    transaction.set_pessimistic(random_u64().is_multiple_of(3));
    transaction.get(b"p/rate").await?;
    for (key, amount) in [(account(from), -1), (account(from + 1), 1)] {
        let balance = transaction.get(&key).await?.map_or(0, |value| number(&value));
        transaction.put(&key, (balance + amount).to_string().as_bytes())?;
    }
    transaction.compute(b"m/count", Operation::add(1))
}

#[test]
fn a_bank_stays_whole_while_the_stores_that_run_its_transactions_fail() {
    for seed in crate::support::seeds::fixed(1..=2) {
        with_secure(seed, async |cluster, admin| {
            admin.split_in(Zone::Transactional, &[account(2), b"n".into()]).await.unwrap();
            let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
            let (ends, done, unknown) = (Cell::new(false), Cell::new(0), Cell::new(0));
            let caller = async |_| {
                while !ends.get() {
                    let options = TxnOptions { timeout: 30 * SECOND, ..TxnOptions::default() };
                    match app.transact(options, transfer).await {
                        Ok(()) => done.update(|count| count + 1),
                        Err(Error::Undetermined(_)) => unknown.update(|count| count + 1),
                        Err(error) => panic!("{error}"),
                    }
                    sleep(SECOND / 20).await;
                }
            };
            let faults = async {
                for index in 0..3 {
                    sleep(2 * SECOND).await;
                    cluster.end_incarnation(index);
                    cluster.stores[index].host.kill();
                    sleep(2 * SECOND).await;
                    cluster.restart(index, 2).await;
                }
                ends.set(true);
            };
            join!(join_all((0..4).map(caller)), faults);
            let all = TxnScan { start: b"m/".into(), end: b"m0".into(), limit: 100 };
            let mut pairs = app.snapshot(At::Now).await.unwrap().scan(all).await.unwrap();
            let (count, done) = (number(&pairs.pop().unwrap().1), done.get());
            assert!(done > 50 && (done..=done + unknown.get()).contains(&count), "{done}, {count}");
            assert_eq!(pairs.iter().map(|(_, value)| number(value)).sum::<i64>(), 0);
        });
    }
}

#[test]
fn a_transaction_has_its_snapshot_its_own_writes_and_its_isolation() {
    with_secure(1, async |cluster, _| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let begin = async || app.begin(TxnOptions::default()).await.unwrap();
        for is_serializable in [false, true] {
            app.delete_txn_range(b"m/", b"m0").await.unwrap();
            let transaction = begin().await;
            let written = app.atomic_write(Changes::default().put(b"m/a", b"1")).await.unwrap();
            assert!(transaction.start_ts() < written);
            assert_eq!(transaction.get(b"m/a").await.unwrap(), None);
            transaction.put(b"m/b", b"2").unwrap();
            let all = TxnScan { start: b"m/".into(), end: b"m0".into(), limit: 9 };
            assert_eq!(transaction.scan(all).await.unwrap(), [(b"m/b".into(), "2".into())]);
            transaction.set_serializable(is_serializable);
            let failure = transaction.commit().await.err();
            assert_eq!(failure.map(|error| error.is_retryable()), is_serializable.then_some(true));
        }
        let (large, keys) = (begin().await, (0..1000).map(|it| format!("m/k{it}").into_bytes()));
        let keys: Vec<_> = keys.collect();
        keys.iter().try_for_each(|key| large.put(key, &[7; 100])).unwrap();
        large.commit().await.unwrap();
        let locking = begin().await;
        app.atomic_write(Changes::default().put(b"m/a", b"3")).await.unwrap();
        assert_eq!(locking.lock(&[b"m/a"]).await.unwrap(), [Some("3".into())]);
        assert!(locking.batch_get(&keys).await.unwrap().iter().all(Option::is_some));
    });
}

#[test]
fn scans_and_watches_go_over_regions_that_begin_outside_of_the_prefix() {
    with_secure(1, async |cluster, admin| {
        admin.split_in(Zone::Raw, &[b"k".into()]).await.unwrap();
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let mut watcher = app.watch(&WatchRange::raw(b"m/", b"m0"), WatchFrom::Now).await.unwrap();
        let keys: Vec<_> = (0..5).map(account).collect();
        for (key, border) in keys.iter().zip(["l", "m/2", "m/4", "o", "z"]) {
            app.put(FAMILY, key, b"", None).await.unwrap();
            admin.split_in(Zone::Raw, &[border.into()]).await.unwrap();
        }
        let mut seen = Vec::new();
        while seen.len() < keys.len() {
            seen.extend(watcher.next().await.unwrap().events.into_iter().map(|event| event.key));
        }
        seen.sort();
        assert_eq!(seen, keys);
        let fresh = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let scan = Scan {
            start: b"m/".into(),
            end: b"m0".into(),
            limit: 9,
            reverse: true,
            ..Scan::default()
        };
        let page = fresh.scan(scan).await.unwrap();
        assert!(
            page.pairs.iter().map(|(key, _)| key).eq(keys.iter().rev()) && page.resume.is_none()
        );
        let bounds =
            |info: pinion_client::RegionInfo| [info.region.start, info.region.end].concat();
        let regions: Vec<_> = fresh.regions().await.unwrap().into_iter().map(bounds).collect();
        assert_eq!(regions, ["rm/rm/2", "rm/2rm/4", "rm/4rm0", "rp/rp0"].map(str::as_bytes));
    });
}

#[test]
fn a_reader_locks_no_key_by_reading_it() {
    use pinion_capnp::txn::server_txn::{Begin, Step};
    with_secure(1, async |cluster, admin| {
        let (address, reader) = (cluster.stores[0].address(), of(Kind::Client, "reader"));
        let store = pinion_capnp::Client::connect_with(address, &reader).await.unwrap();
        let mut options = Begin::within(60 * SECOND);
        options.is_pessimistic = true;
        let transaction = store.host().await.unwrap().begin(options).unwrap();
        let get = Step::Get(vec![pinion_txn::Key::new(b"m/a")]);
        for step in [&get, &Step::Restart, &get, &Step::Restart, &get] {
            transaction.call(step).await.unwrap().unwrap();
            let write = admin.with_timeout(2 * SECOND);
            write.atomic_write(Changes::default().put(b"m/a", b"1")).await.unwrap();
        }
    });
}

#[test]
fn a_user_that_has_connected_without_tls_goes_on_when_the_cluster_changes() {
    for seed in crate::support::seeds::fixed(1..=3) {
        with_plain(seed, 3, async |cluster| {
            let anybody = connect(cluster, Credentials::default()).await.unwrap();
            add_user(&anybody, "app", &["p/"], &["m/"]).await;
            anybody.split_in(Zone::Transactional, &[account(2)]).await.unwrap();
            let (own, ends, done) = (Credentials::default(), Cell::new(false), Cell::new(0));
            own.simulate(Some(subject(Kind::Client, "app")), Mode::Both);
            let app = connect(cluster, own).await.unwrap();
            let range = WatchRange::txn(b"m/count", b"m/d");
            let mut watcher = app.watch(&range, WatchFrom::Now).await.unwrap();
            let caller = async |_| {
                while !ends.get() {
                    app.transact(TxnOptions::default(), transfer).await.unwrap();
                    done.update(|count| count + 1);
                    sleep(SECOND / 10).await;
                }
            };
            let change = async {
                for mode in [Mode::Both, Mode::Tls] {
                    for index in 0..3 {
                        sleep(SECOND).await;
                        set_mode(index, mode);
                    }
                }
                sleep(11 * SECOND).await;
                ends.set(true);
            };
            let mut counts = BTreeSet::new();
            let mut read = async || {
                for event in watcher.next().await.unwrap().events {
                    let EventKind::Put(value) = event.kind else { panic!("{event:?}") };
                    counts.insert(number(&value));
                }
                i64::try_from(counts.len()).unwrap()
            };
            let watch = async {
                while !ends.get() {
                    read().await;
                }
            };
            join!(join_all((0..4).map(caller)), change, watch);
            let deadline = now() + 10 * SECOND;
            while read().await < done.get() {
                assert!(now() < deadline, "the watch has lost a change");
            }
            assert!(counts.into_iter().eq(1..=done.get()));
        });
    }
}

#[test]
fn a_scan_has_the_times_to_live_on_request_whichever_store_is_asked() {
    with_secure(1, async |cluster, admin| {
        for (key, seconds) in [(b"m/a", Some(100)), (b"m/b", None), (b"m/c", Some(200))] {
            admin.put(FAMILY, key, b"v", seconds.map(|it| it * SECOND)).await.unwrap();
        }
        admin.split_in(Zone::Raw, &[b"m/b".into()]).await.unwrap();
        let credentials = of(Kind::Client, "app");
        let scan = Scan { start: b"m/".into(), end: b"m0".into(), ..Scan::default() };
        let app = connect(cluster, credentials.clone()).await.unwrap();
        assert_eq!(app.scan(scan.clone()).await.unwrap().pairs.ttls_ms(), None);
        let mut pages = vec![app.scan_with_ttls(scan.clone()).await.unwrap()];
        let request = RawRequest::new(RawCall::ScanWithTtls(scan));
        for store in &cluster.stores[..3] {
            let store = Connection::connect_with(store.address(), &credentials).await.unwrap();
            let Ok(RawReply::Page(page)) = store.call(&request).await else { panic!("no page") };
            pages.push(page);
        }
        for page in pages {
            let hundreds = page.pairs.ttls_ms().unwrap().iter().map(|ms| (ms + 50_000) / 100_000);
            assert_eq!(hundreds.collect::<Vec<_>>(), [1, 0, 2]);
            let now_ms = u64::try_from(pinion_runtime::wall_clock().as_millis()).unwrap();
            let expiries = page.pairs.expiries_ms().unwrap().iter();
            let hundreds = expiries.map(|ms| (ms.saturating_sub(now_ms) + 50_000) / 100_000);
            assert_eq!(hundreds.collect::<Vec<_>>(), [1, 0, 2]);
        }
    });
}

#[test]
fn a_transaction_goes_on_after_the_limit_of_a_wait_for_a_lock() {
    with_secure(1, async |cluster, _| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let owner = app.begin(TxnOptions::default()).await.unwrap();
        owner.lock(&["m/a"]).await.unwrap();
        let work = async |transaction: &Transaction| {
            let held = transaction.lock_within(&["m/a"], SECOND / 10).await.unwrap_err();
            transaction.lock_within(&["m/b"], Duration::ZERO).await?;
            transaction.put(b"m/b", b"").map(|()| held)
        };
        let held = app.transact(TxnOptions::default(), work).await.unwrap();
        assert_eq!(held, Error::LockWait(LockWaitError::WaitLimit(b"m/a".into())));
        let denied = owner.lock_within(&["p/a"], Duration::ZERO).await.unwrap_err();
        assert!(matches!(denied, Error::Denied(_)), "{denied}");
    });
}
