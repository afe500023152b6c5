//! Destinations of a cluster that goes back to a copy of its directory.

use super::{SECOND, with_cluster};
use crate::support::client::put;
use crate::support::cluster::restart_all;
use crate::support::destination::MemoryDestination;
use crate::support::store::limits;
use futures_util::join;
use pinion_backup::{CreateOptions, Destination, Error, FollowOptions, create, follow};
use pinion_runtime::sleep;

#[test]
fn nothing_is_added_to_the_changes_or_the_backups_of_a_lost_history() {
    for pause in [8 * SECOND, 100 * SECOND] {
        with_cluster(1, (&[1], limits()), async |cluster, client| {
            let [changes, backups] =
                [(); 2].map(|()| Destination::new(MemoryDestination::default()));
            let (every, full) = (FollowOptions::default().every(SECOND), CreateOptions::default());
            put(client, b"a", b"shared").await;
            create(client, &backups, full, &drop).await.unwrap();
            let scenario = async {
                sleep(3 * SECOND).await;
                let copies = restart_all(cluster, SECOND, &[]).await;
                sleep(10 * SECOND).await;
                create(client, &backups, full.incremental(true), &drop).await.unwrap();
                restart_all(cluster, pause, &copies).await;
                sleep(20 * SECOND).await;
            };
            let running = follow(client, &changes, every, &drop, sleep(pause + 70 * SECOND));
            let (running, ()) = join!(running, scenario);
            let refusals = [
                running.err(),
                follow(client, &changes, every, &drop, sleep(SECOND)).await.err(),
                follow(client, &backups, every, &drop, sleep(SECOND)).await.err(),
                create(client, &changes, full, &drop).await.err(),
                create(client, &backups, full.incremental(true), &drop).await.err(),
            ];
            let went_back = |it: &Option<Error>| matches!(it, Some(Error::WentBack { .. }));
            assert!(refusals.iter().all(went_back), "{refusals:?}");
            create(client, &Destination::new(MemoryDestination::default()), full, &drop)
                .await
                .unwrap();
        });
    }
}

#[test]
fn changes_do_not_reach_over_an_older_backup_of_a_lost_history() {
    with_cluster(1, (&[1], limits()), async |cluster, client| {
        let (memory, other) = (MemoryDestination::default(), MemoryDestination::default());
        let destination = Destination::new(memory.clone());
        let full = CreateOptions::default();
        put(client, b"a", b"shared").await;
        create(client, &destination, full, &drop).await.unwrap();
        let copies = restart_all(cluster, SECOND, &[]).await;
        sleep(10 * SECOND).await;
        // A read finds that the client's connection is gone.
        client.timestamp().await.unwrap();
        put(client, b"a", b"lost").await;
        create(client, &destination, full, &drop).await.unwrap();
        restart_all(cluster, 8 * SECOND, &copies).await;
        sleep(10 * SECOND).await;
        // A program of an earlier release adds a backup without a check.
        create(client, &Destination::new(other.clone()), full, &drop).await.unwrap();
        memory.0.borrow_mut().extend(other.0.take());
        let every = FollowOptions::default().every(SECOND);
        let followed = follow(client, &destination, every, &drop, sleep(5 * SECOND)).await;
        assert!(matches!(followed, Err(Error::WentBack { .. })), "{followed:?}");
    });
}
