//! Leases, free keys and outcomes for users with prefixes.

use super::{SECOND, assert_denied, with_secure};
use crate::support::client::{begin, read};
use crate::support::leases::{enter, put_leased};
use crate::support::security::{add_user, connect, of};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::lease_record::{LOCK_MARK, PREFIX, Record};
use pinion_client::{
    At, Changes, LeaseError, LockOptions, Operation, Transaction, TxnOptions, TxnRange, WatchFrom,
    WatchRange,
};
use pinion_runtime::sleep;
use pinion_security::Kind;
use std::cell::Cell;

#[test]
fn a_lease_is_its_users_and_the_administrators() {
    with_secure(1, async |cluster, admin| {
        add_user(admin, "all", &[], &[""]).await;
        let user = async |name| connect(cluster, of(Kind::Client, name)).await.unwrap();
        let (app, other) = (user("app").await, user("all").await);
        let lock = app.lock(b"m/lock", LockOptions::default().ttl(SECOND)).await.unwrap();
        let id = lock.lease().id();
        let foreign = LeaseError::Foreign(id);
        assert_eq!(other.keep_alive(&[id]).await, Ok(vec![Err(foreign)]));
        assert_eq!(other.revoke_lease(id).await, Err(foreign.into()));
        assert_eq!(other.describe_lease(id).await, Err(foreign.into()));
        assert_eq!(put_leased(&other, &["m/a"], id).await, Err(foreign.into()));
        assert_eq!(other.leases().await, Ok(vec![]));
        let forged = Changes::default().put(&Record::Member(id, b"x").key(), b"");
        assert_denied(other.atomic_write(forged).await, "the records of leases");
        assert_denied(put_leased(&app, &["p/a"], id).await, "write the key");
        assert_denied(user("reader").await.grant_lease(SECOND).await, "write any key");
        put_leased(admin, &["secret"], id).await.unwrap();
        sleep(5 * SECOND).await;
        let seen = app.describe_lease(id).await.unwrap();
        assert_eq!((seen.owner.as_str(), seen.keys), ("app", vec![b"m/lock".to_vec()]));
        let snapshot = app.snapshot(At::Now).await.unwrap();
        let member = async |key| snapshot.get(&Record::Member(id, key).key()).await;
        assert_eq!(member(b"m/lock").await, Ok(Some(LOCK_MARK.into())));
        assert_denied(member(b"secret").await, "read the key");
        admin.revoke_lease(id).await.unwrap();
        let late = begin(&app).await;
        late.demand_lease(id);
        assert_eq!(late.commit().await, Err(LeaseError::Ended(id).into()));
    });
}

#[test]
fn a_user_of_all_keys_has_no_right_under_the_prefix_of_leases() {
    with_secure(1, async |cluster, admin| {
        add_user(admin, "all", &[], &[""]).await;
        let user = connect(cluster, of(Kind::Client, "all")).await.unwrap();
        let mut watcher = user.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await.unwrap();
        let keys = [&b"mine"[..], b"keeps-a-secret"].map(|rest| [PREFIX, rest].concat());
        let both = Changes::default().put(&keys[0], b"").put(&keys[1], b"");
        let commit_ts = admin.atomic_write(both).await.unwrap();
        while watcher.mark() < commit_ts {
            assert_eq!(watcher.next().await.unwrap().events, []);
        }
        assert_denied(user.atomic_write(Changes::default().delete(&keys[0])).await, "of leases");
        let range = TxnRange::new(b"\xff", b"").limit(9);
        assert_eq!(begin(&user).await.lock_free(&range).await, Ok(vec![]));
        assert_eq!(user.delete_txn_range(b"\xff", b"").await, Ok(0));
        let refusal = user.grant_lease(SECOND).await.unwrap_err().to_string();
        assert!(refusal.contains("first lease") && !refusal.contains("secret"), "{refusal}");
        for (client, count) in [(&user, 0), (admin, 2)] {
            let page = client.snapshot(At::Now).await.unwrap().scan_page(&range).await;
            assert_eq!(page.unwrap().pairs.len(), count);
        }
    });
}

#[test]
fn a_line_takes_the_right_to_write_its_key_and_a_lease_of_ones_own() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let foreign = admin.grant_lease(3 * SECOND).await.unwrap();
        let own = app.grant_lease(3 * SECOND).await.unwrap();
        assert_denied(enter(&app, b"p/1", own).await, "write the key");
        assert_eq!(enter(&app, b"m/1", foreign).await, Err(LeaseError::Foreign(foreign).into()));
        assert_eq!(enter(&app, b"m/1", own).await, Ok(true));
        let _lock = app.lock(b"m/1", LockOptions::default()).await.unwrap();
        assert_eq!(app.describe_lease(own).await, Err(LeaseError::Ended(own).into()));
    });
}

#[test]
fn free_keys_and_outcomes_take_the_right_to_write() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let fill = begin(admin).await;
        assert_denied(app.commit_outcome(fill.start_ts(), b"p/1").await, "write the key");
        [b"m/1", b"m/2", b"p/1"].iter().try_for_each(|key| fill.put(*key, b"")).unwrap();
        fill.commit().await.unwrap();
        let consumer = begin(&app).await;
        consumer.delete(b"m/1").unwrap();
        let jobs = consumer.lock_free(&TxnRange::new(b"m/", b"m0").limit(1)).await;
        assert_eq!(jobs, Ok(vec![(b"m/2".to_vec(), "".into())]));
        assert_denied(consumer.lock_free(&TxnRange::new(b"p/", b"p0").limit(1)).await, "write all");
    });
}

#[test]
fn a_user_who_waits_for_a_lock_gets_the_true_answer() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let (lock, owner) =
            (app.lock(b"m/1", LockOptions::default()).await.unwrap(), begin(admin).await);
        owner.lock(&["m/1"]).await.unwrap();
        let late = begin(&app).await;
        late.put(b"m/1", b"late").unwrap();
        assert!(late.commit().await.unwrap_err().is_retryable());
        let unlock = async {
            sleep(4 * SECOND).await;
            drop(owner);
        };
        assert_eq!(join!(lock.release(), unlock).0, Ok(()));
        assert_eq!(read(admin, b"m/1").await, None);
    });
}

#[test]
fn a_users_check_counts_although_it_then_writes_the_key() {
    with_secure(1, async |cluster, admin| {
        let checker = begin(&connect(cluster, of(Kind::Client, "app")).await.unwrap()).await;
        checker.check(b"m/1").and(checker.put(b"m/1", b"late")).unwrap();
        begin(admin).await.rollback();
        admin.atomic_write(Changes::default().put(b"m/1", b"")).await.unwrap();
        assert!(checker.commit().await.unwrap_err().is_retryable());
    });
}

#[test]
fn a_users_transactions_commit_once_while_their_stores_die() {
    with_secure(1, async |cluster, admin| {
        let (ends, paid) = (Cell::new(false), Cell::new(0));
        let pay = async |_| {
            let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
            while !ends.get() {
                let add = async |it: &Transaction| it.compute(b"m/sum", Operation::add(1));
                let options = TxnOptions { timeout: 60 * SECOND, ..TxnOptions::default() };
                app.transact(options, add).await.unwrap();
                paid.set(paid.get() + 1);
            }
        };
        let kill = async {
            for index in 0..3 {
                let before = paid.get();
                while paid.get() < before + 200 {
                    sleep(SECOND / 100).await;
                }
                cluster.cut_power(index);
                cluster.restart(index, 2).await;
            }
            ends.set(true);
        };
        join!(join_all((0..8).map(pay)), kill);
        assert_eq!(read(admin, b"m/sum").await.unwrap(), paid.get().to_string().as_bytes());
    });
}

#[test]
fn a_reader_learns_the_leased_keys_of_its_prefix_and_no_others() {
    with_secure(1, async |cluster, admin| {
        add_user(admin, "all", &[""], &[]).await;
        let user = async |name| connect(cluster, of(Kind::Client, name)).await.unwrap();
        let reserved = [PREFIX, b"secret"].concat();
        // The order of the leases is not that of their keys.
        let first = admin.grant_lease(600 * SECOND).await.unwrap();
        put_leased(admin, &["m/d", "m/b", "a", "z"], first).await.unwrap();
        let second = admin.grant_lease(600 * SECOND).await.unwrap();
        put_leased(admin, &[&b"m/c"[..], b"m/a", b"m/b", b"m0", &reserved], second).await.unwrap();
        let snapshot = user("reader").await.snapshot(At::Now).await.unwrap();
        let all = user("all").await.snapshot(At::Now).await.unwrap();
        admin.revoke_lease(first).await.unwrap();

        let range = TxnRange::new(b"m/", b"m0");
        let expected = snapshot.scan_page(&range.clone().keys_only(true)).await.unwrap().pairs;
        assert_eq!(expected.len(), 4);
        for (bytes_max, page_count) in [(1, 4), (6, 2), (0, 1)] {
            let mut pages = Vec::new();
            let mut rest = Some(range.clone().bytes_max(bytes_max));
            while let Some(range) = rest {
                let page = snapshot.leased_keys(&range).await.unwrap();
                assert!(page.resume.as_ref().is_none_or(|key| key.starts_with(b"m/")));
                rest = range.after(&page);
                pages.push(page.pairs);
            }
            assert_eq!((pages.len(), &pages.concat()), (page_count, &expected));
        }
        assert_denied(snapshot.leased_keys(&TxnRange::new(b"m/", b"")).await, "one prefix");
        assert!(snapshot.leased_keys(&range.reverse(true)).await.is_err());
        let last = all.leased_keys(&TxnRange::new(b"z", b"")).await.unwrap();
        assert!(last.pairs.iter().map(|pair| &pair.key).eq([b"z"]), "{last:?}");
    });
}

#[test]
fn the_pages_of_a_large_lease_pass_the_keys_that_its_user_cannot_read() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let id = app.grant_lease(60 * SECOND).await.unwrap();
        let keys = |prefix: &str| -> Vec<Vec<u8>> {
            (0..1100).map(|number| format!("{prefix}{number:04}").into()).collect()
        };
        put_leased(&app, &keys("m/"), id).await.unwrap();
        put_leased(admin, &keys("a/"), id).await.unwrap();
        assert_eq!(app.describe_lease(id).await.unwrap().keys, keys("m/"));
    });
}

#[test]
fn the_locks_of_a_users_retry_guard_no_key() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let writer = begin(admin).await;
        writer.get(b"m/read").await.unwrap();
        let tries = Cell::new(0);
        let work = async |it: &Transaction| {
            it.batch_get(&[b"m/read".to_vec(), b"m/written".to_vec()]).await?;
            if tries.replace(tries.get() + 1) == 0 {
                admin.atomic_write(Changes::default().put(b"m/written", b"")).await?;
            }
            it.put(b"m/written", b"")
        };
        // With a bound on the tries, the second one locks all that the first has read.
        app.transact(TxnOptions { tries_max: 2, ..TxnOptions::default() }, work).await.unwrap();
        assert_eq!(tries.get(), 2);
        writer.delete(b"m/read").unwrap();
        writer.commit().await.unwrap();
    });
}
