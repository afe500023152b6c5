//! A follower that forwards a get confirms its leader.

use super::{cut_off, depose_unnoticed, move_oracle, prepare, with_cluster};
use crate::support::cluster::Cluster;
use crate::support::follower_terms::{get_with_term, peer_of};
use crate::support::scenario::FAMILY;
use futures_util::future::join_all;
use futures_util::{FutureExt as _, join};
use pinion_capnp::Client as Connection;
use pinion_client::Zone;
use pinion_runtime::sleep;
use pinion_shard::testing;
use pinion_types::PeerId;
use std::time::Duration;

/// Gets each key several times through the second store, which finds all calls at once. Returns
/// the number of answers.
async fn get_together(cluster: &Cluster<'_>, connection: &Connection, keys: &[Vec<u8>]) -> usize {
    let get = async |key: &Vec<u8>| {
        let value = connection.get(FAMILY, key).await.ok()?;
        assert_eq!(value.unwrap(), key);
        Some(())
    };
    let host = &cluster.stores[1].host;
    host.pause();
    let resume = sleep(Duration::from_millis(2)).map(|()| host.resume());
    let (answers, ()) = join!(join_all(keys.iter().cycle().take(20).map(get)), resume);
    answers.into_iter().flatten().count()
}

#[test]
fn gets_through_a_follower_take_no_rounds() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let keys = [b"a", b"b", b"c"].map(|key| key.to_vec());
        prepare(cluster, client, &keys).await;
        move_oracle(cluster, client).await;
        let connection = cluster.client(1).await;
        // The gateway learns the leaders.
        get_together(cluster, &connection, &keys).await;
        let rounds = || testing::read_rounds(&cluster.stores[0].shards()[0]);
        let before = rounds();
        for _ in 0..100 {
            assert_eq!(get_together(cluster, &connection, &keys).await, 20);
        }
        assert!(rounds() - before < 20, "{} rounds", rounds() - before);
    });
}

#[test]
fn a_lone_get_through_a_follower_takes_no_round() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        prepare(cluster, client, &[b"k".to_vec()]).await;
        move_oracle(cluster, client).await;
        let connection = cluster.client(1).await;
        let rounds = || testing::read_rounds(&cluster.stores[0].shards()[0]);
        let before = rounds();
        for _ in 0..100 {
            assert_eq!(connection.get(FAMILY, b"k").await.unwrap().unwrap(), "k");
        }
        assert!(rounds() - before < 10, "{} rounds", rounds() - before);
    });
}

#[test]
fn a_follower_that_may_have_forgotten_its_vote_confirms_nothing() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let keys = [b"k".to_vec()];
        prepare(cluster, client, &keys).await;
        let connection = cluster.client(1).await;
        assert_eq!(get_together(cluster, &connection, &keys).await, 20);
        let follower = &cluster.stores[1];
        cluster.stores[2].host.pause();
        testing::doubt(&follower.shards()[0], peer_of(follower, b"k").region.id);
        let hasty = connection.with_timeout(Duration::from_millis(200));
        assert_eq!(get_together(cluster, &hasty, &keys).await, 0);
    });
}

#[test]
fn a_deposed_leader_is_confirmed_only_by_a_voter_in_its_own_term() {
    with_cluster(1, &[1; 3], true, async |cluster, client| {
        let reader = prepare(cluster, client, &[b"k".to_vec()]).await;
        depose_unnoticed(cluster, Zone::Raw).await;
        let [leader, follower] = [0, 1].map(|index| peer_of(&cluster.stores[index], b"k"));
        assert!(leader.serves && leader.term < follower.term);
        let terms = [
            (follower.own, follower.term),
            (leader.own, leader.term),
            // A peer that is no member, such as a removed one, stays in its term for ever.
            (PeerId(u64::MAX), leader.term),
            // No store would send this. It shows that the leader still has its lease.
            (follower.own, leader.term),
        ];
        let gets = terms.map(|term| get_with_term(&reader.connection, &leader.region, b"k", term));
        assert_eq!(join_all(gets).await, [None, None, None, Some("k".into())]);
    });
}

#[test]
fn one_follower_confirms_a_leader_of_three_voters_but_not_of_five() {
    for (cores, is_answered) in [(&[1; 3][..], true), (&[3; 3], true), (&[1; 5], false)] {
        with_cluster(1, cores, true, async |cluster, client| {
            let keys = [b"a", b"b", b"c"].map(|key| key.to_vec());
            let reader = prepare(cluster, client, &keys).await;
            cut_off(cluster, 1);
            let get = async |key: &Vec<u8>| {
                let peer = peer_of(&cluster.stores[1], key);
                let term = (peer.own, peer.term);
                get_with_term(&reader.connection, &peer.region, key, term).await.is_some()
            };
            assert_eq!(join_all(keys.iter().map(get)).await, [is_answered; 3], "{cores:?}");
        });
    }
}
