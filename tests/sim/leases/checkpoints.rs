//! The time of a lease passes while keepers come and go, and never too fast.

use super::{HOUR, SECOND};
use crate::support::client::{Client, put, read, with_client_by, with_two_regions};
use crate::support::cluster::{Cluster, restart_all};
use crate::support::leases::put_leased;
use crate::support::regions::{move_leader, next_oracle, until};
use crate::support::seeds;
use crate::support::store::limits;
use futures_util::future::{join_all, select};
use pinion_capnp::JoinRequest;
use pinion_client::lease_record::Record;
use pinion_client::{Changes, Error, LeaseId, Refusal, Zone};
use pinion_runtime::{now, random_u64, sleep};
use pinion_shard::testing;
use std::pin::pin;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
/// A lease that has gone unrenewed for so long has a checkpoint.
const SILENCE: Duration = Duration::from_secs(25);
/// The formats that a store of 0.6.0 knows.
const OLD_FORMATS: u64 = 0b1111_1111;

async fn change_keeper(client: &Client) {
    move_leader(client, &[Zone::System.prefix()]).await;
}

async fn left(client: &Client, id: LeaseId) -> Duration {
    client.with_timeout(TTL).describe_lease(id).await.unwrap().left
}

async fn renew(client: &Client, id: LeaseId) {
    assert!(client.keep_alive(&[id]).await.unwrap()[0].is_ok());
}

/// Lets a store of 0.6.0 join, which never answers. Returns whether the cluster has admitted it.
pub(super) async fn add_old_store(cluster: &Cluster<'_>) -> bool {
    let request = JoinRequest::new(7, vec!["10.9.9.9:1".to_owned()]);
    let old = JoinRequest { known_formats: OLD_FORMATS, ..request };
    cluster.client(next_oracle(cluster, None).await).await.ask(&old).await.is_ok()
}

/// How many records the system region has.
async fn system_records(cluster: &Cluster<'_>) -> u64 {
    for shard in cluster.stores[next_oracle(cluster, None).await].shards() {
        let mut peers = testing::peers(&shard).into_iter();
        if let Some(peer) = peers.find(|it| it.region.contains(&[Zone::System.prefix()])) {
            let content = testing::content(&shard, peer.region.id).await.unwrap().unwrap();
            return content.iter().map(|(_, pairs)| pairs).sum();
        }
    }
    panic!("the leader has no peer of the system region");
}

#[test]
fn an_unrenewed_lease_expires_however_often_the_keeper_changes() {
    for term in [2, 7, 16, 25].map(|seconds| seconds * SECOND) {
        with_two_regions(async |_, client| {
            let (sent, id) = (now(), client.grant_lease(TTL).await.unwrap());
            put_leased(client, &["a"], id).await.unwrap();
            let held = client.hold_lease(TTL).await.unwrap();
            let changes = async {
                while sent.elapsed() < 4 * TTL {
                    sleep(term).await;
                    change_keeper(client).await;
                }
                panic!("the key stays while keepers last for {term:?}");
            };
            let expiry = async {
                while read(client, b"a").await.is_some() {
                    sleep(SECOND / 2).await;
                }
            };
            select(pin!(changes), pin!(expiry)).await;
            assert!(sent.elapsed() > TTL, "{term:?}: {:?}", sent.elapsed());
            renew(client, held.id()).await;
        });
    }
}

#[test]
fn a_lease_expires_by_the_time_for_which_the_cluster_runs() {
    with_two_regions(async |cluster, client| {
        let client = client.with_timeout(TTL);
        let id = client.grant_lease(TTL).await.unwrap();
        let (mut running, mut started) = (Duration::ZERO, now());
        while client.leases().await.unwrap().iter().any(|lease| lease.id == id) {
            assert!(running < 4 * TTL, "restarts keep the lease alive");
            sleep(8 * SECOND).await;
            running += started.elapsed();
            started = now() + HOUR;
            restart_all(cluster, HOUR, &[]).await;
        }
        assert!(running + started.elapsed() > TTL, "{running:?}");
    });
}

#[test]
fn punctual_renewals_write_nothing_and_need_no_format() {
    with_two_regions(async |cluster, client| {
        let _held = client.hold_lease(3 * SECOND).await.unwrap();
        let id = client.grant_lease(TTL).await.unwrap();
        for _ in 0..4 {
            sleep(TTL / 2).await;
            renew(client, id).await;
        }
        assert!(add_old_store(cluster).await);
    });
}

#[test]
fn only_a_silent_lease_has_a_checkpoint() {
    with_two_regions(async |cluster, client| {
        let ids = join_all((0..3).map(async |_| client.grant_lease(TTL).await.unwrap())).await;
        sleep(SILENCE).await;
        let with_three = system_records(cluster).await;
        renew(client, ids[0]).await;
        assert_eq!(system_records(cluster).await, with_three - 1);
        client.revoke_lease(ids[1]).await.unwrap();
        // A new keeper waits for the next renewal. The third lease expires meanwhile.
        change_keeper(client).await;
        for _ in 0..2 {
            sleep(TTL / 2).await;
            assert_eq!(system_records(cluster).await, with_three - 3);
            renew(client, ids[0]).await;
        }
    });
}

#[test]
fn thousands_of_leases_keep_their_time_and_are_renewed_together() {
    with_two_regions(async |_, client| {
        let mut ids = Vec::new();
        for _ in 0..21 {
            ids.extend(
                join_all((0..200).map(async |_| client.grant_lease(TTL).await.unwrap())).await,
            );
        }
        sleep(SILENCE).await;
        for is_renewed in [false, true] {
            change_keeper(client).await;
            let leases = client.leases().await.unwrap();
            assert_eq!(leases.len(), ids.len());
            assert!(leases.iter().all(|lease| (lease.left > SILENCE) == is_renewed));
            assert!(client.keep_alive(&ids).await.unwrap().iter().all(Result::is_ok));
        }
    });
}

#[test]
fn a_renewal_undoes_the_checkpoint_before_its_answer_also_on_full_disks() {
    with_two_regions(async |cluster, client| {
        let (renewed, silent) =
            (client.grant_lease(4 * TTL).await, client.grant_lease(4 * TTL).await);
        let (renewed, silent) = (renewed.unwrap(), silent.unwrap());
        sleep(3 * TTL).await;
        for store in &cluster.stores {
            store.host.set_disk_size(Some(store.host.disk_used()));
        }
        let is_full = async || {
            let mut shards = cluster.stores.iter().flat_map(crate::support::cluster::Store::shards);
            shards.all(|shard| !shard.engine().accepts_writes())
        };
        until("the disks are full", SECOND / 10, is_full).await;
        let refused = client.atomic_write(Changes::default().put(b"a", b"")).await;
        assert_eq!(refused, Err(Error::Refused(Refusal::DiskFull)));
        renew(client, renewed).await;
        restart_all(cluster, SECOND, &[]).await;
        assert!(left(client, renewed).await > 3 * TTL);
        assert!(left(client, silent).await < 2 * TTL);
    });
}

#[test]
fn beside_an_old_store_no_lease_has_a_checkpoint() {
    with_two_regions(async |cluster, client| {
        assert!(add_old_store(cluster).await);
        let id = client.grant_lease(TTL).await.unwrap();
        sleep(SILENCE).await;
        change_keeper(client).await;
        assert!(left(client, id).await > SILENCE);
        sleep(2 * TTL).await;
        assert_eq!(client.leases().await, Ok(vec![]));
    });
}

#[test]
fn a_restore_gives_new_time_only_to_the_leases_that_it_brings_back() {
    with_two_regions(async |_, client| {
        let (restored, other) = (client.grant_lease(TTL).await, client.grant_lease(TTL).await);
        let (restored, other) = (restored.unwrap(), other.unwrap());
        sleep(SILENCE).await;
        // This is what a keeper finds if a lease is back before its checkpoint was deleted.
        let grant = Record::Grant(restored).key();
        put(&client.with_lease_records(), &grant, &read(client, &grant).await.unwrap()).await;
        client.reload_leases().await.unwrap();
        assert!(left(client, restored).await > SILENCE);
        assert!(left(client, other).await < TTL / 2);
    });
}

/// Renews a lease at random times, most of them late, until it has ended. Returns the renewals.
async fn renew_late(client: &Client) -> u64 {
    const SHORT: Duration = Duration::from_secs(6);
    let mut promised = now() + SHORT;
    let Ok(id) = client.grant_lease(SHORT).await else { return 0 };
    for count in 0..8 {
        sleep(Duration::from_millis(3000 + random_u64() % 3000)).await;
        let sent = now();
        match client.keep_alive(&[id]).await.as_deref() {
            Ok([Ok(_)]) => promised = sent + SHORT,
            Ok(_) => {
                assert!(
                    now() >= promised,
                    "lease {id} has ended {:?} early",
                    promised.since(now())
                );
                return count;
            }
            Err(_) => {}
        }
    }
    8
}

#[test]
fn no_lease_that_is_renewed_late_ends_early() {
    let _: u64 = seeds::play("renewed_late", 3, 300, |seed| {
        with_client_by(seed, limits(), async |cluster, client| {
            client.grant_lease(SECOND).await.unwrap();
            for store in &cluster.stores {
                store.host.set_io_latency(SECOND / 1000..SECOND / 20);
            }
            let faults = async {
                loop {
                    sleep(Duration::from_millis(500 + random_u64() % 5000)).await;
                    let keeper = next_oracle(cluster, None).await;
                    match random_u64() % 3 {
                        0 => cluster.cut_power(keeper),
                        1 => cluster.stop(keeper).await,
                        _ => {
                            drop(client.reload_leases().await);
                            continue;
                        }
                    }
                    cluster.restart(keeper, 2).await;
                }
            };
            let holders = async {
                let renewals: u64 =
                    join_all((0..30).map(|_| renew_late(client))).await.iter().sum();
                assert!(renewals > 30, "{renewals} renewals");
            };
            select(pin!(faults), pin!(holders)).await;
        });
        1
    });
}
