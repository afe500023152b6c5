//! The large one-phase commits of an import, while a store loses its power.

use super::{SECOND, key, transactional, with_cluster};
use crate::support::store::limits;
use pinion_client::{At, Transaction, TxnOptions};
use pinion_runtime::{now, sleep};

const KEYS: u64 = 300;

#[test]
fn a_bulk_commit_has_an_outcome_whichever_store_fails() {
    for victim in 0..3 {
        with_cluster(1, (&[1; 3], limits()), async |all, client| {
            let load = async |batch: u64| {
                let work = async |transaction: &Transaction| {
                    transaction.set_bulk(true);
                    (0..KEYS).try_for_each(|it| transaction.put(&key(batch * KEYS + it), b"1"))
                };
                let options = TxnOptions { timeout: 60 * SECOND, ..TxnOptions::default() };
                client.transact(options, work).await.unwrap();
            };
            load(0).await;
            let begun = now();
            load(1).await;
            let midway = begun.elapsed() * 2 / 3;
            futures_util::join!(load(2), async {
                sleep(midway).await;
                all.cut_power(victim);
            });
            assert_eq!(transactional(client, At::Now).await.len() as u64, 3 * KEYS);
        });
    }
}
