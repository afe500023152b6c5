//! The load of regions, and the splits and moves that follow from it.

use crate::support::client::connect;
use crate::support::cluster::{Cluster, Store};
use crate::support::seeds;
use pinion_client::{
    ChangeRules, ChangeSetting, Cluster as Client, Operations, Rule, RuleOptions, SPLIT_BY_LOAD,
    Scatter, TxnOptions,
};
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

#[test]
fn the_steps_of_a_scatter_do_not_wait_for_regular_heartbeats() {
    play(&[1; 4], async |_, client| {
        client.split(&(1..30).map(key).collect::<Vec<_>>()).await.unwrap();
        let call = |dry_run| Scatter { start: b"r".to_vec(), end: b"s".to_vec(), dry_run };
        client.scatter(call(false)).await.unwrap();
        sleep(Duration::from_millis(3500)).await;
        let spread = client.scatter(call(true)).await.unwrap();
        let is_even = spread.stores.values().all(|it| it.replicas >= 22 && it.leaders >= 7);
        assert!(is_even && spread.scattering == 0, "{spread:?}");
    });
}

/// The share of the busiest of all cores in their processor time, in percent.
async fn busiest_percent(cluster: &Cluster<'_>, client: &Client) -> u64 {
    let mut times = Vec::new();
    for index in 0..cluster.stores.len() {
        let load = client.store_load(Store::id(index)).await.unwrap();
        times.extend(load.cores.iter().map(|core| core.processor_us));
    }
    100 * times.iter().max().unwrap() / times.iter().sum::<u64>()
}

async fn keep_reading(seconds: u32, client: &Client) {
    keep_calling(seconds, async |number| drop(client.get(FAMILY, &key(number)).await.unwrap()))
        .await;
}

#[test]
fn a_busy_transactional_region_is_split_over_both_cores() {
    play(&[2], async |cluster, client| {
        let reader = client.begin(TxnOptions::default()).await.unwrap();
        keep_calling(15, async |number| drop(reader.get(&key(number)).await.unwrap())).await;
        assert!(busiest_percent(cluster, &client).await < 65);
    });
}

#[test]
fn a_busy_region_is_split_and_led_by_all_stores() {
    play(&[1; 3], async |cluster, client| {
        keep_reading(25, &client).await;
        assert!(busiest_percent(cluster, &client).await < 50);
    });
}

#[test]
fn the_setting_and_a_rule_each_forbid_splits_by_load() {
    play(&[2], async |_, client| {
        let set = |value| client.settings(ChangeSetting { name: SPLIT_BY_LOAD.into(), value });
        let regions_after_load = async || {
            keep_reading(9, &client).await;
            client.regions().await.unwrap().len()
        };
        set(Some(0)).await.unwrap();
        assert_eq!(regions_after_load().await, 3);
        let rule = Rule { name: "all".into(), start: b"r".to_vec(), ..Rule::default() };
        let options = RuleOptions::new("all").split_by_load(false);
        client.rule_options(options.clone()).await.expect_err("there is no such rule yet");
        client.rules(ChangeRules::Set(rule.clone())).await.unwrap();
        client.rule_options(options).await.unwrap();
        set(None).await.unwrap();
        assert_eq!(regions_after_load().await, 3);
        client.rules(ChangeRules::Remove("all".into())).await.unwrap();
        client.rules(ChangeRules::Set(rule)).await.unwrap();
        assert!(regions_after_load().await > 3);
    });
}

#[test]
fn a_rare_atomic_batch_is_not_divided() {
    play(&[2], async |_, client| {
        for _ in 0..2 {
            client.batch_delete(FAMILY, &[b"key30".to_vec(), b"key70".to_vec()]).await.unwrap();
            keep_reading(9, &client).await;
            assert!(client.regions().await.unwrap().len() > 3);
        }
    });
}
