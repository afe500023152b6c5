//! Destinations of a cluster that goes back to a copy of its directory.

use super::{Memory, SECOND, with_cluster};
use crate::cluster::contention::put;
use crate::cluster::watch::history::restart_all;
use crate::store::limits;
use futures_util::join;
use pinion_backup::{CreateOptions, Destination, Error, FollowOptions, create, follow};
use pinion_runtime::sleep;

#[test]
fn nothing_is_added_to_the_changes_or_the_backups_of_a_lost_history() {
    for pause in [8 * SECOND, 100 * SECOND] {
        with_cluster(1, (&[1], limits()), async |cluster, client| {
            let [changes, backups] = [(); 2].map(|()| Destination::new(Memory::default()));
            let (every, full) = (FollowOptions::default().every(SECOND), CreateOptions::default());
            put(client, b"a", b"shared").await;
            create(client, &backups, full, &drop).await.unwrap();
            let story = async {
                sleep(3 * SECOND).await;
                let copies = restart_all(cluster, SECOND, &[]).await;
                sleep(10 * SECOND).await;
                create(client, &backups, full.incremental(true), &drop).await.unwrap();
                restart_all(cluster, pause, &copies).await;
                sleep(20 * SECOND).await;
            };
            let running = follow(client, &changes, every, &drop, sleep(pause + 70 * SECOND));
            let (running, ()) = join!(running, story);
            let refusals = [
                running.err(),
                follow(client, &changes, every, &drop, sleep(SECOND)).await.err(),
                follow(client, &backups, every, &drop, sleep(SECOND)).await.err(),
                create(client, &changes, full, &drop).await.err(),
                create(client, &backups, full.incremental(true), &drop).await.err(),
            ];
            let went_back = |it: &Option<Error>| matches!(it, Some(Error::WentBack { .. }));
            assert!(refusals.iter().all(went_back), "{refusals:?}");
            create(client, &Destination::new(Memory::default()), full, &drop).await.unwrap();
        });
    }
}
