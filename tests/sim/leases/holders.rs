//! What the holder of a lock and its observers are told.

use super::{HOUR, SECOND, all_keys};
use crate::support::client::{begin, put, read, with_client_of, with_two_regions};
use crate::support::leases::put_leased;
use crate::support::store::limits;
use pinion_client::{Error, LeaseError, LeaseId, LockOptions, lease_record};
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_shard::ShardLimits;

#[test]
fn a_holder_learns_in_every_way_that_its_key_has_left_the_lease() {
    with_two_regions(async |_, client| {
        for (change, way) in (0..3).flat_map(|change| (0..3).map(move |way| (change, way))) {
            let name = [b'a', change, way];
            let lock = client.lock(&name, LockOptions::default().ttl(HOUR)).await.unwrap();
            let id = lock.lease().id();
            let lost = Err(LeaseError::Ended(id).into());
            lock.proclaim(b"v").await.unwrap();
            if change != 1 {
                client.delete_txn_range(&name, b"b").await.unwrap();
            }
            match (change, way) {
                (1, _) | (2, 2) => put(client, &name, b"v").await,
                (2, _) => put_leased(client, &[name], id).await.unwrap(),
                _ => {}
            }
            match way {
                0 => timeout(2 * SECOND, lock.lease().lost()).await.unwrap(),
                1 => assert_eq!(lock.proclaim(b"late").await, lost),
                _ => {}
            }
            if way < 2 {
                assert!(lock.lease().is_lost());
                assert_eq!(put_leased(client, &["z"], id).await, lost);
            }
            assert_eq!(lock.release().await, lost);
        }
        client.delete_txn_range(b"a", b"b").await.unwrap();
        let left = all_keys(&client.with_lease_records(), false).await;
        assert_eq!(left, [lease_record::Record::Epoch.key()]);
    });
}

#[test]
fn a_fencing_number_outlasts_proclamations_a_former_holder_and_the_retention() {
    with_client_of(ShardLimits { retention: 5 * SECOND, ..limits() }, async |_, client| {
        let former = client.lock(b"a", LockOptions::default()).await.unwrap();
        former.proclaim(b"0").await.unwrap();
        client.delete_txn_range(b"a", b"b").await.unwrap();
        let lock = client.lock(b"a", LockOptions::default()).await.unwrap();
        for value in [b"1", b"2"] {
            lock.proclaim(value).await.unwrap();
            sleep(20 * SECOND).await;
            let leader = client.leader(b"a").await.unwrap().unwrap();
            assert_eq!((&leader.value[..], leader.fence), (&value[..], lock.fence()));
        }
        put_leased(client, &["a"], lock.lease().id()).await.unwrap();
        sleep(3 * SECOND).await;
        assert!(former.lease().is_lost() && !lock.lease().is_lost());
        assert_eq!(lock.release().await, Ok(()));
    });
}

#[test]
fn a_repeated_revocation_waits_for_the_keys_too() {
    with_two_regions(async |_, client| {
        let id = client.grant_lease(HOUR).await.unwrap();
        put_leased(client, &["a"], id).await.unwrap();
        let owner = begin(client).await;
        owner.lock(&["a"]).await.unwrap();
        for _ in 0..2 {
            let revoked = client.with_timeout(SECOND).revoke_lease(id).await;
            assert!(revoked.as_ref().is_err_and(Error::is_undetermined), "{revoked:?}");
        }
        drop(owner);
        assert_eq!(client.revoke_lease(id).await, Err(LeaseError::Ended(id).into()));
        assert_eq!(read(client, b"a").await, None);
    });
}

#[test]
fn a_revocation_before_the_first_lease_waits_for_no_key_of_a_user() {
    with_client_of(limits(), async |_, client| {
        let id = LeaseId::from(7_u64);
        for record in [lease_record::Record::Epoch, lease_record::Record::Count(id)] {
            put(client, &record.key(), b"1").await;
        }
        assert_eq!(client.revoke_lease(id).await, Err(LeaseError::Ended(id).into()));
        assert_eq!(all_keys(client, false).await.len(), 2);
    });
}
