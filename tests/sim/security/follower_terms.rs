//! Only stores may confirm a leader by the terms of their peers.

use super::{FAMILY, with_secure};
use crate::support::cluster::Store;
use crate::support::follower_terms::{get_with_term, peer_of};
use crate::support::security::of;
use crate::support::store::QUORUM_READS;
use futures_util::future::join_all;
use pinion_capnp::Client as Connection;
use pinion_security::Kind;

#[test]
fn only_a_store_is_believed_about_the_term_of_a_follower() {
    with_secure(1, async |cluster, admin| {
        let (leader, followers) = cluster.stores.split_first().unwrap();
        admin.put(FAMILY, b"m/1", b"1", None).await.unwrap();
        let region = admin.region(b"m/1").await.unwrap().region;
        admin.transfer_leader(region.id, Store::id(0)).await.unwrap();
        let callers =
            [of(Kind::Store(Store::id(1)), ""), of(Kind::Admin, "admin"), of(Kind::Client, "app")];
        let connect = async |caller| Connection::connect_with(leader.address(), caller).await;
        let connections = join_all(callers.iter().map(connect)).await;
        let connections: Vec<_> = connections.into_iter().map(Result::unwrap).collect();
        // The leader has a lease after this, but no round can succeed.
        admin.put(FAMILY, b"m/2", b"2", None).await.unwrap();
        admin.get(FAMILY, b"m/1").await.unwrap();
        for follower in followers {
            cluster.simulation.partition(&leader.host, &follower.host);
        }
        let follower = peer_of(&followers[0], b"m/1");
        let term = (follower.own, follower.term);
        let gets = connections.iter().map(|it| get_with_term(it, &region, b"m/1", term));
        let answered: Vec<_> = join_all(gets).await.iter().map(Option::is_some).collect();
        assert_eq!(answered, [true, !QUORUM_READS.get(), !QUORUM_READS.get()]);
    });
}
