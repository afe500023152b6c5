//! Restores to a point in time.

mod dates;

use super::{
    ACCOUNTS, BALANCE, Pairs, SECOND, back_up_under_faults, key, number, open_bank, transactional,
    transfer, with_cluster,
};
use crate::support::destination::{Files, MemoryDestination};
use crate::support::seeds;
use crate::support::store::limits;
use futures_util::{FutureExt as _, join};
use pinion_backup::{
    CreateOptions, Destination, Error, Event, FollowOptions, PruneOptions, RestoreOptions, Until,
};
use pinion_client::{At, Changes, Timestamp};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_shard::ShardLimits;
use std::cell::RefCell;
use std::num::NonZeroUsize;

fn options() -> FollowOptions {
    FollowOptions::default().every(SECOND).hold(30 * SECOND)
}

fn restored(files: &Files, until: Until) -> Result<Pairs, Error> {
    with_cluster(1, (&[2], limits()), async |_, client| {
        let options = RestoreOptions::default().until(until);
        let outcome =
            pinion_backup::restore(client, &MemoryDestination::of(files), &options, &drop).await;
        let pairs = transactional(client, At::Now).await;
        assert!(outcome.is_ok() || pairs.is_empty(), "a restore that is refused has written");
        outcome.map(|_| pairs)
    })
}

#[test]
fn a_bank_under_faults_is_restored_to_just_before_a_mass_deletion() {
    let _: u64 = seeds::play("a_bank_is_restored_to_a_time", 1, 1, |seed| {
        let (files, states) = with_cluster(seed, (&[2; 3], limits()), async |all, client| {
            open_bank(client).await;
            let (memory, (stop, stopped)) =
                (MemoryDestination::default(), oneshot::channel::<()>());
            let destination = Destination::new(memory.clone());
            let follow =
                pinion_backup::follow(client, &destination, options(), &drop, stopped.map(drop));
            let scenario = async {
                let backups = back_up_under_faults(all, &memory).await;
                for _ in 0..20 {
                    transfer(client).await.unwrap();
                }
                let before = client.timestamp().await.unwrap();
                client.delete_txn_range(b"", b"").await.unwrap();
                sleep(5 * SECOND).await;
                drop(stop);
                // The first backup and the changes during both lead to the first of these.
                [Timestamp(backups[1].timestamp.0 - 1), before]
            };
            let (kept, times) = join!(follow, scenario);
            assert!(kept.unwrap() > times[1]);
            let mut states = Vec::new();
            for time in times {
                states.push((time, transactional(client, At::Timestamp(time)).await));
            }
            (memory.0.take(), states)
        });
        for (time, state) in states {
            let pairs = restored(&files, Until::Timestamp(time)).unwrap();
            let sum: u64 = pairs.iter().map(|(_, value)| number(value)).sum();
            assert_eq!((sum, pairs), (ACCOUNTS * BALANCE, state));
        }
        1
    });
}

/// Three changes, each while no follower runs. It is away too long for the last one.
fn with_a_gap() -> (Files, Vec<Timestamp>) {
    let limits = ShardLimits { retention: SECOND, ..limits() };
    with_cluster(1, (&[1], limits), async |_, client| {
        let (memory, notices) = (MemoryDestination::default(), RefCell::new(Vec::new()));
        let destination = Destination::new(memory.clone());
        let note = |event: Event| notices.borrow_mut().push(format!("{event:?}"));
        let follow =
            || pinion_backup::follow(client, &destination, options(), &note, sleep(5 * SECOND));
        let first = Changes::default().put(&key(0), b"old").put(&key(9), b"stays");
        client.atomic_write(first).await.unwrap();
        follow().await.unwrap();
        pinion_backup::create(client, &destination, CreateOptions::default(), &drop).await.unwrap();
        let mut times = Vec::new();
        for (number, away) in [(1, 10), (2, 10), (3, 60)] {
            let changes = Changes::default().delete(&key(number - 1)).put(&key(number), b"new");
            times.push(client.atomic_write(changes).await.unwrap());
            sleep(away * SECOND).await;
            follow().await.unwrap();
            assert_eq!(notices.take().concat().contains("a gap"), away > 30);
        }
        pinion_backup::prune(&destination, PruneOptions::keep(NonZeroUsize::MIN)).await.unwrap();
        (memory.0.take(), times)
    })
}

#[test]
fn changes_go_on_after_a_stop_and_nothing_is_restored_across_a_gap_or_damage() {
    let (mut files, times) = with_a_gap();
    assert!(
        files.keys().filter(|path| path.contains(".changes") || path.contains(".none")).count() < 9,
        "{:?}",
        files.keys()
    );
    assert_eq!(files.keys().filter(|path| path.contains(".dates")).count(), 1);
    let keys = |until| {
        restored(&files, until).map(|all| all.into_iter().map(|it| it.0).collect::<Vec<_>>())
    };
    assert_eq!(keys(Until::Timestamp(times[0])).unwrap(), [key(1), key(9)]);
    let last = Until::Timestamp(times[1]);
    assert_eq!(keys(last).unwrap(), [key(2), key(9)]);
    assert!(matches!(keys(Until::Latest), Err(Error::Gap { .. })));
    for time in [Timestamp(1), times[2]] {
        assert!(matches!(keys(Until::Timestamp(time)), Err(Error::OutOfReach { .. })));
    }

    with_cluster(1, (&[1], limits()), async |_, client| {
        let source = MemoryDestination::of(&files);
        let slow = RestoreOptions::default().until(last).bytes_per_second(4);
        let verified = pinion_backup::verify(&source, None, &drop).await;
        assert!(matches!(verified, Err(Error::Gap { .. })));
        let first = RestoreOptions::default().until(Until::Timestamp(times[0]));
        // This leaves the state of a restore that was interrupted between two files.
        pinion_backup::restore(client, &source, &first, &drop).await.unwrap();
        let again = slow.continues(true);
        assert!(
            timeout(SECOND, pinion_backup::restore(client, &source, &again, &drop)).await.is_none()
        );
        pinion_backup::restore(client, &source, &again, &drop).await.unwrap();
        assert_eq!(
            transactional(client, At::Now).await,
            [(key(2), "new".into()), (key(9), "stays".into())]
        );
        client.atomic_write(Changes::default().put(&key(2), b"live")).await.unwrap();
        let refused = pinion_backup::restore(client, &source, &again, &drop).await;
        assert!(matches!(refused, Err(Error::Differs { .. })), "{refused:?}");
    });

    let (path, file) = files.iter_mut().find(|(path, _)| path.ends_with(".changes")).unwrap();
    file.truncate(file.len() - 1);
    let path = path.clone();
    assert!(restored(&files, last).unwrap_err().to_string().contains(&path));
}

#[test]
fn the_changes_of_one_cluster_keep_the_backups_of_another_out() {
    let files = with_cluster(1, (&[1], limits()), async |_, client| {
        let memory = MemoryDestination::default();
        let destination = Destination::new(memory.clone());
        let stop = sleep(5 * SECOND);
        pinion_backup::follow(client, &destination, options(), &drop, stop).await.unwrap();
        memory.0.take()
    });
    with_cluster(2, (&[1], limits()), async |_, client| {
        let destination = MemoryDestination::of(&files);
        let made = pinion_backup::create(client, &destination, CreateOptions::default(), &drop);
        assert!(matches!(made.await, Err(Error::OtherCluster { .. })));
    });
    // The same seed founds the same cluster again, at an earlier time.
    with_cluster(1, (&[1], limits()), async |_, client| {
        let destination = MemoryDestination::of(&files);
        let kept = pinion_backup::follow(client, &destination, options(), &drop, sleep(SECOND));
        assert!(matches!(kept.await, Err(Error::WentBack { .. })));
    });
}
