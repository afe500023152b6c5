//! Keys of users under the prefix of the leases' records.

use super::{HOUR, SECOND, all_keys};
use crate::support::client::{begin, put, read, with_client_of, with_two_regions};
use crate::support::leases::put_leased;
use crate::support::store::limits;
use futures_util::join;
use pinion_client::lease_record::{END, PREFIX, Record};
use pinion_client::{At, Changes, Operation, TxnRange, WatchFrom, WatchRange, Zone};
use pinion_runtime::{now, sleep};

fn under(rest: &[u8]) -> Vec<u8> {
    [PREFIX, rest].concat()
}

#[test]
fn keys_among_the_records_are_ordinary() {
    with_two_regions(async |_, client| {
        client.split_in(Zone::Transactional, &[under(b"h")]).await.unwrap();
        let id = client.grant_lease(HOUR).await.unwrap();
        let leased: Vec<_> = (0..200).map(|number| [b'a', number]).collect();
        put_leased(client, &leased, id).await.unwrap();
        let bare = Record::Member(id, b"").key();
        let keys = [under(b""), under(b"ee"), bare, under(b"m1"), under(b"m2"), END.to_vec()];
        for key in &keys {
            put(client, key, b"v").await;
        }
        assert_eq!(all_keys(client, false).await[200..], keys);
        assert!(all_keys(client, true).await[..6].iter().rev().eq(&keys));
        let (taker, range) = (begin(client).await, TxnRange::new(b"b", b"").limit(4));
        let begun = now();
        taker.get(&keys[3]).await.unwrap();
        let one_call = begun.elapsed();
        let page = taker.scan_page(&range).await.unwrap();
        assert!(page.pairs.iter().map(|it| &it.key).eq(&keys[..4]));
        assert!(begun.elapsed() < 50 * one_call, "each record has taken a call");
        assert!(taker.lock_free(&range).await.unwrap().iter().map(|it| &it.0).eq(&keys[..4]));
        taker.rollback();
        client.revoke_lease(id).await.unwrap();
        assert_eq!(client.delete_txn_range(b"", b"").await, Ok(6));
    });
}

#[test]
fn a_serializable_scan_conflicts_with_such_keys_and_not_with_records() {
    with_two_regions(async |_, client| {
        for key in [None, None, Some(under(b"group")), Some(under(b"mine"))] {
            let reader = begin(client).await;
            reader.set_serializable(true);
            reader.scan_page(&TxnRange::new(b"z", b"")).await.unwrap();
            put_leased(client, &["a"], client.grant_lease(HOUR).await.unwrap()).await.unwrap();
            put(client, key.as_deref().unwrap_or(b"c"), b"").await;
            reader.put(b"b", b"").unwrap();
            assert_eq!(reader.commit().await.is_ok(), key.is_none());
        }
    });
}

#[test]
fn keys_in_the_form_of_records_are_ordinary_until_the_first_lease() {
    with_two_regions(async |_, client| {
        let mut watcher = client.watch(&WatchRange::txn(b"", b""), WatchFrom::Now).await.unwrap();
        let key = under(b"n12345678");
        put(client, &key, b"1").await;
        let before = client.snapshot(At::Now).await.unwrap();
        let refusal = client.grant_lease(HOUR).await.unwrap_err().to_string();
        assert!(refusal.contains("lease/n12345678"), "{refusal}");
        assert_eq!(client.delete_txn_range(b"", b"").await, Ok(1));
        client.grant_lease(HOUR).await.unwrap();
        assert_eq!(all_keys(client, false).await, [] as [Vec<u8>; 0]);
        assert_eq!(before.scan_page(&TxnRange::new(b"", b"")).await.unwrap().pairs[0].key, key);
        let other = || Changes::default().put(&[0xff; 4], b"");
        let add = other().compute(&key, Operation::add(1));
        for changes in [other().put(&key, b""), other().delete(&Record::Epoch.key()), add] {
            let refusal = client.atomic_write(changes).await.unwrap_err().to_string();
            assert!(refusal.contains("is reserved"), "{refusal}");
        }
        let (end, mut heard) = (client.timestamp().await.unwrap(), Vec::new());
        while watcher.mark() < end {
            heard.extend(watcher.next().await.unwrap().events.into_iter().map(|it| it.key));
        }
        assert_eq!(heard, [key.clone(), key]);
    });
}

#[test]
fn of_the_first_lease_and_a_write_of_such_a_key_only_one_succeeds() {
    for (write_after, grant_after) in [(0, 50), (0, 0), (2, 0), (5, 0), (50, 0)] {
        with_client_of(limits(), async |_, client| {
            let key = under(b"g12345678");
            assert_eq!(read(client, &key).await, None);
            let write = async {
                sleep(write_after * SECOND / 1000).await;
                client.atomic_write(Changes::default().put(&key, b"")).await
            };
            let grant = async {
                sleep(grant_after * SECOND / 1000).await;
                client.grant_lease(HOUR).await
            };
            let (written, granted) = join!(write, grant);
            assert_ne!(written.is_ok(), granted.is_ok());
            assert_eq!(all_keys(client, false).await.len(), usize::from(written.is_ok()));
        });
    }
}

#[test]
fn a_commit_that_was_told_of_no_leases_fails_after_the_first_one() {
    with_two_regions(async |_, client| {
        let (owner, late, key) = (begin(client).await, begin(client).await, under(b"g12345678"));
        owner.lock(&[&key]).await.unwrap();
        late.put(&key, b"").unwrap();
        let grant = async {
            sleep(SECOND / 2).await;
            let granted = client.grant_lease(HOUR).await;
            owner.rollback();
            granted
        };
        let (written, granted) = join!(late.commit(), grant);
        assert_ne!(written.is_ok(), granted.is_ok());
        assert_eq!(read(client, &key).await.is_some(), written.is_ok());
    });
}
