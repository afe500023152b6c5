//! A quota lifts by itself after deletions. Its prefix is a small part of an idle region, for which
//! the usual rules would compact nothing.

use super::{
    BEGINS_WITHIN, Client, Cluster, FAMILY, RETENTION, Store, noise, refuser, set_quota,
    with_stores,
};
use pinion_client::{At, Changes};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
use std::time::Duration;

/// The manual promises that a small quota lifts within this time after its data has become garbage.
const LIFTS_WITHIN: Duration = Duration::from_secs(5);
const TTL: Duration = Duration::from_secs(20);
const KEYS: u64 = 40;
/// Keys with other prefixes.
const NEIGHBOURS: u64 = 200;

/// How the keys are written, and how some of them go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QuotaCase {
    Delete,
    DeleteRange,
    Expire,
    Transaction,
    /// The values have records of their own.
    TransactionOfLargeValues,
}

/// Writes the memtables of all stores to tables.
pub(super) async fn flush(cluster: &Cluster<'_>) {
    for store in &cluster.stores {
        for shard in store.shards() {
            let flushed = store.host.spawn_core(pinion_types::CoreId(200), async move {
                for peer in testing::peers(&shard) {
                    shard.engine().flush_region(peer.region.id).await.unwrap();
                }
            });
            flushed.await.unwrap();
        }
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("shop/{number:02}").into_bytes()
}

impl QuotaCase {
    fn is_transactional(self) -> bool {
        matches!(self, Self::Transaction | Self::TransactionOfLargeValues)
    }

    fn value_bytes(self) -> usize {
        if self == Self::TransactionOfLargeValues { 4800 } else { 2000 }
    }

    /// Whether a key is in the fifth that goes.
    fn removes(self, number: u64) -> bool {
        if self == Self::DeleteRange { number < KEYS / 5 } else { number.is_multiple_of(5) }
    }

    async fn put(self, client: &Client, key: &[u8], seed: u64, expires: bool) {
        let value = noise(seed, self.value_bytes());
        if self.is_transactional() {
            client.atomic_write(Changes::default().put(key, &value)).await.unwrap();
        } else {
            client.put(FAMILY, key, &value, expires.then_some(TTL)).await.unwrap();
        }
    }

    /// Returns when the keys are garbage.
    async fn remove(self, client: &Client) {
        for key in (0..KEYS).filter(|number| self.removes(*number)).map(key) {
            if self.is_transactional() {
                client.atomic_write(Changes::default().delete(&key)).await.unwrap();
            } else if self == Self::Delete {
                client.delete(FAMILY, &key).await.unwrap();
            }
        }
        match self {
            Self::DeleteRange => {
                client.delete_range(FAMILY, &key(0), &key(KEYS / 5)).await.unwrap();
            }
            // The safe points follow within a few twentieths of the retention.
            _ if self.is_transactional() => sleep(RETENTION + RETENTION / 4).await,
            _ => {}
        }
    }
}

fn check(way: QuotaCase, is_in_tables: bool) {
    let cores: &[u16] = if way == QuotaCase::Expire && is_in_tables { &[1, 1, 1] } else { &[1] };
    with_stores(cores, async |cluster, client| {
        for number in 0..NEIGHBOURS {
            let key = format!("{}/{number}", if number % 2 == 0 { "a" } else { "z" });
            way.put(client, key.as_bytes(), KEYS + number, false).await;
        }
        for number in 0..KEYS {
            way.put(client, &key(number), number, way == QuotaCase::Expire && way.removes(number))
                .await;
        }
        let expiry = now() + TTL;
        if is_in_tables {
            flush(cluster).await;
        }
        set_quota(client, "shop", "shop/", KEYS * way.value_bytes() as u64 / 100 * 93).await;
        sleep(BEGINS_WITHIN).await;
        let work = || {
            let done =
                cluster.stores.iter().flat_map(Store::shards).map(|it| it.engine().statistics());
            done.map(|done| done.flushes + done.compactions).sum::<u64>()
        };
        let before = work();
        sleep(LIFTS_WITHIN).await;
        assert!(refuser(client, "shop/new").await.is_some(), "{way:?} is not refused");
        assert_eq!(work(), before, "{way:?}: a prefix without waste is rewritten");

        way.remove(client).await;
        if way == QuotaCase::Expire {
            sleep(expiry.since(now())).await;
        }
        sleep(LIFTS_WITHIN).await;
        let used = client.estimate_prefixes(&[b"shop/".to_vec()]).await.unwrap()[0].bytes;
        assert_eq!(refuser(client, "shop/new").await, None, "{way:?} leaves {used} bytes");
        for number in 0..KEYS {
            let found = match way.is_transactional() {
                true => client.snapshot(At::Now).await.unwrap().get(&key(number)).await,
                false => client.get(FAMILY, &key(number)).await,
            };
            let kept = (!way.removes(number)).then(|| noise(number, way.value_bytes()).into());
            assert!(found == Ok(kept), "{way:?}: key {number}");
        }
    });
}

#[test]
fn a_quota_lifts_after_deletions_and_expiry_of_raw_keys() {
    for way in [QuotaCase::Delete, QuotaCase::DeleteRange, QuotaCase::Expire] {
        check(way, false);
        check(way, true);
    }
}

#[test]
fn a_quota_lifts_when_deleted_transactional_keys_pass_the_retention() {
    for way in [QuotaCase::Transaction, QuotaCase::TransactionOfLargeValues] {
        check(way, false);
        check(way, true);
    }
}
