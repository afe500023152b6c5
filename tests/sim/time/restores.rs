//! Makes backups during the campaign, and restores them into another cluster at its end.

use super::campaign::{Scene, run_on};
use super::faults::{between, resume_after, seconds_to_days, step_clock};
use super::lives::{Call, NOISE};
use super::{FAMILY, PREFIX, SECOND};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::destination::MemoryDestination;
use crate::support::hosts::connect;
use pinion_backup::{
    BackupId, CreateOptions, Destination, Error, FollowOptions, RestoreOptions, Until,
};
use pinion_client::{At, Changes, Remaining, TxnScan, Zone};
use pinion_runtime::sim::{Host, Simulation};
use pinion_runtime::sleep;
use pinion_types::ClusterTime;
use pinion_workload::Random;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The restores until a time in one seed.
const TIMES: usize = 6;

/// The destination, and what went into it.
#[derive(Default)]
pub(super) struct Saved {
    files: MemoryDestination,
    backups: RefCell<Vec<(BackupId, Call)>>,
    /// Each commit writes the key of its index. The flag says whether it was acknowledged.
    commits: RefCell<Vec<(Call, bool)>>,
}

impl Saved {
    fn destination(&self) -> Destination {
        Destination::new(self.files.clone())
    }
}

fn key(commit: usize) -> Vec<u8> {
    format!("commit/{commit:05}").into()
}

/// Only one caller may commit.
pub(super) async fn commit(scene: &Scene, client: &Client) {
    let commits = &scene.records.saved.commits;
    let changes = Changes::default().put(&key(commits.borrow().len()), b"v");
    let (call, outcome) = scene.timed(client.atomic_write(changes)).await;
    commits.borrow_mut().push((call, outcome.is_ok()));
}

pub(super) async fn back_up(scene: &Scene, client: &Client, incremental: bool) {
    let saved = &scene.records.saved;
    let (destination, is_fresh) = (saved.destination(), scene.conditions.is_fresh.get());
    let options = CreateOptions::default().incremental(incremental);
    match scene.timed(pinion_backup::create(client, &destination, options, &drop)).await {
        (call, Ok(summary)) => {
            saved.backups.borrow_mut().push((summary.id, call));
            scene.count("backups");
            scene.count_if(is_fresh, "backups begun after a change");
        }
        (_, Err(Error::Cluster(_))) => scene.count("backups that the cluster has failed"),
        (_, Err(error)) => panic!("a backup has failed: {error}"),
    }
}

/// Saves the commits until the scene ends.
pub(super) async fn follow(scene: Rc<Scene>) {
    let (client, destination) = (scene.admin().await, scene.records.saved.destination());
    let options = FollowOptions::default().every(3 * SECOND);
    loop {
        let stop = async {
            while !scene.ends.get() {
                sleep(SECOND).await;
            }
        };
        match pinion_backup::follow(&client, &destination, options, &drop, stop).await {
            Ok(_) => return,
            Err(Error::Cluster(_)) => sleep(SECOND).await,
            Err(error) => panic!("the follower has failed: {error}"),
        }
    }
}

/// Restores backups, and times between the commits, into a new cluster.
pub(super) fn check(simulation: &Simulation, host: &Host, scene: &Rc<Scene>, mut random: Random) {
    let target = if random.below(4) == 0 {
        start_three_stores(simulation, scene, &mut random)
    } else {
        start_one_store(simulation, host, scene, &mut random)
    };
    let (scene, store) = (scene.clone(), target.stores[0].host.clone());
    let mut settle = if target.stores.len() == 1 { Duration::ZERO } else { 5 * SECOND };
    run_on(simulation, host, async move {
        let client = connect(&store).await;
        let backups = scene.records.saved.backups.take();
        for index in [random.index(backups.len()), backups.len() - 1] {
            let settle = std::mem::take(&mut settle);
            Box::pin(restore_raw_keys(&scene, &client, backups[index], settle)).await;
        }
        for _ in 0..TIMES {
            let time = choose_time(&scene, &mut random);
            Box::pin(restore_until(&scene, &client, time)).await;
        }
    });
    (0..target.stores.len()).for_each(|index| target.cut_power(index));
}

/// Starts a store whose timestamps may be far from the time.
fn start_one_store<'a>(
    simulation: &'a Simulation,
    host: &Host,
    scene: &Scene,
    random: &mut Random,
) -> Cluster<'a> {
    let target = Cluster::start(simulation, &[1]);
    let store = target.stores[0].host.clone();
    let time = seconds_to_days(random);
    let take_timestamp = || {
        let store = store.clone();
        run_on(simulation, host, async move { connect(&store).await.timestamp().await.unwrap() });
    };
    match random.below(3) {
        0 => scene.count("restores into a new store"),
        1 => {
            take_timestamp();
            target.cut_power(0);
            simulation.run_for(time);
            simulation.block_on(target.restart(0, 1));
            scene.count("restores into a store that was stopped");
        }
        _ => {
            target.cut_power(0);
            store.put_wall_clock_forward(time);
            simulation.block_on(target.restart(0, 1));
            take_timestamp();
            target.cut_power(0);
            store.put_wall_clock_back(time);
            simulation.block_on(target.restart(0, 1));
            scene.count("restores into a store whose clock was ahead");
        }
    }
    target
}

/// Starts stores that have just been paused, or of which one has a wrong clock.
fn start_three_stores<'a>(
    simulation: &'a Simulation,
    scene: &Scene,
    random: &mut Random,
) -> Cluster<'a> {
    let target = Cluster::start(simulation, &[1; 3]);
    target.wait_for_voters(3);
    let (time, one) = (seconds_to_days(random), &target.stores[random.index(3)].host);
    if random.below(2) == 0 {
        target.stores.iter().for_each(|store| store.host.pause_with_clocks());
        simulation.run_for(time);
        target.stores.iter().for_each(|store| resume_after(&store.host, time));
        scene.count("restores into stores that were paused");
    } else {
        step_clock(one, time, random.below(2) == 0);
        simulation.run_for(SECOND);
        scene.count("restores into stores of which one has a wrong clock");
    }
    target
}

/// Looks at the keys after the stores have had the time to `settle`.
async fn restore_raw_keys(
    scene: &Scene,
    client: &Client,
    (id, made): (BackupId, Call),
    settle: Duration,
) {
    let options = RestoreOptions::default().backup(id).only(Zone::Raw);
    let destination = scene.records.saved.destination();
    let restored = pinion_backup::restore(client, &destination, &options, &drop).await.unwrap();
    scene.count_if(restored.expired > 0, "expired keys left out by a restore");
    sleep(settle).await;
    let keys = scene.records.keys.borrow().clone();
    // The backup may lack the keys that were written after it began.
    for (key, mut life) in keys.into_iter().filter(|(_, life)| life.made.answered < made.sent) {
        let (call, left) = scene.timed(client.time_to_live(FAMILY, &key)).await;
        let left = left.unwrap();
        life.observe(call, left != Remaining::NotFound, "after a restore");
        match left {
            Remaining::NotFound => {}
            Remaining::For(left) => {
                life.check_copy(call.sent + left, call.answered + left, "after a restore");
                scene.count("keys restored");
            }
            Remaining::Forever => panic!("{life:?} never ends after a restore"),
        }
    }
    client.delete_prefix(FAMILY, PREFIX.as_bytes()).await.unwrap();
}

/// A time between two commits. Every other one is in a long gap, which an outage has made.
fn choose_time(scene: &Scene, random: &mut Random) -> (Duration, bool) {
    let commits = scene.records.saved.commits.borrow();
    let is_long = |(from, to): &(Duration, Duration)| *to > *from + 30 * SECOND;
    let mut gaps: Vec<_> = commits.windows(2).map(|two| (two[0].0.sent, two[1].0.sent)).collect();
    if random.below(2) == 0 && gaps.iter().any(is_long) {
        gaps.retain(is_long);
    }
    let gap = gaps[random.index(gaps.len())];
    (between(random, gap.0, gap.1), is_long(&gap))
}

async fn restore_until(scene: &Scene, client: &Client, (time, is_in_outage): (Duration, bool)) {
    let until = Until::Time(ClusterTime::of_date(time));
    let options = RestoreOptions::default().until(until).only(Zone::Transactional);
    let destination = scene.records.saved.destination();
    let outcome = pinion_backup::restore(client, &destination, &options, &drop).await;
    let scan = TxnScan { start: b"commit/".into(), end: b"commit0".into(), limit: usize::MAX };
    let pairs = client.snapshot(At::Now).await.unwrap().scan(scan).await.unwrap();
    if let Err(error) = outcome {
        let is_refusal = matches!(error, Error::OutOfReach { .. } | Error::Undated { .. });
        assert!(is_refusal, "a restore has failed: {error}");
        assert_eq!(pairs, [], "a restore that was refused has written");
        log::debug!("-- a restore until {time:?} is refused: {error}");
        return scene.count("restores until a time that were refused");
    }
    let commits = scene.records.saved.commits.borrow().clone();
    for (index, (call, is_acknowledged)) in commits.iter().enumerate() {
        if pairs.binary_search_by_key(&&key(index), |(key, _)| key).is_ok() {
            assert!(call.sent <= time + NOISE, "a restore until {time:?} has a later {call:?}");
        } else {
            let is_due = *is_acknowledged && call.answered + NOISE < time;
            assert!(!is_due, "a restore until {time:?} lacks an earlier {call:?}");
        }
    }
    let has_later = commits.iter().any(|(call, is_done)| *is_done && call.sent > time);
    scene.count_if(has_later, "restores that left out later commits");
    scene.count_if(is_in_outage, "restores until a time within an outage");
    client.delete_txn_range(b"commit/", b"commit0").await.unwrap();
}
