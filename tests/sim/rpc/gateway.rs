//! Raw calls without a context, through stores that do not lead their regions.

mod batches;
mod bounds;
mod callers;
mod contention;
mod cut_off;
mod frozen_stores;
mod large;
mod lock_owners;
mod priority;
mod real_time;
mod routes;
mod scans;
mod sizes;
mod transactions;
mod waits;

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::{FAMILY, WITHIN};
use crate::support::store::{QUORUM_READS, limits};
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::{Client as Connection, ClientError, Context, Limits, RawRequest};
use pinion_client::{OperationResult, Operations, RawCall, RawReply, Refusal, Remaining, Scan};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_shard::{AdmissionLimits, ShardLimits, testing};
use std::cell::Cell;
use std::time::Duration;

/// The keys `a` to `h`. Each begins a region.
fn keys() -> Vec<Vec<u8>> {
    (b'a'..=b'h').map(|letter| vec![letter]).collect()
}

fn puts(keys: &[Vec<u8>], value: &[u8]) -> Operations {
    let mut operations = Operations::default();
    for key in keys {
        operations.put(FAMILY, key, value, None);
    }
    operations
}

fn refusal<T: std::fmt::Debug>(outcome: Result<T, ClientError>) -> Refusal {
    match outcome {
        Err(ClientError::Refused(refusal)) => refusal,
        other => panic!("{other:?}"),
    }
}

/// Three stores of two cores with gateways. They lead the regions of the [`keys`] in turn.
fn with_gateways(
    seed: u64,
    limits: ShardLimits,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    with_reads(QUORUM_READS.get(), seed, limits, test);
}

/// The same with quorum reads or with lease reads.
fn with_reads(
    has_quorum_reads: bool,
    seed: u64,
    limits: ShardLimits,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send,
) {
    run(Config::new(seed), |simulation| {
        QUORUM_READS.set(has_quorum_reads);
        let cluster = Cluster::start_with(simulation, &[2; 3], limits);
        cluster.wait_for_voters(3);
        for shard in cluster.stores.iter().flat_map(Store::shards) {
            shard.start_gateway(&Limits::default());
        }
        simulation.block_on(async {
            let client = connect(&cluster).await;
            client.split(&keys()).await.unwrap();
            sleep(Duration::from_secs(1)).await;
            for (index, key) in keys().iter().enumerate() {
                let region = client.region(key).await.unwrap().region.id;
                client.transfer_leader(region, Store::id(index % 3)).await.unwrap();
            }
            test(&cluster, &client).await;
        });
    });
}

/// The keys of all pages of a scan.
async fn scanned(connection: &Connection, reverse: bool) -> Vec<Vec<u8>> {
    let (mut scan, mut keys) = (Scan { limit: 3, reverse, ..Scan::default() }, Vec::new());
    loop {
        let page = connection.scan(scan.clone()).await.unwrap();
        keys.extend(page.pairs.iter().map(|(key, _)| key.to_vec()));
        let Some(resume) = page.resume else { return keys };
        *if reverse { &mut scan.end } else { &mut scan.start } = resume;
    }
}

#[test]
fn every_store_answers_every_raw_call() {
    with_gateways(1, limits(), async |cluster, _| {
        for index in 0..3 {
            let (connection, keys) = (cluster.client(index).await, keys());
            for key in &keys {
                connection.put(FAMILY, key, b"1", None).await.unwrap();
                let swapped = connection.compare_and_swap(FAMILY, key, Some(b"1"), b"2", None);
                assert!(swapped.await.unwrap().0);
                assert_eq!(connection.get(FAMILY, key).await.unwrap().unwrap(), &b"2"[..]);
                assert_eq!(connection.time_to_live(FAMILY, key).await, Ok(Remaining::Forever));
                connection.delete(FAMILY, key).await.unwrap();
            }
            let whole = connection.batch_put(puts(&keys, b"3")).await;
            assert_eq!(refusal(whole), Refusal::BatchSpansRegions);
            assert_eq!(scanned(&connection, false).await, [] as [Vec<u8>; 0]);
            assert_eq!(connection.batch(puts(&keys, b"3")).await.unwrap().first_error(), None);
            let found = connection.batch_get(FAMILY, &keys).await.unwrap();
            assert!(found.iter().eq([OperationResult::Value(b"3"); 8]));
            assert_eq!(scanned(&connection, false).await, keys);
            assert!(scanned(&connection, true).await.iter().eq(keys.iter().rev()));
            connection.delete_range(FAMILY, b"b", b"h").await.unwrap();
            assert_eq!(scanned(&connection, false).await, [b"a", b"h"]);
        }
    });
}

#[test]
fn a_page_over_several_regions_keeps_to_its_bytes() {
    with_gateways(1, limits(), async |cluster, client| {
        let keys: Vec<_> = [&b"a1"[..], b"b1", b"b2", b"b3"].map(<[u8]>::to_vec).into();
        assert_eq!(client.batch(puts(&keys, &[0; 98])).await.unwrap().first_error(), None);
        let scan = Scan { limit: 10, bytes_max: 320, ..Scan::default() };
        let page = cluster.client(2).await.scan(scan).await.unwrap();
        assert_eq!((page.pairs.len(), page.resume.is_some()), (3, true));
    });
}

#[test]
fn a_call_with_a_context_is_not_forwarded() {
    with_gateways(1, limits(), async |cluster, client| {
        let region = client.region(b"a").await.unwrap().region.id;
        let mut request = RawRequest::new(RawCall::Delete { family: FAMILY, key: b"a".to_vec() });
        request.context = Some(Box::new(Context { region, ..Context::default() }));
        let answer = cluster.client(1).await.call(&request).await;
        assert!(matches!(refusal(answer), Refusal::NotLeader { .. }));
    });
}

#[test]
fn forwarded_calls_that_arrive_together_share_a_call() {
    with_gateways(1, limits(), async |cluster, _| {
        let connection = cluster.client(1).await;
        let admitted = || cluster.stores[0].shards().iter().map(testing::calls_admitted).sum();
        let put_all = || {
            join_all((0..50).map(async |it| connection.put(FAMILY, &[b'a', it], b"", None).await))
        };
        put_all().await;
        let before: u64 = admitted();
        assert_eq!(put_all().await, vec![Ok(()); 50]);
        assert!(admitted() - before <= 10, "{} calls", admitted() - before);
    });
}

#[test]
fn no_write_is_done_twice_when_its_leader_dies() {
    let mut unknown = 0;
    // Only some seeds have a write under way, so a short run needs all of them too.
    for seed in 1..=4 {
        with_gateways(seed, limits(), async |cluster, _| {
            let (connection, is_over) = (cluster.client(1).await, Cell::new(false));
            // Only this writer knows its key. So a swap fails only if it is done a second time.
            let write = async |writer: u8| {
                let (key, mut value, mut unknown) = ([b'a', writer], None, 0);
                for number in (0_u32..).take_while(|_| !is_over.get()) {
                    let next = number.to_le_bytes();
                    let swap =
                        connection.compare_and_swap(FAMILY, &key, value.as_deref(), &next, None);
                    match swap.await {
                        Ok((swapped, _)) => assert!(swapped, "seed {seed}"),
                        failed => {
                            assert_eq!(refusal(failed), Refusal::Undetermined);
                            unknown += 1;
                        }
                    }
                    value = connection.get(FAMILY, &key).await.unwrap().map(|it| it.to_vec());
                    sleep(Duration::from_micros(u64::from(number).pow(2))).await;
                }
                unknown
            };
            let kill = async {
                sleep(Duration::from_millis(20)).await;
                cluster.end_incarnation(0);
                cluster.stores[0].host.kill();
                sleep(WITHIN).await;
                is_over.set(true);
            };
            unknown += join!(join_all((0..8).map(write)), kill).0.into_iter().sum::<u32>();
        });
    }
    assert!(unknown > 0, "no write was under way");
}

#[test]
fn forwarded_calls_keep_their_deadline_and_their_own_budget() {
    let admission = AdmissionLimits { calls_max: 8, ..limits().admission };
    with_gateways(1, ShardLimits { admission, ..limits() }, async |cluster, client| {
        let connection = cluster.client(1).await;
        let region = client.region(b"b").await.unwrap().region.id;
        let mut named = RawRequest::new(RawCall::Get { family: FAMILY, key: b"b".to_vec() });
        named.context = Some(Box::new(Context { region, ..Context::default() }));
        connection.put(FAMILY, b"a", b"old", None).await.unwrap();
        // The region has no leader for an election timeout, and the gateway knows it.
        cluster.end_incarnation(0);
        cluster.stores[0].host.kill();
        sleep(Duration::from_millis(10)).await;
        let put = || {
            let (key, value) = (b"a".to_vec(), b"late".to_vec());
            let call = RawCall::Put { family: FAMILY, key, value, ttl: None };
            RawRequest {
                deadline: Some(now() + Duration::from_millis(200)),
                ..RawRequest::new(call)
            }
        };
        let begun = now();
        let timed = async |_| (refusal(connection.call(&put()).await), begun.elapsed());
        let own = async {
            sleep(Duration::from_millis(5)).await;
            let found = cluster.client(1).await.call(&named).await;
            assert_eq!(found, Ok(RawReply::Value(None)), "the core's own calls are admitted");
        };
        let (refused, ()) = join!(join_all((0..12).map(timed)), own);
        let at_once = refused.iter().filter(|(_, after)| *after < Duration::from_millis(5));
        let is_busy = |(refusal, _): &&(Refusal, _)| matches!(refusal, Refusal::ServerBusy { .. });
        assert_eq!(at_once.filter(is_busy).count(), 4, "{refused:?}");
        assert!(begun.elapsed() < Duration::from_millis(210));
        sleep(WITHIN).await;
        assert_eq!(connection.get(FAMILY, b"a").await.unwrap().unwrap(), &b"old"[..]);
    });
}

#[test]
fn a_write_is_not_sent_if_its_leader_is_found_after_the_deadline() {
    with_gateways(1, limits(), async |cluster, client| {
        let (far, near) = (&cluster.stores[0].host, &cluster.stores[1].host);
        let delay = Duration::from_millis(100);
        cluster.simulation.set_network_delay(near, far, delay..delay + delay / 100);
        let connection = cluster.client(1).await.with_timeout(delay / 2);
        assert!(connection.put(FAMILY, b"a", b"late", None).await.is_err());
        sleep(WITHIN).await;
        assert_eq!(client.get(FAMILY, b"a").await, Ok(None));
    });
}

#[test]
fn a_store_that_stops_completes_the_calls_that_it_has_forwarded() {
    with_gateways(1, limits(), async |cluster, client| {
        let connection = cluster.client(1).await;
        let write = async {
            for number in 0_u32.. {
                match connection.put(FAMILY, b"a", &number.to_le_bytes(), None).await {
                    Ok(()) => {}
                    failed => return (number, refusal(failed)),
                }
            }
            unreachable!("the store stops");
        };
        let stop = async {
            sleep(Duration::from_millis(20)).await;
            cluster.stop(1).await;
        };
        let ((refused, why), ()) = join!(write, stop);
        assert_eq!(why, Refusal::ShuttingDown);
        let last = client.get(FAMILY, b"a").await.unwrap().unwrap();
        assert_eq!(last, &(refused - 1).to_le_bytes()[..]);
    });
}

#[test]
fn a_gateway_connects_although_each_caller_gives_up_before() {
    with_gateways(1, limits(), async |cluster, _| {
        let hasty = cluster.client(1).await.with_timeout(Duration::from_millis(30));
        let (own, delay) = (&cluster.stores[1].host, Duration::from_millis(20));
        let leader = &cluster.stores[0].host;
        cluster.simulation.set_network_delay(own, leader, delay..delay + delay / 100);
        assert!(hasty.get(FAMILY, b"a").await.is_err());
        let begun = now();
        while hasty.get(FAMILY, b"a").await.is_err() {
            assert!(begun.elapsed() < WITHIN);
        }
    });
}

#[test]
fn batches_that_wait_for_a_region_hold_no_large_values() {
    let admission = AdmissionLimits { bytes_max: 1 << 20, ..limits().admission };
    with_gateways(1, ShardLimits { admission, ..limits() }, async |cluster, _| {
        let (connection, keys) = (cluster.client(1).await.with_timeout(WITHIN), keys());
        connection.put(FAMILY, b"a", b"", None).await.unwrap();
        connection.put(FAMILY, b"b", &vec![0; 100 << 10], None).await.unwrap();
        cluster.cut_power(0);
        let shard = cluster.stores[1].shards().remove(0);
        let held = async {
            sleep(Duration::from_millis(300)).await;
            testing::answer_bytes_forwarded(&shard)
        };
        let batches = join_all((0..20).map(|_| connection.batch_get(FAMILY, &keys[..2])));
        let (batches, held) = join!(batches, held);
        assert_eq!(held, 0);
        for results in batches {
            assert_eq!(results.unwrap().size_bytes(), 100 << 10);
        }
        assert_eq!(connection.batch_get(FAMILY, &keys[..2]).await.unwrap().first_error(), None);
    });
}

#[test]
fn writes_are_done_once_while_two_gateways_pass_the_leadership_back_and_forth() {
    with_gateways(1, limits(), async |cluster, client| {
        let region = client.region(b"a").await.unwrap().region.id;
        let is_over = Cell::new(false);
        let forwarded = || -> u64 {
            cluster
                .stores
                .iter()
                .flat_map(Store::shards)
                .map(|it| testing::calls_forwarded(&it))
                .sum()
        };
        let write = async |index: u8| {
            let (connection, mut calls) = (cluster.client(index.into()).await, 0_u64);
            while !is_over.get() {
                calls += 1;
                let key = format!("a{index}-{calls}").into_bytes();
                let swap = connection.compare_and_swap(FAMILY, &key, None, b"", None).await;
                assert_eq!(swap, Ok((true, None)), "it was done once");
            }
            calls
        };
        let pass_back_and_forth = async {
            for round in 1..=20 {
                client.transfer_leader(region, Store::id(round % 2)).await.unwrap();
            }
            is_over.set(true);
        };
        let (first, second, ()) = join!(write(0), write(1), pass_back_and_forth);
        assert!((1..=first + second).contains(&forwarded()), "no call is forwarded twice");
    });
}
