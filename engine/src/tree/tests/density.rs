//! How much of a tree has zstd.

use super::cold::on_host;
use super::large::{ALL, open};
use super::*;

/// Flushes 100 pairs at a time. Returns after each how many pairs are in tables without zstd.
async fn plain_pairs(number_of: impl Fn(u64) -> u64) -> Vec<u64> {
    let (mut fixture, mut counts) = (open(TreeState::default(), ALL, None).await, Vec::new());
    for flush in 0..40 {
        for at in flush * 100..(flush + 1) * 100 {
            fixture.put(&key(number_of(at)), &b"some words ".repeat(20));
        }
        fixture.flush().await;
        fixture.compact_all().await;
        let version = fixture.tree.version();
        counts.push(version.tables().filter(|it| it.table.is_plain()).map(|it| it.keys()).sum());
    }
    counts
}

#[test]
fn ascending_keys_get_zstd_although_their_tables_only_move() {
    on_host(async |_| assert_eq!(plain_pairs(|at| at).await, [0; 40]));
}

#[test]
fn shuffled_keys_leave_at_most_a_sixth_with_lz4() {
    on_host(async |_| {
        let counts = plain_pairs(|at| at * 7919 % 4000).await;
        let mut grown = counts.iter().zip(1..).skip(3);
        assert!(grown.all(|(plain, flushes)| plain * 6 <= flushes * 100), "{counts:?}");
        assert!(counts[20..].iter().any(|plain| *plain >= 300), "small flushes keep LZ4");
    });
}
