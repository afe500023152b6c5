//! Stores that an operator stops.

use crate::support::scenario::{FAMILY, Scenario, WITHIN, run_with_replicas};
use crate::support::store::PORT;
use futures_util::future::join_all;
use pinion_capnp::{Client, ClientError, Refusal, admin};
use pinion_shard::testing;
use pinion_types::ColumnFamily;
use std::cell::Cell;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..6;
/// How long a region may be without a leader while it changes hands; an election that begins
/// because nobody is heard takes 0.6 s and more.
const LEADERLESS_MAX: Duration = Duration::from_millis(100);
const LOOK_EVERY: Duration = Duration::from_millis(1);

impl Scenario<'_> {
    /// The longest time in which nobody led the region, until `is_over`.
    async fn longest_without_leader(&self, is_over: &Cell<bool>) -> Duration {
        let (mut longest, mut led) = (Duration::ZERO, pinion_runtime::now());
        while !is_over.get() {
            pinion_runtime::sleep(LOOK_EVERY).await;
            if self.leader_among(self.region, |_| true).is_some() {
                led = pinion_runtime::now();
            }
            longest = longest.max(led.elapsed());
        }
        longest
    }
}

#[test]
fn who_stops_hands_over_what_it_leads_before_it_ends() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let leaving = 0;
        scenario
            .ask("a split", async |client| {
                client.ask(&admin::Split::raw(vec![b"k5".to_vec()])).await
            })
            .await;
        let halves = [scenario.half_with(b"k1").await, scenario.half_with(b"k9").await];
        for half in &halves {
            half.lead_from(leaving).await;
        }
        let is_over = Cell::new(false);
        let stopping = async {
            scenario.cluster.stop(leaving).await;
            is_over.set(true);
        };
        let [first, second] = &halves;
        let ((), of_first, of_second) = futures_util::join!(
            stopping,
            first.longest_without_leader(&is_over),
            second.longest_without_leader(&is_over)
        );
        for (half, leaderless) in [(first, of_first), (second, of_second)] {
            assert!(leaderless < LEADERLESS_MAX, "nobody led for {leaderless:?}");
            assert!(
                half.leader_among(half.region, |index| index != leaving).is_some(),
                "nobody leads"
            );
        }
    });
}

#[test]
fn a_split_that_a_stopping_store_cannot_complete_is_left_to_its_next_start() {
    run_with_replicas(1..21, 0, async |scenario| {
        // Store 1 alone has the system region, without which nothing can be split.
        let leaving = 2;
        scenario.lead_from(1).await;
        // Its cores stop one after the other, and a split needs all of them.
        scenario.cluster.stop(leaving).await;
        scenario.cluster.restart(leaving, 2).await;
        let is_over = Cell::new(false);
        let stopping = async {
            scenario.cluster.stop(leaving).await;
            is_over.set(true);
        };
        let splitting = async {
            let mut count = 0;
            while !is_over.get() {
                let border = format!("k5{:04}", 9999 - count).into_bytes();
                let split = admin::Split::raw(vec![border.clone()]);
                scenario.ask("a split", async |client| client.ask(&split).await).await;
                // The region applies this put after the split.
                scenario.put(b"k1", &border).await;
                count += 1;
            }
            count
        };
        let ((), splits) = futures_util::join!(stopping, splitting);
        assert!(splits > 0, "nothing was split while the store stopped");
        scenario.cluster.restart(leaving, 2).await;
        let last = format!("k5{:04}", 10_000 - splits);
        scenario.demand_on(leaving, &[(b"k1", last.as_bytes())]).await;
    });
}

#[test]
fn a_stopping_store_applies_nothing_behind_a_split_that_waits_for_space() {
    run_with_replicas(1..3, 0, async |scenario| {
        let (leaving, cluster) = (2, scenario.cluster);
        let store = &cluster.stores[leaving];
        scenario.lead_from(1).await;
        scenario.put(b"k9", b"before").await;
        scenario.demand_on(leaving, &[(b"k9", b"before")]).await;
        store.host.set_disk_size(Some(0));
        let split = admin::Split::raw(vec![b"k5".to_vec()]);
        scenario.ask("a split", async |client| client.ask(&split).await).await;
        scenario.meet(leaving, |peer| peer.is_applying).await;
        scenario.put(b"k1", b"after").await;
        let applied = || {
            let mut peers = store.shards().into_iter().flat_map(|shard| testing::peers(&shard));
            peers.find(|peer| peer.region.id == scenario.region).map(|peer| peer.applied)
        };
        let before = applied().unwrap();
        let watching = async {
            while let Some(now) = applied() {
                assert_eq!(now, before, "an entry was applied without the split before it");
                pinion_runtime::sleep(LOOK_EVERY).await;
            }
        };
        futures_util::join!(cluster.stop(leaving), watching);

        store.host.set_disk_size(None);
        cluster.restart(leaving, 1).await;
        scenario.demand_on(leaving, &[(b"k1", b"after")]).await;
        scenario.half_with(b"k9").await.demand_on(leaving, &[(b"k9", b"before")]).await;
    });
}

/// A store of two cores leads the region, and has a write that waits for a quorum when it stops.
/// The other stores can be reached again after `apart`, over new connections.
fn stop_with_a_write_in_progress(apart: Duration) {
    run_with_replicas(SEEDS, 0, async |scenario| {
        let (leaving, cluster) = (1, scenario.cluster);
        cluster.stop(leaving).await;
        cluster.restart(leaving, 2).await;
        scenario.lead_from(leaving).await;
        scenario.put(b"k1", b"early").await;
        let client = cluster.client(leaving).await.with_timeout(2 * WITHIN);
        scenario.part(|index| index == leaving);
        let others = cluster.stores.iter().enumerate().filter(|(index, _)| *index != leaving);
        let disturbing = async {
            pinion_runtime::sleep(10 * LOOK_EVERY).await;
            let healing = async {
                pinion_runtime::sleep(apart).await;
                // Messages for the region may come to the core that has no calls, too.
                for port in [PORT, PORT + 1] {
                    let address = cluster.stores[leaving].host.address(port);
                    Client::connect(address).await.expect("every core still listens");
                }
                for (_, other) in others {
                    cluster.simulation.cut_connections(&other.host, &cluster.stores[leaving].host);
                }
                cluster.simulation.heal_all();
            };
            futures_util::join!(cluster.stop(leaving), healing);
        };
        // Each is an entry of its own, so that some lie beyond the end of a new leader's log.
        let swap = async |key: u8| client.compare_and_swap(FAMILY, &[key], None, b"v", None).await;
        let (outcomes, ()) = futures_util::join!(join_all((0..4).map(swap)), disturbing);
        for outcome in outcomes {
            let is_known =
                matches!(outcome, Ok(_) | Err(ClientError::Refused(Refusal::StaleCommand)));
            assert!(is_known, "{outcome:?}");
        }
    });
}

#[test]
fn a_stopping_store_completes_its_writes_over_new_links() {
    stop_with_a_write_in_progress(Duration::from_secs(1));
    stop_with_a_write_in_progress(Duration::from_millis(2500));
}

#[test]
fn no_write_to_a_stopping_store_has_an_unknown_outcome() {
    run_with_replicas(SEEDS, 0, async |scenario| {
        scenario.lead_from(1).await;
        let connection = scenario.cluster.client(0).await;
        let writing = async {
            // A put is on its way at every moment.
            while !connection.is_closed() {
                let put = connection.put(ColumnFamily::Default, b"k1", b"late", None).await;
                assert!(matches!(put, Err(ClientError::Refused(_))), "{put:?}");
            }
        };
        futures_util::join!(scenario.cluster.stop(0), writing);
    });
}
