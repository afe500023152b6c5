//! Stores on file systems without hard links, and on those that copy on write.

use crate::support::client::with_client_of;
use crate::support::data::{fill, key};
use crate::support::regions::{merge, split, until};
use crate::support::scenario::{FAMILY, run_with_limits};
use crate::support::single_store::alone;
use crate::support::store::limits;
use futures_util::future::join;
use pinion_capnp::{PeerChangeKind, admin};
use pinion_client::Zone;
use pinion_runtime::sleep;
use pinion_shard::ShardLimits;
use std::collections::BTreeSet;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const EOPNOTSUPP: i32 = 95;

#[test]
fn regions_split_and_merge_without_hard_links() {
    with_client_of(limits(), async |cluster, client| {
        cluster.stores.iter().for_each(|store| store.host.refuse_links(Some(EOPNOTSUPP)));
        fill(client, 0..40).await;
        let both = split(client, Zone::Raw, &key(20)).await;
        merge(client, both).await.unwrap();
        for number in 0..40 {
            assert!(client.get(FAMILY, &key(number)).await.unwrap().is_some(), "key {number}");
        }
    });
}

#[test]
fn a_snapshot_is_sent_and_installed_without_hard_links() {
    run_with_limits(1..2, ShardLimits { replicas: 0, ..limits() }, async |scenario| {
        let cluster = scenario.cluster;
        cluster.stores.iter().for_each(|store| store.host.refuse_links(Some(EOPNOTSUPP)));
        scenario.lead_from(0).await;
        scenario.remove(4).await;
        scenario.put(b"key", b"copied").await;
        let installed = cluster.snapshots_installed();
        scenario.change(4, PeerChangeKind::AddVoter).await;
        until("a snapshot", SECOND, async || cluster.snapshots_installed() > installed).await;
        scenario.lead_from(4).await;
        assert_eq!(scenario.get(b"key").await.unwrap(), b"copied");
    });
}

#[test]
fn a_core_that_copies_keeps_two_snapshots_and_sends_all() {
    run_with_limits(1..2, ShardLimits { replicas: 0, ..limits() }, async |scenario| {
        let (cluster, leader) = (scenario.cluster, &scenario.cluster.stores[0]);
        leader.host.refuse_links(Some(EOPNOTSUPP));
        leader.shards()[0].engine().expect_copies();
        scenario.lead_from(0).await;
        scenario.remove(4).await;
        let keys: Vec<_> = (0..5).map(key).collect();
        let client = cluster.client(0).await;
        for key in &keys {
            client.put(FAMILY, key, b"copied", None).await.unwrap();
        }
        client.ask(&admin::Split::raw(keys[1..].to_vec())).await.unwrap();
        sleep(2 * SECOND).await;
        let installed = cluster.snapshots_installed();
        for key in &keys {
            let region = scenario.half_with(key).await;
            region.lead_from(0).await;
            region.change(4, PeerChangeKind::AddLearner).await;
        }
        until("all snapshots", SECOND / 10, async || {
            let files = leader.host.files();
            let folders = files.iter().filter_map(|(path, _)| Some(path.rsplit_once('/')?.0));
            let made: BTreeSet<_> = folders.filter(|it| it.contains("/snapshots/")).collect();
            assert!(made.len() <= 2, "{made:?}");
            cluster.snapshots_installed() >= installed + 5
        })
        .await;
    });
}

#[test]
fn reads_go_on_while_a_write_of_the_log_waits_for_space() {
    alone(async |there| {
        let (client, host) = (&there.client, &there.store.host);
        client.put(FAMILY, b"early", b"kept", None).await.unwrap();
        host.set_copy_on_write(true);
        host.set_disk_size(Some(host.disk_used()));
        let read = async {
            for _ in 0..15 {
                sleep(SECOND).await;
                assert_eq!(client.get(FAMILY, b"early").await.unwrap().unwrap(), &b"kept"[..]);
            }
        };
        let (put, ()) = join(client.put(FAMILY, b"raced", b"unknown", None), read).await;
        assert!(put.is_err() && !there.store.has_failed());
        assert!(there.store.shards()[0].engine().shortages()[0].contains("is full"));
        host.set_disk_size(None);
        let is_taken = async || client.put(FAMILY, b"late", b"taken", None).await.is_ok();
        until("writes resume", SECOND, is_taken).await;
    });
}
