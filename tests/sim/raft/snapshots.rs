//! Snapshots for members that the leader's log no longer reaches.

use crate::support::data::noise;
use crate::support::latency::{SLOW_DISK, USUAL_DISK};
use crate::support::scenario::{LOOK_EVERY, Scenario, run_prepared, run_with_limits};
use crate::support::store::{AMPLE_RETENTION, RETENTION, limits};
use pinion_capnp::PeerChangeKind;
use pinion_shard::{ShardLimits, testing};
use pinion_types::LogIndex;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

const SEEDS: std::ops::Range<u64> = 1..4;
/// Within which the files of a snapshot must be gone that nobody needs: they are kept for half a
/// minute.
const REMOVED_WITHIN: Duration = Duration::from_secs(45);
/// So slow that a snapshot is on its way for seconds.
const SLOW_BYTES_PER_SECOND: u64 = 100 << 10;

/// Bytes that the log keeps, where it is to be short; a fourth of what it may keep for a slow
/// follower.
const SHORT_LOG_BYTES: u64 = 16 << 10;

fn run_scenario(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    let limits =
        ShardLimits { replicas: 0, snapshot_bytes_per_second: SLOW_BYTES_PER_SECOND, ..limits() };
    run_with_limits(SEEDS, limits, scenario);
}

/// The same with a log that is bounded by its bytes.
fn run_with_short_log(scenario: impl AsyncFn(Scenario<'_>) + Send + Sync) {
    let limits = ShardLimits {
        replicas: 0,
        snapshot_bytes_per_second: SLOW_BYTES_PER_SECOND,
        log_bytes_max: SHORT_LOG_BYTES,
        log_entries_max: 10_000,
        ..limits()
    };
    run_with_limits(SEEDS, limits, scenario);
}

impl Scenario<'_> {
    /// Writes so many kilobytes, each under a key of its own.
    async fn fill(&self, kilobytes: usize) {
        for number in 0..kilobytes {
            self.put(format!("k{number}").as_bytes(), &noise(1 << 10)).await;
        }
    }

    /// Snapshots that a store has on its disk.
    fn snapshots_on(&self, index: usize) -> usize {
        let files = self.cluster.stores[index].host.files();
        let names = files
            .iter()
            .filter_map(|(path, _)| path.strip_prefix("/store/snapshots/")?.split('/').next());
        names.collect::<BTreeSet<_>>().len()
    }

    /// Bytes of the snapshots that a store has on its disk.
    fn snapshot_bytes_on(&self, index: usize) -> u64 {
        let files = self.cluster.stores[index].host.files();
        files
            .iter()
            .filter(|(path, _)| path.starts_with("/store/snapshots/"))
            .map(|(_, bytes)| bytes)
            .sum()
    }

    /// Bytes of applied entries that a store's log keeps of the region.
    fn log_bytes_on(&self, index: usize) -> u64 {
        let bytes = |shard: &pinion_shard::Shard| {
            let peer =
                testing::peers(shard).into_iter().find(|peer| peer.region.id == self.region)?;
            let log = shard.engine().log();
            Some(log.entry_bytes(self.region, log.first_index(self.region), peer.applied.next()))
        };
        self.cluster.stores[index].shards().iter().filter_map(bytes).sum()
    }

    async fn demand_no_snapshots_on(&self, index: usize) {
        let begun = pinion_runtime::now();
        while self.snapshots_on(index) > 0 {
            assert!(
                begun.elapsed() < REMOVED_WITHIN,
                "{} snapshots stay on the disk",
                self.snapshots_on(index)
            );
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
    }
}

#[test]
fn a_snapshot_that_is_superseded_while_it_is_sent_is_removed() {
    run_scenario(async |scenario| {
        let (lone, new) = (3, 4);
        scenario.lead_from(0).await;
        scenario.remove(new).await;
        scenario.part(|index| index == lone);
        scenario.fill(300).await;
        scenario.cluster.simulation.heal_all();
        scenario.wait_for("a snapshot", || (scenario.snapshots_on(0) == 1).then_some(())).await;
        // The one that is on its way does not know the new member.
        scenario.change(new, PeerChangeKind::AddLearner).await;
        scenario.wait_for("another", || (scenario.snapshots_on(0) == 2).then_some(())).await;
        scenario.demand_no_snapshots_on(0).await;
    });
}

#[test]
fn a_received_part_of_a_snapshot_is_removed_when_the_log_has_overtaken_it() {
    let limits =
        ShardLimits { replicas: 0, snapshot_bytes_per_second: SLOW_BYTES_PER_SECOND, ..limits() };
    let retain = || RETENTION.set(Some(AMPLE_RETENTION));
    run_prepared(1..2, limits, retain, async |scenario| {
        let (stores, lone) = (&scenario.cluster.stores, 3);
        let has_part = || stores[lone].host.files().iter().any(|it| it.0.contains("/incoming/"));
        let installed = || stores[lone].shards()[0].engine().statistics().snapshots_installed;
        scenario.lead_from(0).await;
        let before = installed();
        scenario.part(|index| index == lone);
        scenario.fill(500).await;
        // Only the leader lacks the entries, so the next one sends no snapshot.
        stores[0].shards()[0]
            .engine()
            .log()
            .give_up_retained(scenario.region, LogIndex(u64::MAX - 1));
        scenario.cluster.simulation.heal_all();
        scenario.wait_for("a part of a snapshot", || has_part().then_some(())).await;
        scenario.cluster.cut_power(0);
        let begun = pinion_runtime::now();
        while has_part() {
            assert!(begun.elapsed() < REMOVED_WITHIN, "the part stays on the disk");
            pinion_runtime::sleep(LOOK_EVERY).await;
        }
        assert_eq!(installed(), before);
    });
}

#[test]
fn a_snapshot_is_removed_when_the_peer_that_made_it_is() {
    run_scenario(async |scenario| {
        scenario.lead_from(0).await;
        scenario.fill(20).await;
        scenario.remove(4).await;
        scenario.change(4, PeerChangeKind::AddVoter).await;
        assert_eq!(scenario.snapshots_on(0), 1);
        scenario.lead_from(1).await;
        scenario.remove(0).await;
        scenario.demand_nothing_on(0).await;
        scenario.demand_no_snapshots_on(0).await;
    });
}

#[test]
fn a_new_peer_is_filled_while_more_is_written_than_the_log_may_keep_for_it() {
    run_with_short_log(async |scenario| {
        let new = 4;
        scenario.lead_from(0).await;
        scenario.remove(new).await;
        scenario.fill(300).await;
        let shards = scenario.cluster.stores[new].shards();
        let installed = || shards[0].engine().statistics().snapshots_installed;
        let before = installed();
        let (is_filled, written, most) = (Cell::new(false), Cell::new(0), Cell::new(0));
        let traffic = async {
            while !is_filled.get() {
                let key = format!("k{}", written.get() % 20);
                scenario.put(key.as_bytes(), &noise(2 << 10)).await;
                written.set(written.get() + 1);
                most.set(most.get().max(scenario.log_bytes_on(0)));
                // A put takes 8 KiB of the core's log. At this rate that log passes its bound, but
                // by less than twice the snapshot's bytes.
                pinion_runtime::sleep(Duration::from_millis(30)).await;
            }
        };
        let add = async {
            scenario.change(new, PeerChangeKind::AddVoter).await;
            is_filled.set(true);
        };
        futures_util::join!(traffic, add);
        assert_eq!(installed(), before + 1);
        assert!(
            most.get() > 6 * SHORT_LOG_BYTES,
            "the log was to grow past what it keeps for a slow peer"
        );
        // Then the log is as short as before.
        scenario.demand_no_snapshots_on(0).await;
        for _ in 0..20 {
            scenario.put(b"k1", &noise(2 << 10)).await;
        }
        assert!(
            scenario.log_bytes_on(0) < 2 * SHORT_LOG_BYTES,
            "{} bytes of log",
            scenario.log_bytes_on(0)
        );
    });
}

#[test]
fn a_peer_that_catches_up_in_steps_needs_one_snapshot() {
    let limits = ShardLimits {
        replicas: 0,
        snapshot_bytes_per_second: 4 * SLOW_BYTES_PER_SECOND,
        log_bytes_max: SHORT_LOG_BYTES,
        log_entries_max: 10_000,
        ..limits()
    };
    run_with_limits(1..2, limits, async |scenario| {
        let new = 4;
        scenario.lead_from(0).await;
        scenario.remove(new).await;
        scenario.fill(1200).await;
        let shards = scenario.cluster.stores[new].shards();
        let installed = || -> u64 {
            shards.iter().map(|shard| shard.engine().statistics().snapshots_installed).sum()
        };
        let before = installed();
        scenario.change(new, PeerChangeKind::AddLearner).await;
        scenario.wait_for("a snapshot", || (scenario.snapshots_on(0) > 0).then_some(())).await;
        for _ in 0..140 {
            scenario.put(b"k0", &noise(15 << 10)).await;
        }
        assert_eq!(installed(), before, "the log was to grow during the transfer");
        scenario.wait_for("its end", || (installed() > before).then_some(())).await;
        for _ in 0..200 {
            scenario.put(b"k0", b"").await;
        }
        scenario.demand_no_snapshots_on(0).await;
        assert_eq!(installed(), before + 1);
    });
}

#[test]
fn a_log_stays_within_four_times_its_bytes_for_a_slow_peer() {
    run_with_short_log(async |scenario| {
        let slow = 4;
        scenario.lead_from(0).await;
        scenario.cluster.stores[slow].host.set_io_latency(SLOW_DISK);
        let (mut most, mut snapshot_bytes) = (0, 0);
        for number in 0..300 {
            scenario.put(format!("k{}", number % 10).as_bytes(), &noise(4 << 10)).await;
            let kept = scenario.log_bytes_on(0);
            // One entry may pass the bound, some more come before the compaction is applied. Once
            // it is so slow that it is sent a snapshot, the log is longer by what may be written
            // meanwhile.
            snapshot_bytes = snapshot_bytes.max(scenario.snapshot_bytes_on(0));
            let most_allowed = 5 * SHORT_LOG_BYTES + 2 * snapshot_bytes;
            assert!(kept < most_allowed, "{kept} bytes of log after {number} writes");
            most = most.max(kept);
        }
        assert!(most > 3 * SHORT_LOG_BYTES, "the peer was to be slow: {most} bytes of log");
        scenario.cluster.stores[slow].host.set_io_latency(USUAL_DISK);
    });
}

#[test]
fn a_new_peer_does_not_wait_for_the_next_heartbeat() {
    run_scenario(async |scenario| {
        scenario.lead_from(0).await;
        for new in 2..5 {
            scenario.remove(new).await;
            scenario.demand_nothing_on(new).await;
            scenario.change(new, PeerChangeKind::AddLearner).await;
            // This is less than a tick of virtual time.
            pinion_runtime::sleep(LOOK_EVERY).await;
            let peers = testing::peers(&scenario.cluster.stores[new].shards()[0]);
            assert!(peers.iter().any(|peer| peer.region.id == scenario.region));
        }
    });
}
