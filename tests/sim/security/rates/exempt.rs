//! The calls that a limit never holds back, and what it does to transactions.

use super::super::{FAMILY, SECOND};
use super::{MS, counter, limit, open, retry_after, with_stores};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Single, Source, Step};
use pinion_capnp::txn::{Failure, ScanKeys};
use pinion_capnp::watch::{Next, WatchFrom, WatchRange};
use pinion_capnp::{ClientError, Operations, Scan};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, sleep};
use pinion_txn::lease::{LeaseAction, LeaseCall};
use pinion_txn::{Change, Key, Mutation};
use pinion_types::{Timestamp, TxnRefusal};

fn put(key: &[u8]) -> Vec<Mutation> {
    vec![Mutation::new(Key::new(key), Change::Put("v".into()))]
}

fn lease(action: LeaseAction) -> Single {
    Single::Lease(LeaseCall { action, user: String::new() })
}

#[track_caller]
fn assert_busy(answer: Result<ServerTxnResult, ClientError>) {
    let Ok(Err(Failure::Refused(TxnRefusal::Store(refusal)))) = answer else {
        panic!("{answer:?}")
    };
    retry_after::<()>(Err(refusal.into()));
}

#[test]
fn keep_alives_commits_and_rollbacks_pass_thousands_of_waiting_calls() {
    with_stores(&[1], async |cluster, admin| {
        let app = open(cluster, 0).await;
        let host = app.host().await.unwrap();
        let granted = host.call(lease(LeaseAction::Grant(10 * SECOND))).await;
        let Ok(Ok(Reply::Leases(granted))) = granted else { panic!("{granted:?}") };
        let id = granted.0[0].as_ref().unwrap().id;
        let [committing, leaving] = [(); 2].map(|()| host.begin(Begin::default()).unwrap());
        for (transaction, key) in [(&committing, b"m/c"), (&leaving, b"m/r")] {
            transaction.call(&Step::Lock(vec![Key::new(key)])).await.unwrap().unwrap();
        }
        limit(admin, Some(1), None).await;
        let flood = join_all((0..3000).map(|_| app.delete(FAMILY, b"m/a")));
        let exempt = async {
            sleep(50 * MS).await;
            let begun = now();
            let answers = join!(
                host.call(lease(LeaseAction::KeepAlive(vec![id]))),
                committing.call(&Step::Write(put(b"m/c"))),
                committing.call(&Step::Commit),
                leaving.call(&Step::Rollback),
                host.call(Single::Reserve),
                host.call(lease(LeaseAction::Revoke(id))),
            );
            for answer in <[_; 6]>::from(answers) {
                answer.unwrap().unwrap();
            }
            app.message_bytes_max().await.unwrap();
            assert!(begun.elapsed() < 200 * MS, "{:?}", begun.elapsed());
            assert!(app.calls_under_way() > 2990);
        };
        let (flood, ()) = join!(flood, exempt);
        assert_eq!(flood.iter().filter(|it| it.is_ok()).count(), 1);
    });
}

#[test]
fn each_method_is_refused_in_its_own_form_and_changes_nothing() {
    with_stores(&[1], async |cluster, admin| {
        let app = open(cluster, 0).await;
        let host = app.host().await.unwrap();
        limit(admin, None, Some(1000)).await;
        app.put(FAMILY, b"m/a", &vec![1; 100_000], None).await.unwrap();
        let (start, end) = (b"m/".to_vec(), b"m0".to_vec());
        let mut batch = Operations::default();
        batch.delete(FAMILY, b"m/a");
        let scan = Scan { start: start.clone(), end: end.clone(), limit: 1, ..Scan::default() };
        retry_after(app.scan(scan).await);
        retry_after(app.batch(batch).await);
        retry_after(app.batch_get(FAMILY, &[b"m/a".to_vec()]).await);
        retry_after(app.batch_delete(FAMILY, &[b"m/a".to_vec()]).await);
        retry_after(app.delete_range(FAMILY, &start, &end).await);
        retry_after(app.compare_and_swap(FAMILY, b"m/b", None, b"", None).await);
        retry_after(app.time_to_live(FAMILY, b"m/a").await);
        retry_after(app.ask_watch(&Next::new(WatchRange::raw_key(b"m/a"), WatchFrom::Now)).await);
        assert!(admin.get(FAMILY, b"m/a").await.unwrap().is_some());
        let (read_ts, source) = (Timestamp::ZERO, Source::default());
        let (limit, bytes_max, is_reverse, keys_only) = (1, 1, false, false);
        let scan = ScanKeys { start, end, read_ts, limit, bytes_max, is_reverse, keys_only };
        for call in [
            Single::Get(vec![Key::new(b"m/a")], read_ts, source),
            Single::DeleteRange(scan.start.clone(), scan.end.clone()),
            Single::Scan(scan.clone(), source),
            Single::AtomicWrite(put(b"m/a")),
            lease(LeaseAction::Grant(SECOND)),
            Single::Hold(pinion_capnp::txn::HoldCall::default()),
        ] {
            assert_busy(host.call(call).await);
        }
        // The commit behind a refused step must not go on without it.
        for first in
            [Step::Write(put(b"m/a")), Step::Scan(scan), Step::Lock(vec![Key::new(b"m/a")])]
        {
            let transaction = host.begin(Begin::default()).unwrap();
            let steps = [first, Step::Write(put(b"m/b")), Step::Commit];
            let answers = steps.map(|step| transaction.call(&step));
            drop(transaction);
            join_all(answers).await.into_iter().for_each(assert_busy);
        }
        let snapshot = admin.snapshot(pinion_client::At::Now).await.unwrap();
        assert_eq!(snapshot.get(b"m/b").await, Ok(None));
    });
}

#[test]
fn a_transaction_with_work_done_waits_longer_and_can_leave_at_once() {
    with_stores(&[1], async |cluster, admin| {
        let app = open(cluster, 0).await;
        let (host, get) = (app.host().await.unwrap(), Step::Get(vec![Key::new(b"m/a")]));
        let [patient, leaving] = [(); 2].map(|()| host.begin(Begin::default()).unwrap());
        for transaction in [&patient, &leaving] {
            transaction.call(&get).await.unwrap().unwrap();
        }
        limit(admin, None, Some(10_000)).await;
        app.put(FAMILY, b"m/a", &vec![1; 20_000], None).await.unwrap();
        let begun = now();
        let (read, rollback) = join!(leaving.call(&get), leaving.call(&Step::Rollback));
        assert_eq!(read, Ok(Err(TxnRefusal::RolledBack.into())));
        assert_eq!(rollback, Ok(Ok(Reply::Done)));
        assert!(begun.elapsed() < 50 * MS);
        // Dropping a read sends `Finish`. Without that, the store would refuse it later.
        assert!(timeout(20 * MS, app.get(FAMILY, b"m/a")).await.is_none());

        let steps = [get, Step::Write(put(b"m/a")), Step::Commit, Step::Rollback];
        let answers = join_all(steps.map(|step| patient.call(&step))).await;
        assert!(matches!(answers[2], Ok(Ok(Reply::Committed(_)))), "{answers:?}");
        assert!(matches!(answers[3], Ok(Err(Failure::Refused(TxnRefusal::Committed(_))))));
        assert!(begun.elapsed() > 1800 * MS);
        assert_eq!(counter(cluster, "calls_limit_refused_total"), 0);
    });
}
