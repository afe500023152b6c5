//! Restores that bring a lease back, while the deletion of its keys is still due.

use super::{SECOND, key, transactional, with_cluster};
use crate::support::client::{Client, begin, connect, read};
use crate::support::destination::MemoryDestination;
use crate::support::leases::put_leased;
use crate::support::regions::move_leader;
use crate::support::seeds;
use crate::support::store::limits;
use futures_util::future::{Either, select};
use futures_util::join;
use pinion_backup::{CreateOptions, Destination, RestoreOptions, create, restore};
use pinion_client::lease_record::Record;
use pinion_client::{At, ChangeSetting, LeaseId, Transaction, Zone};
use pinion_runtime::{now, random_u64, sleep};
use std::pin::pin;
use std::time::Duration;

const TTL: Duration = Duration::from_secs(10);
/// A key that joins the lease after the backup.
const LATE_KEY: &[u8] = b"late";

/// A lease, its keys, and their backup.
struct SavedLease {
    id: LeaseId,
    keys: Vec<Vec<u8>>,
    destination: Destination,
}

impl SavedLease {
    async fn new(client: &Client, ttl: Duration, count: u64) -> Self {
        let (id, keys) = (client.grant_lease(ttl).await.unwrap(), (0..count).map(key));
        let saved = Self {
            id,
            keys: keys.collect(),
            destination: Destination::new(MemoryDestination::default()),
        };
        put_leased(client, &saved.keys, id).await.unwrap();
        create(client, &saved.destination, CreateOptions::default(), &drop).await.unwrap();
        saved
    }

    /// Deletes the keys. Returns a transaction that keeps the lease's records from being deleted,
    /// and is not in the way of a restore.
    async fn hold_up_deletion(&self, client: &Client) -> Transaction {
        put_leased(client, &[LATE_KEY], self.id).await.unwrap();
        client.delete_txn_range(b"", b"").await.unwrap();
        let obstacle = begin(&client.with_lease_records()).await;
        obstacle.lock(&[Record::Member(self.id, LATE_KEY).key()]).await.unwrap();
        obstacle
    }

    async fn wait_for_grant(&self, client: &Client, is_there: bool) {
        while read(client, &Record::Grant(self.id).key()).await.is_some() != is_there {
            sleep(Duration::from_micros(500)).await;
        }
    }

    /// Restores the backup. As on a busy machine, the restore stands still when it has written the
    /// lease and has not told the keeper. The obstacle goes at that moment.
    async fn restore_with_pause(&self, client: &Client, obstacle: Option<Transaction>) {
        let options = RestoreOptions::default();
        let restoring = Box::pin(restore(client, &self.destination, &options, &drop));
        let written = pin!(self.wait_for_grant(client, true));
        let Either::Right(((), restoring)) = select(restoring, written).await else {
            panic!("the restore has ended before its pause");
        };
        drop(obstacle);
        sleep(3 * SECOND).await;
        assert_eq!(restoring.await.unwrap().keys, self.keys.len() as u64);
    }

    /// Asserts that the lease has its keys, and that they and its records go when it expires.
    async fn assert_is_back(&self, client: &Client) {
        sleep(3 * SECOND).await;
        assert_eq!(client.describe_lease(self.id).await.unwrap().keys, self.keys);
        sleep(2 * TTL).await;
        let left = transactional(&client.with_lease_records(), At::Now).await;
        assert_eq!(left.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), [Record::Epoch.key()]);
    }
}

#[test]
fn a_large_lease_is_restored_into_a_new_cluster_with_all_its_keys() {
    let (id, files) = with_cluster(1, (&[1], limits()), async |_, client| {
        let id = client.grant_lease(TTL).await.unwrap();
        let files = MemoryDestination::default();
        put_leased(client, &(0..1500).map(key).collect::<Vec<_>>(), id).await.unwrap();
        let destination = Destination::new(files.clone());
        create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        (id, files.0.take())
    });
    with_cluster(2, (&[1], limits()), async |_, client| {
        let (keys, destination) = ((0..1500).map(key).collect(), MemoryDestination::of(&files));
        restore(client, &destination, &RestoreOptions::default(), &drop).await.unwrap();
        SavedLease { id, keys, destination }.assert_is_back(client).await;
    });
}

/// Plays a scenario for each seed, with a saved lease of one key or of many.
fn play(name: &str, scenario: impl AsyncFn(&Client, &Client, &SavedLease) + Sync) {
    let _: u64 = seeds::play(name, 4, 200, |seed| {
        with_cluster(seed, (&[2; 3], limits()), async |cluster, client| {
            let count = match seed % 8 {
                4 => 1000,
                0 | 2 | 6 => 40,
                _ => 1,
            };
            let saved = SavedLease::new(client, TTL, count).await;
            sleep(Duration::from_millis(random_u64() % 1000)).await;
            scenario(client, &connect(cluster).await, &saved).await;
            saved.assert_is_back(client).await;
        });
        1
    });
}

#[test]
fn a_lease_that_is_restored_just_after_its_revocation_keeps_its_keys() {
    play("restored_just_after_its_revocation", async |client, owner, saved| {
        owner.revoke_lease(saved.id).await.unwrap();
        saved.restore_with_pause(client, None).await;
    });
}

#[test]
fn a_lease_that_is_restored_after_its_expiry_keeps_its_keys() {
    play("restored_after_its_expiry", async |client, owner, saved| {
        let obstacle = saved.hold_up_deletion(owner).await;
        sleep(2 * TTL).await;
        saved.restore_with_pause(client, Some(obstacle)).await;
    });
}

#[test]
fn a_new_keeper_deletes_no_keys_of_a_restored_lease() {
    play("a_new_keeper_deletes_no_keys", async |client, owner, saved| {
        let obstacle = saved.hold_up_deletion(owner).await;
        sleep(2 * TTL).await;
        move_leader(client, &[Zone::System.prefix()]).await;
        assert_eq!(client.leases().await, Ok(vec![]));
        saved.restore_with_pause(client, Some(obstacle)).await;
    });
}

#[test]
fn a_slow_revocation_deletes_no_keys_of_a_restored_lease() {
    play("a_slow_revocation_deletes_no_keys", async |client, owner, saved| {
        // A new leader would not know the obstacle's lock.
        let no_balance = ChangeSetting { name: "balance".to_owned(), value: Some(0) };
        client.settings(no_balance).await.unwrap();
        sleep(SECOND).await;
        // The revocation stands still from the end of the lease until the restore is over.
        let ended = pin!(saved.wait_for_grant(client, false));
        let obstacle = saved.hold_up_deletion(client).await;
        let revoking = Box::pin(owner.revoke_lease(saved.id));
        let Either::Right(((), revoking)) = select(revoking, ended).await else {
            panic!("the revocation has ended before its pause");
        };
        drop(obstacle);
        restore(client, &saved.destination, &RestoreOptions::default(), &drop).await.unwrap();
        revoking.await.unwrap();
    });
}

#[test]
fn a_restore_that_is_slower_than_a_lease_loses_no_key() {
    with_cluster(1, (&[2; 3], limits()), async |_, client| {
        let saved = SavedLease::new(client, 2 * SECOND, 100).await;
        sleep(5 * SECOND).await;
        let (options, begun) = (RestoreOptions::default().bytes_per_second(50), now());
        restore(client, &saved.destination, &options, &drop).await.unwrap();
        assert!(begun.elapsed() > 10 * SECOND);
        assert_eq!(client.describe_lease(saved.id).await.unwrap().keys, saved.keys);
    });
}

#[test]
fn a_restored_lease_is_not_renewed_once_its_keys_are_gone() {
    play("not_renewed_once_its_keys_are_gone", async |client, owner, saved| {
        owner.revoke_lease(saved.id).await.unwrap();
        saved.restore_with_pause(client, None).await;
        let renew = async {
            while read(client, &saved.keys[0]).await.is_some() {
                client.keep_alive(&[saved.id]).await.unwrap();
            }
            assert!(client.keep_alive(&[saved.id]).await.unwrap()[0].is_err());
        };
        join!(renew, owner.revoke_lease(saved.id)).1.unwrap();
        saved.restore_with_pause(client, None).await;
    });
}
