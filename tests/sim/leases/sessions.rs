//! A lease with many callers and many keys.

use super::{HOUR, SECOND, all_keys};
use crate::support::client::{Client, begin, connect, put, read, with_two_regions};
use crate::support::cluster::Cluster;
use crate::support::leases::put_leased;
use crate::support::regions::{move_leader, until_leaders_stay};
use futures_util::future::join_all;
use futures_util::join;
use pinion_client::{
    At, Changes, Error, LeaseError, LeaseId, Refusal, TxnScan, WatchFrom, WatchRange, Zone,
    lease_record,
};
use pinion_runtime::sim::{Config, meter, run};
use pinion_runtime::{now, sleep};
use std::ops::Range;

const CALLERS: usize = 32;

fn keys(numbers: Range<usize>) -> Vec<Vec<u8>> {
    numbers.map(|number| format!("k{number:06}").into()).collect()
}

async fn attach(client: &Client, numbers: Range<usize>, id: LeaseId) {
    for keys in keys(numbers).chunks(1000) {
        put_leased(client, keys, id).await.unwrap();
    }
}

async fn members(client: &Client, id: LeaseId) -> usize {
    let (start, end) = lease_record::members(id);
    let snapshot = client.with_lease_records().snapshot(At::Now).await.unwrap();
    snapshot.scan(TxnScan { start, end, limit: usize::MAX }).await.unwrap().len()
}

async fn assert_only_the_epoch_is_left(client: &Client) {
    let all = all_keys(&client.with_lease_records(), false).await;
    assert_eq!(all, [lease_record::Record::Epoch.key()]);
}

#[test]
fn the_commits_of_one_lease_take_about_as_long_as_those_of_many() {
    with_two_regions(async |cluster, client| {
        let ids = join_all((0..CALLERS).map(async |_| client.grant_lease(HOUR).await.unwrap()));
        let ids = ids.await;
        // Each caller has its own client, and its keys are not in the region of the records.
        let clients = join_all((0..CALLERS).map(|_| connect(cluster))).await;
        let mut times = Vec::new();
        for spread in [1, 0] {
            let call = async |caller: usize| {
                for turn in 0..8 {
                    let key = format!("a/{spread}/{caller}/{turn}");
                    put_leased(&clients[caller], &[key], ids[caller * spread]).await.unwrap();
                }
            };
            let begun = now();
            join_all((0..CALLERS).map(call)).await;
            times.push(begun.elapsed());
        }
        assert!(times[1] < 2 * times[0], "own leases, and one lease: {times:?}");
        assert_eq!(client.describe_lease(ids[0]).await.unwrap().keys.len(), 8 + 8 * CALLERS);
    });
}

#[test]
fn busy_users_neither_delay_a_revocation_nor_leave_keys_behind() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        let call = async |caller: usize| {
            for turn in 0.. {
                if let Err(error) = put_leased(client, &[format!("a/{caller}/{turn}")], id).await {
                    return assert_eq!(error, LeaseError::Ended(id).into());
                }
            }
        };
        let revoke = async {
            while members(client, id).await < 4 * CALLERS {
                sleep(SECOND / 100).await;
            }
            let begun = now();
            client.revoke_lease(id).await.unwrap();
            assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
            assert_eq!(all_keys(client, false).await, [[0; 0]; 0]);
        };
        join!(join_all((0..CALLERS).map(call)), revoke);
        assert_only_the_epoch_is_left(client).await;
    });
}

#[test]
fn a_commit_that_waits_holds_up_neither_the_lease_nor_its_end() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_leased(client, &["first"], id).await.unwrap();
        let (obstacle, late) = (begin(client).await, begin(client).await);
        obstacle.lock(&["a"]).await.unwrap();
        late.set_pessimistic(true);
        late.put_leased(b"a", b"", id).unwrap();
        let others = async {
            sleep(SECOND / 10).await;
            put_leased(client, &["b"], id).await.unwrap();
            client.revoke_lease(id).await.unwrap();
            drop(obstacle);
        };
        assert_eq!(join!(late.commit(), others).0, Err(LeaseError::Ended(id).into()));
        assert_only_the_epoch_is_left(client).await;
    });
}

#[test]
fn a_commit_gives_way_if_the_owner_of_the_count_waits_for_its_keys() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_leased(client, &["first"], id).await.unwrap();
        let owner = begin(&client.with_lease_records()).await;
        owner.lock(&[lease_record::Record::Count(id).key()]).await.unwrap();
        let younger = begin(client).await;
        younger.put_leased(b"a", b"", id).unwrap();
        let older = async {
            sleep(SECOND / 20).await;
            owner.put(b"a", b"").unwrap();
            owner.commit().await
        };
        let begun = now();
        let (younger, older) = join!(younger.commit(), older);
        assert!(younger.as_ref().is_err_and(Error::is_retryable), "{younger:?}");
        assert!(older.is_ok() && begun.elapsed() < SECOND, "{older:?}, {:?}", begun.elapsed());
    });
}

#[test]
fn few_keys_go_together_however_many_have_left() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_leased(client, &["a", "z"], id).await.unwrap();
        attach(client, 0..2500, id).await;
        client.delete_txn_range(b"k", b"l").await.unwrap();
        assert!(members(client, id).await > 2048);
        assert_eq!(client.describe_lease(id).await.unwrap().keys, [b"a", b"z"]);
        let mut watcher = client.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await.unwrap();
        client.revoke_lease(id).await.unwrap();
        let mut events = Vec::new();
        while events.len() < 2 {
            events.extend(watcher.next().await.unwrap().events);
        }
        assert_eq!(events[0].commit_ts, events[1].commit_ts);
        assert_only_the_epoch_is_left(client).await;
    });
}

#[test]
fn the_next_keeper_finishes_a_large_lease_and_spares_the_keys_that_have_left() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        attach(client, 0..2500, id).await;
        assert_eq!(client.describe_lease(id).await.unwrap().keys, keys(0..2500));
        assert_eq!(client.lease_of(b"k002000").await.unwrap().map(|it| it.id), Some(id));
        let owner = begin(client).await;
        owner.lock(&["k001500"]).await.unwrap();
        let revoked = client.with_timeout(SECOND).revoke_lease(id).await;
        assert!(revoked.as_ref().is_err_and(Error::is_undetermined), "{revoked:?}");
        assert_eq!(read(client, b"k000000").await, None);
        move_leader(client, &[Zone::System.prefix()]).await;
        owner.put(b"k001500", b"mine").unwrap();
        owner.commit().await.unwrap();
        assert_eq!(client.revoke_lease(id).await, Err(LeaseError::Ended(id).into()));
        assert_eq!(all_keys(client, false).await, [b"k001500"]);
    });
}

#[test]
fn keys_that_come_and_go_leave_few_members_and_need_no_format() {
    with_two_regions(async |cluster, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        for keys in keys(0..3000).chunks(50) {
            put_leased(client, keys, id).await.unwrap();
            let deletes = keys.iter().fold(Changes::default(), |all, key| all.delete(key));
            client.atomic_write(deletes).await.unwrap();
        }
        assert!(members(client, id).await <= 1024);
        let state = cluster.client(0).await.ask(&pinion_capnp::admin::AskMaintenance).await;
        let formats = state.unwrap().formats.unwrap();
        assert!(formats.contains("zstd") && !formats.contains("large_leases"), "{formats}");
    });
}

#[test]
fn a_lease_that_is_full_again_is_recounted_after_a_pause() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        attach(client, 0..1100, id).await;
        let (records, count) = (client.with_lease_records(), lease_record::Record::Count(id).key());
        let mut recounted = Vec::new();
        for key in ["y", "z"] {
            // Failed commits leave such a count.
            put(&records, &count, b"100000").await;
            put_leased(client, &[key], id).await.unwrap();
            recounted.push(now());
        }
        let pause = recounted[1].since(recounted[0]);
        assert!((3 * SECOND / 2..4 * SECOND).contains(&pause), "{pause:?}");
        assert_eq!(read(&records, &count).await, Some(b"1102".to_vec()));
    });
}

#[test]
fn a_full_lease_refuses_a_further_key_and_its_end_delays_no_other() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let client = connect(&cluster).await;
            until_leaders_stay(&client).await;
            let (id, small) = (client.grant_lease(HOUR).await, client.grant_lease(HOUR).await);
            let (id, small) = (id.unwrap(), small.unwrap());
            attach(&client, 0..100_000, id).await;
            let refused = put_leased(&client, &["z"], id).await;
            let Err(Error::Refused(Refusal::TooLarge { limit, got, .. })) = refused else {
                panic!("{refused:?}")
            };
            assert_eq!((limit, got), (100_000, 100_001));
            let before = meter::packets();
            assert_eq!(put_leased(&client, &["z"], id).await, refused);
            let packets = meter::packets() - before;
            assert!(packets < 100, "a further refusal has taken {packets} packets");
            let other = async {
                while read(&client, b"k000000").await.is_some() {
                    sleep(SECOND / 100).await;
                }
                put_leased(&client, &["a"], small).await.unwrap();
                client.revoke_lease(small).await.unwrap();
                assert!(read(&client, b"k099999").await.is_some(), "the large lease is gone");
            };
            // This store has a small cache, and reads most members from its disk.
            let patient = client.with_timeout(600 * SECOND);
            join!(patient.revoke_lease(id), other).0.unwrap();
            assert_only_the_epoch_is_left(&client).await;
        });
    });
}
