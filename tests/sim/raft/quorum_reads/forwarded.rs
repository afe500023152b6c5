//! A follower that forwards a get confirms its leader.

use super::{cut_off, depose_unnoticed, prepare, with_cluster};
use crate::support::follower_terms::{get_with_term, peer_of};
use futures_util::future::join_all;
use pinion_client::Zone;
use pinion_types::PeerId;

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
