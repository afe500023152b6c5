//! How much of a tree has zstd.

use super::cold::on_host;
use super::large::{ALL, open};
use super::*;
use crate::table::tests::noise;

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

#[test]
fn digests_take_half_their_bytes_in_any_order_and_of_any_length() {
    for (len, step) in [(200, 1), (200, 7919), (20_000, 7919)] {
        on_host(async move |_| {
            let (mut fixture, count) = (open(TreeState::default(), ALL, None).await, 200_000 / len);
            for flush in 1..=8 {
                for at in (flush - 1) * count..flush * count {
                    let digit = |byte: &u8| b"0123456789abcdef"[usize::from(byte % 16)];
                    let bytes = noise(at, usize::try_from(len).unwrap());
                    let digest: Vec<u8> = bytes.iter().map(digit).collect();
                    fixture.put(&key(at * step % (8 * count)), &digest);
                }
                fixture.flush().await;
                fixture.compact_all().await;
                let bytes = fixture.tree.version().bytes;
                assert!(bytes < flush * 140_000, "{bytes} after {flush} flushes, of {len} bytes");
            }
        });
    }
}
