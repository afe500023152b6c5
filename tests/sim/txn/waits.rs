//! Work that waits holds nothing that other work needs: ends of leases, and pessimistic locks.

use crate::support::client::{Client, begin, connect, number, read, with_two_regions};
use crate::support::cluster::{Cluster, Store};
use crate::support::leases::rent;
use crate::support::store::limits;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::txn::{Header, InRegion};
use pinion_client::lease_record::Record;
use pinion_client::{
    At, Error, PeerChange, PeerChangeKind, Timestamp, Transaction, TxnOptions, TxnRange, Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::{ShardLimits, testing};
use pinion_txn::command::{CommitPath, Prewrite};
use pinion_txn::{Change, Key, Mutation};
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

async fn keys_left(client: &Client) -> usize {
    let snapshot = client.snapshot(At::Now).await.unwrap();
    snapshot.scan_page(&TxnRange::new(b"a", b"b")).await.unwrap().pairs.len()
}

/// Another lease ends in its time, and then 3 s cost less than a call for each lease that waits.
async fn assert_others_go_on(cluster: &Cluster<'_>, client: &Client) {
    let end = now() + 2 * SECOND;
    rent(client, "z", 1, SECOND).await;
    sleep(end.since(now())).await;
    assert_eq!(read(client, b"z0").await, None);
    let calls = || -> u64 {
        cluster.stores.iter().flat_map(Store::shards).map(|it| testing::calls_admitted(&it)).sum()
    };
    let before = calls();
    sleep(3 * SECOND).await;
    assert!(calls() - before < 200, "{} calls", calls() - before);
}

/// Locks keys for 20 s, as a commit does whose client hangs.
async fn prewrite(cluster: &Cluster<'_>, start_ts: Timestamp, primary: &[u8], keys: Vec<Vec<u8>>) {
    let mut mutations: Vec<_> =
        keys.iter().map(|key| Mutation::new(Key::new(key), Change::Check)).collect();
    mutations.sort_by(|a, b| a.key.cmp(&b.key));
    let command = Prewrite {
        start_ts,
        read_ts: None,
        observed_ts: Timestamp::ZERO,
        primary: Key::new(primary),
        ttl_ms: 20_000,
        mutations,
        path: CommitPath::TwoPhase,
    };
    let call = InRegion { header: Header::default(), command };
    let tries = (0..3).map(async |index| cluster.client(index).await.ask_txn(&call).await);
    assert!(join_all(tries).await.iter().any(|answer| matches!(answer, Ok(Ok(_)))));
}

/// Only the region of the keys before `m` needs the last store.
fn with_fragile_region(test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        let by_hand = ShardLimits { replicas: 0, ..limits() };
        let cluster = Cluster::start_with(simulation, &[1; 3], by_hand);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split_in(Zone::Transactional, &[b"m".into()]).await.unwrap();
            let mut regions = client.regions().await.unwrap().into_iter().map(|info| info.region);
            let first = regions.find(|it| it.contains(Key::new(b"a").stored())).unwrap().id;
            let add = PeerChange { store: Store::id(2), kind: PeerChangeKind::AddVoter };
            client.change_peers(first, &[add]).await.unwrap();
            sleep(2 * SECOND).await;
            client.transfer_leader(first, add.store).await.unwrap();
            Box::pin(test(&cluster, &client)).await;
        });
    });
}

#[test]
fn locked_keys_of_many_leases_hold_up_no_other_lease() {
    with_two_regions(async |cluster, client| {
        // A store balances its cores after ten seconds, and a move would end the locks.
        sleep(10 * SECOND).await;
        let (job, (_, keys)) = (begin(client).await, rent(client, "a", 200, 2 * SECOND).await);
        job.lock(&keys).await.unwrap();
        sleep(2 * SECOND).await;
        assert_others_go_on(cluster, client).await;
        assert_eq!(keys_left(client).await, 200);
        drop(job);
        sleep(2 * SECOND).await;
        assert_eq!(keys_left(client).await, 0);
    });
}

#[test]
fn an_unavailable_region_holds_up_no_lease_that_does_not_need_it() {
    with_fragile_region(async |cluster, client| {
        rent(client, "a", 200, 3 * SECOND).await;
        // Nobody can learn the outcome of a commit that has these grants and keys.
        let (ids, keys) = rent(client, "n", 200, 3 * SECOND).await;
        let grants = ids[..100].iter().map(|id| Record::Grant(*id).key());
        let locked = grants.chain(keys[100..].iter().map(|key| key.clone().into_bytes())).collect();
        prewrite(cluster, client.timestamp().await.unwrap(), b"a", locked).await;
        cluster.cut_power(2);
        sleep(4 * SECOND).await;
        assert_others_go_on(cluster, client).await;
        cluster.restart(2, 1).await;
        sleep(20 * SECOND).await;
        assert_eq!((keys_left(client).await, client.leases().await), (0, Ok(vec![])));
        assert_eq!(read(client, b"n199").await, None);
    });
}

#[test]
fn locked_grants_hold_up_no_other_end_and_no_keep_alive() {
    with_two_regions(async |cluster, client| {
        let (ids, _) = rent(client, "a", 200, 2 * SECOND).await;
        let grants: Vec<_> = ids.iter().map(|id| Record::Grant(*id).key()).collect();
        prewrite(cluster, client.timestamp().await.unwrap(), &grants[0], grants.clone()).await;
        sleep(2 * SECOND).await;
        assert_others_go_on(cluster, client).await;
        let hasty = client.with_timeout(SECOND);
        assert!(hasty.revoke_lease(ids[1]).await.unwrap_err().is_undetermined());
        let kept = [ids[0], client.grant_lease(2 * SECOND).await.unwrap()];
        for _ in 0..20 {
            assert!(hasty.keep_alive(&kept).await.unwrap().iter().all(Result::is_ok));
            sleep(SECOND).await;
        }
        assert_eq!((keys_left(client).await, client.leases().await.unwrap().len()), (1, 2));
    });
}

#[test]
fn a_keep_alive_that_waits_for_a_postponed_end_prolongs_the_lease() {
    with_fragile_region(async |cluster, client| {
        let id = client.grant_lease(10 * SECOND).await.unwrap();
        let grants = vec![Record::Grant(id).key()];
        prewrite(cluster, client.timestamp().await.unwrap(), b"a", grants).await;
        // The lease is then ending for as long as the keeper asks for the commit's outcome.
        cluster.cut_power(2);
        let (hasty, end) = (client.with_timeout(SECOND), now() + SECOND);
        let keep = async {
            while now() < end {
                let info = client.keep_alive(&[id]).await.unwrap().remove(0).unwrap();
                assert!(info.left > 9 * SECOND, "{:?}", info.left);
                sleep(SECOND / 200).await;
            }
        };
        let (revoked, ()) = join!(hasty.revoke_lease(id), keep);
        assert!(revoked.unwrap_err().is_undetermined());
    });
}

#[test]
fn a_lease_ends_although_its_key_and_its_grant_are_never_free() {
    with_two_regions(async |_, client| {
        let ((ids, keys), end) = (rent(client, "a", 1, SECOND).await, now() + 4 * SECOND);
        let lock = async |_| loop {
            assert!(now() < end);
            let owner = begin(client).await;
            if owner.lock(&keys).await.unwrap() == [None] {
                break;
            }
            sleep(SECOND / 20).await;
        };
        let demand = async |key: u8| {
            sleep(SECOND).await;
            let put =
                async |it: &Transaction| it.put(&[key], b"").map(|()| it.demand_lease(ids[0]));
            while client.transact(TxnOptions::default(), put).await.is_ok() {
                assert!(now() < end);
            }
        };
        join!(join_all((0..3).map(lock)), join_all((0..3).map(demand)));
    });
}

#[test]
fn hundreds_of_workers_lock_few_keys_in_any_order() {
    with_two_regions(async |cluster, client| {
        let (keys, added) = ([b"a", b"b", b"c", b"x", b"y", b"z"], Cell::new(0));
        let clients = join_all((0..4).map(|_| connect(cluster))).await;
        let work = async |worker: usize| {
            let mut own = keys.to_vec();
            own.sort_by_cached_key(|_| random_u64());
            own.truncate(2 + worker % 3);
            let add = async |transaction: &Transaction| {
                transaction.set_pessimistic(worker % 5 < 2);
                for key in &own {
                    let value = match worker % 5 {
                        2 | 3 => transaction.lock(&[key]).await?.remove(0),
                        _ => transaction.get(*key).await?,
                    };
                    let old: u32 =
                        value.map_or(0, |it| str::from_utf8(&it).unwrap().parse().unwrap());
                    transaction.put(*key, (old + 1).to_string().as_bytes())?;
                }
                Ok(())
            };
            clients[worker % 4].transact(TxnOptions::default(), add).await.unwrap();
            added.update(|added| added + own.len());
        };
        join_all((0..200).map(work)).await;
        let sum: i64 = join_all(keys.map(|key| number(client, key))).await.iter().sum();
        assert_eq!(usize::try_from(sum), Ok(added.get()));
    });
}

#[test]
fn a_waiter_with_locks_in_another_region_goes_first() {
    with_two_regions(async |_, client| {
        let (owner, early, holder) = join!(begin(client), begin(client), begin(client));
        owner.lock(&["a"]).await.and(holder.lock(&["z"]).await).unwrap();
        let lock_after = async |tenths: u32, transaction: Transaction| {
            sleep(SECOND / 10 * tenths).await;
            transaction.lock(&["a"]).await.map(|_| now()).unwrap()
        };
        let (early, holder, _) =
            join!(lock_after(0, early), lock_after(1, holder), lock_after(2, owner));
        assert!(holder < early);
    });
}

#[test]
fn the_try_after_a_deadlock_first_locks_the_key_that_it_did_not_get() {
    with_two_regions(async |_, client| {
        let (older, victim) = (begin(client).await, begin(client).await);
        older.lock(&["a"]).await.and(victim.lock(&["z"]).await).unwrap();
        let ends = join!(older.lock(&["z"]), victim.lock(&["a"]));
        assert!(matches!(ends, (Ok(_), Err(Error::Deadlock(_)))), "{ends:?}");
        drop(older);
        let next = begin(client).await;
        next.follow(victim.into_footprint()).await.unwrap();
        let other = begin(client).await.with_deadline(now() + SECOND);
        assert!(other.lock(&["a"]).await.is_err());
    });
}

#[test]
fn an_unavailable_region_does_not_delay_the_end_of_locks_in_others() {
    with_fragile_region(async |cluster, client| {
        let owner = begin(client).await;
        owner.lock(&["a", "z"]).await.unwrap();
        cluster.cut_power(2);
        // The first renewal is then under way.
        sleep(SECOND + SECOND / 10).await;
        drop(owner);
        begin(client).await.with_deadline(now() + SECOND / 4).lock(&["z"]).await.unwrap();
    });
}
