//! Values that a writer has replaced or deleted do not make its quota refuse it.

use super::lifting::flush;
use super::{BEGINS_WITHIN, FAMILY, SECOND, noise, refuser, set_quota, with_stores};
use pinion_capnp::Operations;
use pinion_runtime::sleep;

const KEYS: u64 = 50;
const VALUE_BYTES: usize = 2000;
const QUOTA_BYTES: u64 = 2 * KEYS * VALUE_BYTES as u64;

fn key(number: u64) -> Vec<u8> {
    format!("shop/{number:04}").into_bytes()
}

/// Each round replaces all values. With `moves` it writes new keys, and deletes the old ones.
fn check(cores: &[u16], moves: bool) {
    with_stores(cores, async |cluster, client| {
        set_quota(client, "shop", "shop/", QUOTA_BYTES).await;
        let mut most_bytes = 0;
        for round in 1..=12 {
            let mut operations = Operations::default();
            let first = if moves { round * KEYS } else { KEYS };
            for number in first..first + KEYS {
                operations.put(FAMILY, &key(number), &noise(round + number, VALUE_BYTES), None);
                operations.delete(FAMILY, &key(number - KEYS));
            }
            client.batch(operations).await.unwrap();
            if round % 3 != 0 {
                flush(cluster).await;
            }
            sleep(SECOND * 3 / 4).await;
            assert_eq!(refuser(client, "shop/new").await, None, "round {round}");
            let used = client.estimate_prefixes(&[b"shop/".to_vec()]).await.unwrap()[0].bytes;
            most_bytes = most_bytes.max(used);
        }
        assert!(most_bytes > QUOTA_BYTES, "the waste has never mattered");

        let more = noise(0, VALUE_BYTES * 75);
        client.put(FAMILY, b"shop/more", &more, None).await.unwrap();
        sleep(BEGINS_WITHIN).await;
        assert_eq!(refuser(client, "shop/new").await.as_deref(), Some("shop"));
    });
}

#[test]
fn an_overwriter_at_half_of_its_quota_is_refused_only_when_it_adds_too_much() {
    check(&[1, 1, 1], false);
}

#[test]
fn a_queue_at_half_of_its_quota_is_refused_only_when_it_adds_too_much() {
    check(&[1], true);
}
