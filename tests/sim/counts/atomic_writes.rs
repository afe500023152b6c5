//! Atomic writes. Each takes a fresh timestamp, and those of a core share the request for it.

use super::bed::{Counts, TestBed, key};
use pinion_client::{Changes, Zone};

/// Writes, and those in flight.
const PIPELINED: (u64, usize) = (1500, 64);

async fn writes(bed: &TestBed, name: &str, keys: u64) -> Counts {
    let write = async |at: usize, number: u64| {
        let changes = Changes::default().put(&key(number % keys), &[0; 100]);
        bed.ours[at].atomic_write(changes).await.unwrap();
    };
    bed.count(name, PIPELINED, write).await
}

#[test]
fn of_many_keys_and_of_one() {
    TestBed::run(3, Zone::Transactional, 1, async |bed| {
        let counts = writes(bed, "an atomic write", 10_000).await;
        counts.assert_within([26.0, 0.3, 0.055, 0.16, 0.22, 1.1]);
        let counts = writes(bed, "an atomic write of one key", 1).await;
        counts.assert_within([38.0, 0.55, 0.1, 0.3, 0.4, 1.1]);
    });
}
