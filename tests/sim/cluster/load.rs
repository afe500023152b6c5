//! The load of regions, and the splits and moves that follow from it.

use super::stores::{Cluster, Store};
use super::transactions::connect;
use crate::seeds;
use pinion_client::{Cluster as Client, Operations};
use pinion_runtime::sim::{Config, run, set_work_cost};
use pinion_runtime::{now, sleep};
use pinion_types::ColumnFamily;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// The time between two calls. A core is nearly always busy with one key in each.
const CALL_EVERY: Duration = Duration::from_millis(20);
const WORK_COST: Duration = Duration::from_millis(18);

/// Plays a test on stores with so many cores.
fn play(cores: &[u16], test: impl AsyncFnOnce(&Cluster<'_>, Client) + Send) {
    seeds::log_if_asked();
    run(Config::new(seeds::from_environment("PINION_SIM_FROM").unwrap_or(1)), |simulation| {
        let cluster = Cluster::start(simulation, cores);
        cluster.wait_for_voters(cores.len().min(3));
        simulation.block_on(async { Box::pin(test(&cluster, connect(&cluster).await)).await });
    });
}

/// Makes 50 calls a second, and gives each its number.
async fn keep_calling(seconds: u32, call: impl AsyncFn(u32)) {
    set_work_cost(WORK_COST);
    let begun = now();
    for number in 0..seconds * 50 {
        sleep((begun + CALL_EVERY * number).since(now())).await;
        call(number).await;
    }
}

/// One of 100 keys, which come in no order.
fn key(number: u32) -> Vec<u8> {
    format!("key{:02}", number * 37 % 100).into_bytes()
}

#[test]
fn a_store_tells_the_load_and_the_hot_key_of_each_region() {
    play(&[1], async |_, client| {
        client.split(&[b"m".to_vec()]).await.unwrap();
        keep_calling(14, async |number| {
            client.get(FAMILY, b"hot").await.unwrap();
            let mut both_regions = Operations::default();
            both_regions.get(FAMILY, &key(number));
            both_regions.delete(FAMILY, format!("n{number}").as_bytes());
            client.batch(both_regions).await.unwrap();
        })
        .await;
        let load = client.store_load(Store::id(0)).await.unwrap();
        let of = async |key| {
            let region = client.region(key).await.unwrap().region.id;
            load.replicas.iter().find(|it| it.region == region && it.is_leader).unwrap()
        };
        let (read, written) = (of(b"a").await, of(b"n").await);
        assert!((95..=105).contains(&read.load.reads) && read.load.writes == 0, "{read:?}");
        assert!((47..=53).contains(&written.load.writes) && written.load.reads == 0, "{written:?}");
        assert!(read.hot_key.as_ref().is_some_and(|hot| hot.key == b"rhot"), "{read:?}");
        assert_eq!(written.hot_key, None);
        let sum = read.load.processor_us + written.load.processor_us;
        assert!(sum > 900_000 && sum <= load.cores[0].processor_us, "{load:?}");
        let gets = load.cores[0].calls.iter().find(|times| times.call == "raw_get").unwrap();
        assert_eq!(gets.count(), 14 * 50);
        sleep(Duration::from_mins(1)).await;
        let later = client.store_load(Store::id(0)).await.unwrap();
        assert!(later.replicas.iter().all(|it| it.region != read.region), "{later:?}");
    });
}
