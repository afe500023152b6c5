//! The shares of a core's memory, their limit, and the metrics of its tables.

use crate::support::cluster::Cluster;
use crate::support::scenario::{FAMILY, LOOK_EVERY};
use crate::support::store::{FULL_SIZE, Incarnation, MEMORY_BYTES, PORT, limits};
use futures_util::future::{join_all, select};
use pinion_capnp::{Client, ClientError, Refusal};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_shard::{AdmissionLimits, Join, Measured, MemoryLimit, Shard, ShardLimits};
use std::cell::Cell;
use std::net::SocketAddr;
use std::pin::pin;
use std::time::Duration;

const MIB: u32 = 1 << 20;
/// The bound of the cache, and half of the memtables' budget.
const CACHE_BYTES: u32 = 8 * MIB;
const LIMIT_BYTES: u32 = 72 * MIB;

fn level(shard: &Shard, name: &str, label: &str) -> f64 {
    let mut samples = shard.report().samples.into_iter();
    let found = samples.find(|it| it.name == name && it.label.is_some_and(|it| it.1 == label));
    let Measured::Level(level) = found.unwrap().value else { panic!("{name} is no gauge") };
    level
}

fn sum_of_shares(shard: &Shard) -> f64 {
    let shares = shard.report().samples.into_iter().filter(|it| it.name == "memory_share_bytes");
    shares.map(|it| if let Measured::Level(bytes) = it.value { bytes } else { 0.0 }).sum()
}

fn set_limit(shard: &Shard, bytes: u32) {
    shard.set_memory_limit(MemoryLimit { bytes: bytes as usize, announce_growth: |_| {} });
}

/// Runs a store whose calls and connections alone may exceed [`LIMIT_BYTES`].
fn with_store(test: impl AsyncFn(&Shard, SocketAddr) + Sync) {
    // Short reads often end within the head of a connection's next message.
    let config =
        Config { socket_buffer_bytes: 4 << 20, short_transfer_percent: 50, ..Config::new(1) };
    run(config, |simulation| {
        FULL_SIZE.set(true);
        MEMORY_BYTES.set(3 * CACHE_BYTES as usize);
        let host = simulation.add_host("store");
        let admission = AdmissionLimits { calls_max: 1000, bytes_max: 64 << 20 };
        let limits = ShardLimits { admission, ..limits() };
        let store = Incarnation::begin_with(&host, 1, &Join::default(), limits);
        assert!(store.wait(simulation, &host));
        simulation.block_on(async {
            let client = crate::support::hosts::connect(&host).await;
            client.put(FAMILY, b"small", b"value", None).await.unwrap();
            test(&store.shards().remove(0), host.address(PORT)).await;
        });
    });
}

/// Many programs pipeline large puts. Returns the peak of all shares, and that of one.
async fn peaks_of_large_puts(shard: &Shard, address: SocketAddr, metric: &str) -> (f64, f64) {
    let (value, peaks) = (&vec![7; MIB as usize], Cell::new((0.0_f64, 0.0_f64)));
    let program = async |key: u8| {
        let client = Client::connect(address).await.unwrap();
        let client = client.with_timeout(Duration::from_mins(10));
        let put = async |part: u8| {
            while let Err(error) = client.put(FAMILY, &[key, part], value, None).await {
                let ClientError::Refused(Refusal::ServerBusy { retry_after }) = error else {
                    panic!("{error}")
                };
                sleep(retry_after).await;
            }
        };
        join_all((0..2).map(put)).await;
    };
    let watch = async {
        loop {
            let (sum, one) = peaks.get();
            let one = one.max(level(shard, "memory_share_bytes", metric));
            peaks.set((sum.max(sum_of_shares(shard)), one));
            sleep(Duration::from_millis(1)).await;
        }
    };
    select(join_all((0..96).map(program)), pin!(watch)).await;
    peaks.get()
}

#[test]
fn large_puts_of_many_programs_wait_at_the_limit() {
    with_store(async |shard, address| {
        set_limit(shard, LIMIT_BYTES);
        let (sum, _) = peaks_of_large_puts(shard, address, "calls").await;
        assert!(sum <= f64::from(LIMIT_BYTES), "the shares had {sum} bytes");
    });
}

#[test]
fn a_connection_reads_only_the_head_of_a_pipelined_put_that_waits() {
    with_store(async |shard, address| {
        set_limit(shard, MIB);
        let (_, bytes) = peaks_of_large_puts(shard, address, "connections").await;
        // One put is granted, and each program has a buffer of up to 48 KiB.
        assert!(bytes <= f64::from(7 * MIB), "the connections had {bytes} bytes");
    });
}

#[test]
fn the_log_has_small_buffers_for_a_burst_that_exceeds_the_limit() {
    with_store(async |shard, address| {
        let (sum, buffers) = peaks_of_large_puts(shard, address, "log_buffers").await;
        assert!(sum > f64::from(LIMIT_BYTES), "without a limit, the shares had {sum} bytes");
        assert!(buffers <= f64::from(5 * MIB), "the log's buffers had {buffers} bytes");
    });
}

#[test]
fn a_full_core_empties_its_cache_and_still_takes_a_large_put() {
    with_store(async |shard, address| {
        let client = Client::connect(address).await.unwrap();
        let keys = || (0..3000_u32).map(u32::to_be_bytes);
        for key in keys() {
            client.put(FAMILY, &key, &[7; 3000], None).await.unwrap();
        }
        while !shard.engine().is_settled() {
            sleep(LOOK_EVERY).await;
        }
        for key in keys() {
            client.get(FAMILY, &key).await.unwrap();
        }
        let blocks = || level(shard, "memory_share_bytes", "blocks");
        assert!(blocks() > f64::from(CACHE_BYTES / 2), "{}", blocks());
        set_limit(shard, MIB);
        // The cache's least budget is an eighth of its bound.
        assert!(blocks() < f64::from(CACHE_BYTES / 16), "{}", blocks());
        client.put(FAMILY, b"large", &vec![7; 4 * MIB as usize], None).await.unwrap();
    });
}

#[test]
fn metrics_show_the_shares_and_the_last_level() {
    run(Config::new(1), |simulation| {
        let cluster = Cluster::start(simulation, &[1]);
        simulation.block_on(async {
            let (client, shard) = (cluster.client(0).await, cluster.stores[0].shards().remove(0));
            for number in 0..400_u32 {
                client.put(FAMILY, &number.to_be_bytes(), &[7; 1000], None).await.unwrap();
            }
            while !shard.engine().is_settled() {
                sleep(LOOK_EVERY).await;
            }
            assert!(level(&shard, "level_bytes", "7") > 100_000.0);
            for share in ["memtables", "log_index", "filters", "indexes", "connections"] {
                assert!(level(&shard, "memory_share_bytes", share) > 0.0, "{share}");
            }
        });
    });
}
