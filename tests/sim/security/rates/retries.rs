//! A refused call keeps its turn, although large calls of its user never cease to wait.

use super::super::{FAMILY, SECOND};
use super::watches::batch;
use super::{is_done, limit, open, with_stores};
use futures_util::future::join_all;
use futures_util::join;
use pinion_runtime::{now, sleep};

const CHUNKS: u32 = 12;

fn check(shares_connection: bool) {
    with_stores(&[2], async |cluster, admin| {
        let loader = open(cluster, 0).await;
        let modest = if shares_connection { loader.clone() } else { open(cluster, 1).await };
        limit(admin, None, Some(20_000)).await;
        let begun = now();
        let loading = async {
            let mut load = loader.bulk_load(FAMILY, None).await.unwrap();
            // Each takes 2 s of the rate.
            for _ in 0..CHUNKS {
                load.put(&batch(4, 10_000)).await.unwrap();
            }
            load.done().await.unwrap();
            assert!(begun.elapsed() > (CHUNKS - 1) * 2 * SECOND, "the load has passed the line");
        };
        let asking = join_all([false, true].map(async |writes| {
            for _ in 0..3 {
                sleep(SECOND).await;
                let asked = now();
                let call = async || match writes {
                    true => modest.put(FAMILY, b"m/a", b"", None).await,
                    false => modest.get(FAMILY, b"m/a").await.map(drop),
                };
                while !is_done(call().await).await {}
                assert!(asked.elapsed() < 7 * SECOND, "{:?}", asked.elapsed());
            }
        }));
        join!(loading, asking);
    });
}

#[test]
fn a_retry_keeps_its_turn_among_connections() {
    check(false);
}

#[test]
fn a_retry_keeps_its_turn_within_its_connection() {
    check(true);
}
