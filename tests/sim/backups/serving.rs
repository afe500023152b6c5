//! Backups and restores beside other work of their cluster.

use super::{SECOND, fill, key, split_in_four, with_cluster};
use crate::support::client::put;
use crate::support::destination::MemoryDestination;
use crate::support::store::limits;
use futures_util::join;
use pinion_backup::{
    CreateOptions, Destination, Error, Event, FollowOptions, RestoreOptions, Until, create, follow,
    restore,
};
use pinion_client::{At, ColumnFamily, Timestamp, Zone};
use pinion_runtime::sleep;
use std::cell::Cell;
use std::num::NonZeroUsize;

#[test]
fn the_restore_of_a_range_overwrites_no_key_that_is_written_meanwhile() {
    overwrites_no_key(|options| options.prefix(b"key"));
}

#[test]
fn the_restore_of_one_kind_overwrites_no_key_that_is_written_meanwhile() {
    overwrites_no_key(|options| options);
}

fn overwrites_no_key(narrow: fn(RestoreOptions) -> RestoreOptions) {
    with_cluster(1, (&[1], limits()), async move |_, client| {
        let destination = Destination::new(MemoryDestination::default());
        fill(client, 0..20).await;
        split_in_four(client, 20).await;
        create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        // The changes have a key of the backup, and a new one.
        fill(client, [1, 20].into_iter()).await;
        follow(client, &destination, FollowOptions::default(), &drop, sleep(SECOND)).await.unwrap();
        client.delete_range(ColumnFamily::Default, b"", b"").await.unwrap();
        client.delete_txn_range(b"", b"").await.unwrap();

        let slow = RestoreOptions::default().bytes_per_second(2000).parallel(NonZeroUsize::MIN);
        let slow = narrow(slow).until(Until::Latest);
        for (zone, live) in [(Zone::Raw, key(19)), (Zone::Transactional, key(20))] {
            let options = slow.clone().only(zone);
            let has_begun = Cell::new(false);
            let note = |event| has_begun.update(|it| it || matches!(event, Event::Planned(_)));
            let write = async {
                while !has_begun.get() {
                    sleep(SECOND / 10).await;
                }
                if zone == Zone::Raw {
                    client.put(ColumnFamily::Default, &live, b"live", None).await.unwrap();
                } else {
                    put(client, &live, b"live").await;
                }
            };
            let (failed, ()) = join!(restore(client, &destination, &options, &note), write);
            assert!(
                matches!(&failed, Err(Error::Differs { key, .. }) if *key == live),
                "{failed:?}"
            );
        }
        let raw = client.get(ColumnFamily::Default, &key(19)).await.unwrap();
        let txn = client.snapshot(At::Now).await.unwrap().get(&key(20)).await.unwrap();
        assert_eq!([raw, txn], [Some("live".into()), Some("live".into())]);

        client.delete_txn_range(&key(20), &key(21)).await.unwrap();
        let rest = RestoreOptions::default().only(Zone::Transactional).continues(true);
        assert_eq!(restore(client, &destination, &rest, &drop).await.unwrap().changes, 2);
    });
}

#[test]
fn a_restore_that_begins_during_a_backup_fails_the_backup() {
    with_cluster(1, (&[1], limits()), async |_, client| {
        let destination = Destination::new(MemoryDestination::default());
        fill(client, 0..10).await;
        let first = create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        let begin_restore = async {
            sleep(SECOND).await;
            client.record_restore(&first.id.to_string(), true).await.unwrap();
        };
        let slow = CreateOptions::default().bytes_per_second(2000);
        let (made, ()) = join!(create(client, &destination, slow, &drop), begin_restore);
        assert!(matches!(made, Err(Error::HalfRestored(_))), "{made:?}");
        // Without its barrier, no later command finishes that backup.
        assert_eq!(client.safe_points().await.unwrap().barriers, []);
    });
}

#[test]
fn a_follower_that_is_stopped_saves_the_commits_before_the_stop() {
    with_cluster(1, (&[1], limits()), async |_, client| {
        let destination = Destination::new(MemoryDestination::default());
        let last = Cell::new(Timestamp::MAX);
        let stop = async {
            sleep(3 * SECOND).await;
            put(client, b"last", b"1").await;
            last.set(client.timestamp().await.unwrap());
        };
        let kept = follow(client, &destination, FollowOptions::default(), &drop, stop).await;
        assert!(kept.unwrap() >= last.get());
    });
}
