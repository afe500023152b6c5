//! Transactions that read two accounts and write both.

use super::bed::{Counts, TestBed, key, key_at};
use crate::support::store::QUORUM_READS;
use futures_util::future::join_all;
use pinion_client::{Transaction, TxnOptions, Zone};
use pinion_runtime::{now, random_u64};
use std::time::Duration;

const ACCOUNTS: u64 = 10_000;
const ACCOUNTS_IN_A_COMMIT: u64 = 250;
/// Transfers, and those in flight.
const PIPELINED: (u64, usize) = (1500, 64);

fn uniform() -> u64 {
    random_u64() % ACCOUNTS
}

/// Each power of two is as likely as the next, which is near Zipf's law.
fn zipfian() -> u64 {
    let least = 1 << (random_u64() % u64::from(ACCOUNTS.ilog2()));
    least + random_u64() % least
}

/// Counts transfers between accounts that `draw` gives and whose keys `suit` each other.
async fn transfers(
    bed: &TestBed,
    name: &str,
    draw: fn() -> u64,
    suit: fn(&[u8], &[u8]) -> bool,
) -> Counts {
    let open = async |at: usize, number: u64| {
        let accounts = number * ACCOUNTS_IN_A_COMMIT..(number + 1) * ACCOUNTS_IN_A_COMMIT;
        let transaction = bed.ours[at].begin(TxnOptions::default()).await.unwrap();
        accounts.for_each(|account| transaction.put(&key(account), &[0; 100]).unwrap());
        transaction.commit().await.unwrap();
        bed.ours[at].finish_cleanups().await.unwrap();
    };
    bed.load(ACCOUNTS / ACCOUNTS_IN_A_COMMIT, 4, open).await;
    let transfer = async |at: usize, _| {
        let mut pairs = std::iter::repeat_with(|| (key(draw()), key(draw())));
        let (from, to) = pairs.find(|(from, to)| suit(from, to)).unwrap();
        let work = async |transaction: &Transaction| {
            let (source, target) =
                futures_util::try_join!(transaction.get(&from), transaction.get(&to))?;
            transaction.put(&from, &target.unwrap())?;
            transaction.put(&to, &source.unwrap())
        };
        bed.ours[at].transact(TxnOptions::default(), work).await.unwrap();
    };
    bed.count(name, PIPELINED, transfer).await
}

#[test]
fn in_one_region() {
    let bounds = [[23.0, 0.26, 0.053, 0.16, 0.22, 2.2], [28.0, 0.31, 0.065, 0.2, 0.27, 2.2]];
    TestBed::run_with_both_reads((3, 1), Zone::Transactional, 1, bounds, async |bed, bounds| {
        transfers(bed, "1 region, a transfer", uniform, <[u8]>::ne).await.assert_within(bounds);
    });
}

#[test]
fn across_two_regions() {
    let bounds = [[60.0, 0.46, 0.11, 0.31, 0.43, 6.5], [76.0, 0.62, 0.15, 0.42, 0.57, 6.5]];
    TestBed::run_with_both_reads((3, 1), Zone::Transactional, 2, bounds, async |bed, bounds| {
        let across = |from: &[u8], to: &[u8]| (from < &b"user8"[..]) != (to < &b"user8"[..]);
        transfers(bed, "2 regions, a transfer across", uniform, across).await.assert_within(bounds);
    });
}

#[test]
fn in_many_regions() {
    let bounds = [[90.0, 0.75, 1.5, 0.38, 0.55, 6.5], [105.0, 0.81, 1.65, 0.5, 0.73, 6.5]];
    TestBed::run_with_both_reads((3, 1), Zone::Transactional, 64, bounds, async |bed, bounds| {
        transfers(bed, "64 regions, a transfer", uniform, <[u8]>::ne).await.assert_within(bounds);
    });
}

/// Commits the `number`th key of each half of the key space, after reading both.
async fn change_pair(bed: &TestBed, client: usize, number: u64) {
    let keys = [key_at(number), key_at(u64::MAX - number)];
    let work = async |transaction: &Transaction| {
        futures_util::try_join!(transaction.get(&keys[0]), transaction.get(&keys[1]))?;
        keys.iter().try_for_each(|key| transaction.put(key, b"value"))
    };
    bed.ours[client].transact(TxnOptions::default(), work).await.unwrap();
}

/// The simulated time in which four callers of a client each commit a pair, from `first` on.
async fn time_of_pairs(bed: &TestBed, client: usize, first: u64) -> Duration {
    let begun = now();
    join_all((first..first + 4).map(|number| change_pair(bed, client, number))).await;
    begun.elapsed()
}

#[test]
fn a_held_cleanup_delays_only_other_clients_and_those_by_less_than_a_commit() {
    TestBed::run(3, Zone::Transactional, 2, async |bed| {
        time_of_pairs(bed, 1, 0).await;
        time_of_pairs(bed, 0, 4).await;
        let [mut unlocked, mut own, mut other] = [Duration::ZERO; 3];
        for first in (8..200).step_by(4) {
            unlocked += time_of_pairs(bed, 0, first).await;
            own += time_of_pairs(bed, 0, first).await;
            other += time_of_pairs(bed, 1, first).await;
        }
        println!("unlocked keys {unlocked:?}, its own {own:?}, those of another client {other:?}");
        assert!(own < unlocked * 11 / 10);
        assert!(other < unlocked * 2);
    });
}

/// The conflicts of one seed depend on every detail of its course, so the bounds are for a mean.
#[test]
fn of_hot_accounts() {
    let bounds = [[260.0, 4.0, 2.3, 2.3, 3.6, 8.6], [325.0, 4.1, 2.3, 2.45, 3.8, 8.6]];
    for (has_quorum_reads, bounds) in [false, true].into_iter().zip(bounds) {
        let name = format!("64 regions, quorum reads {has_quorum_reads}, a zipfian transfer");
        let run = |seed| {
            let prepare = || QUORUM_READS.set(has_quorum_reads);
            TestBed::run_cluster(seed, prepare, (3, 1), Zone::Transactional, 64, async |bed, _| {
                transfers(bed, &name, zipfian, <[u8]>::ne).await
            })
        };
        Counts::mean(&[1, 2, 3, 4, 5, 6].map(run)).assert_within(bounds);
    }
}
