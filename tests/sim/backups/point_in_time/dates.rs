//! Timestamps lag after a stop or a pause. Restores, names and pruning must go by the true time.

use super::super::{SECOND, raw, with_cluster};
use super::{options, restored};
use crate::support::client::Client;
use crate::support::cluster::Cluster;
use crate::support::destination::{Files, MemoryDestination};
use crate::support::store::limits;
use futures_util::future::join_all;
use pinion_backup::{
    CreateOptions, Dates, Destination, Error, PruneOptions, RestoreOptions, Summary, Until, utc,
};
use pinion_client::{At, Changes, ColumnFamily, Remaining};
use pinion_runtime::{sleep, wall_clock};
use pinion_types::ClusterTime;
use std::num::NonZeroUsize;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug)]
enum Absence {
    Stop,
    Pause,
}

fn true_time() -> ClusterTime {
    ClusterTime::of_date(wall_clock())
}

/// Takes all stores away for so long. Returns the middle of that time.
async fn interrupt(cluster: &Cluster<'_>, absence: Absence, length: Duration) -> ClusterTime {
    let middle = true_time().plus(length / 2);
    for (index, store) in cluster.stores.iter().enumerate() {
        match absence {
            Absence::Stop => cluster.cut_power(index),
            Absence::Pause => store.host.pause_with_clocks(),
        }
    }
    sleep(length).await;
    match absence {
        Absence::Stop => {
            join_all((0..cluster.stores.len()).map(|index| cluster.restart(index, 1))).await;
        }
        Absence::Pause => {
            for store in &cluster.stores {
                store.host.put_wall_clock_forward(length);
                store.host.resume();
            }
        }
    }
    middle
}

async fn put(client: &Client, value: &str) {
    client.atomic_write(Changes::default().put(b"k", value.as_bytes())).await.unwrap();
}

async fn back_up(client: &Client, destination: &Destination) -> Summary {
    pinion_backup::create(client, destination, CreateOptions::default(), &drop).await.unwrap()
}

fn value_at(files: &Files, time: ClusterTime) -> Result<String, Error> {
    let pairs = restored(files, Until::Time(time))?;
    Ok(String::from_utf8(pairs[0].1.to_vec()).unwrap())
}

/// A key is changed just before an absence, just after it, and a little later. No follower runs
/// until the timestamps may have caught up. Returns a time after each change.
fn changes_around(stores: usize, absence: Absence, length: Duration) -> (Files, [ClusterTime; 3]) {
    with_cluster(1, (&vec![1; stores], limits()), async |cluster, client| {
        let memory = MemoryDestination::default();
        let destination = Destination::new(memory.clone());
        let follow = async || {
            let options = options().hold(HOUR);
            pinion_backup::follow(client, &destination, options, &drop, sleep(SECOND))
                .await
                .unwrap()
        };
        follow().await;
        back_up(client, &destination).await;
        put(client, "before").await;
        let during = interrupt(cluster, absence, length).await;
        // A read finds the lost connections, which would leave a write undetermined.
        super::transactional(client, At::Now).await;
        put(client, "after").await;
        sleep(SECOND / 5).await;
        let after = true_time();
        sleep(SECOND / 5).await;
        put(client, "later").await;
        sleep(80 * SECOND).await;
        let last = true_time();
        let reach = follow().await;
        assert!(Dates::for_messages(&destination).await.time_of(reach).agrees_with(true_time()));
        (memory.0.take(), [during, after, last])
    })
}

#[test]
fn a_restore_until_a_time_has_the_commits_before_it_and_no_later_one() {
    for (stores, absence, seconds) in [
        (1, Absence::Stop, 8),
        (1, Absence::Stop, 36),
        (3, Absence::Stop, 3600),
        (1, Absence::Pause, 20),
        (3, Absence::Pause, 3600),
    ] {
        let (files, times) = changes_around(stores, absence, seconds * SECOND);
        let values = times.map(|time| value_at(&files, time).unwrap());
        assert_eq!(values, ["before", "after", "later"], "{stores}, {absence:?}, {seconds} s");
    }
}

#[test]
fn a_destination_without_dates_refuses_a_time_and_names_timestamps() {
    let (mut files, [during, ..]) = changes_around(1, Absence::Stop, 36 * SECOND);
    files.retain(|path, _| !path.contains(".dates"));
    let refused = value_at(&files, during).unwrap_err();
    assert!(matches!(refused, Error::Undated { .. }), "{refused}");
    assert!(refused.to_string().contains(&format!("--until {}", during.nominal_timestamp())));
    restored(&files, Until::Timestamp(during.nominal_timestamp())).unwrap();
}

#[test]
fn a_backup_after_a_stop_has_the_true_time_and_is_not_pruned_as_old() {
    with_cluster(1, (&[1], limits()), async |cluster, client| {
        let destination = Destination::new(MemoryDestination::default());
        let old = back_up(client, &destination).await;
        interrupt(cluster, Absence::Stop, 2 * HOUR).await;
        for _ in 0..2 {
            let made = back_up(client, &destination).await;
            assert!(made.time.agrees_with(true_time()), "{made:?}");
            assert!(made.id.to_string().starts_with(&utc(made.time).replace(['-', ':'], "")[..15]));
        }
        let options = PruneOptions::keep(NonZeroUsize::MIN).keep_within(HOUR);
        assert_eq!(pinion_backup::prune(&destination, options).await.unwrap(), [old.id]);
    });
}

#[test]
fn a_prune_on_a_machine_whose_clock_is_ahead_removes_no_recent_backup() {
    let files = with_cluster(1, (&[1], limits()), async |cluster, client| {
        let memory = MemoryDestination::default();
        cluster.stores[0].host.put_wall_clock_back(48 * HOUR);
        for _ in 0..3 {
            back_up(client, &Destination::new(memory.clone())).await;
        }
        let options = PruneOptions::keep(NonZeroUsize::MIN).keep_within(HOUR);
        pinion_backup::prune(&Destination::new(memory.clone()), options).await.unwrap();
        memory.0.take()
    });
    assert_eq!(files.keys().filter(|path| path.ends_with("manifest")).count(), 3);
}

/// A backup of a key with 12 hours to live, and of one with 20 s.
fn expiring_keys(was_ahead: bool) -> Files {
    with_cluster(1, (&[1], limits()), async |cluster, client| {
        if was_ahead {
            // The region's stamp stays ahead after this.
            cluster.stores[0].host.put_wall_clock_forward(24 * HOUR);
            client.put(FAMILY, b"gone", b"", Some(SECOND)).await.unwrap();
            cluster.stores[0].host.put_wall_clock_back(24 * HOUR);
        }
        client.put(FAMILY, b"session", b"", Some(12 * HOUR)).await.unwrap();
        client.put(FAMILY, b"code", b"", Some(20 * SECOND)).await.unwrap();
        let memory = MemoryDestination::default();
        back_up(client, &Destination::new(memory.clone())).await;
        memory.0.take()
    })
}

#[test]
fn a_restore_expires_keys_by_the_clusters_time() {
    for (source_was_ahead, target_was_ahead) in [(false, false), (false, true), (true, false)] {
        let files = expiring_keys(source_was_ahead);
        with_cluster(1, (&[1], limits()), async |cluster, client| {
            let error = 24 * HOUR * u32::from(target_was_ahead);
            cluster.stores[0].host.put_wall_clock_forward(error);
            client.timestamp().await.unwrap();
            cluster.stores[0].host.put_wall_clock_back(error);
            interrupt(cluster, Absence::Stop, 50 * SECOND).await;
            let source = MemoryDestination::of(&files);
            pinion_backup::restore(client, &source, &RestoreOptions::default(), &drop)
                .await
                .unwrap();
            let keys: Vec<_> = raw(client, FAMILY).await.into_iter().map(|pair| pair.0).collect();
            assert_eq!(keys, [b"session"]);
            let left = client.time_to_live(FAMILY, b"session").await.unwrap();
            let expected = 43_140 * SECOND..43_160 * SECOND;
            assert!(matches!(left, Remaining::For(left) if expected.contains(&left)), "{left:?}");
        });
    }
}
