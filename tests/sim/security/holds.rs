//! Snapshots that users with prefixes hold beyond the retention.

use super::{SECOND, assert_denied};
use crate::support::cluster::Cluster;
use crate::support::security::{add_user, connect, of, set_mode};
use crate::support::store::{GATES, REPLICAS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use pinion_capnp::txn::HoldCall;
use pinion_capnp::txn::server_txn::Single;
use pinion_client::{
    At, ChangeSetting, Changes, Cluster as Client, Error, ErrorKind, GcBarrier, Snapshot, Timestamp,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_scheduler::holds::{self, USER_HOLDS_MAX};
use pinion_security::{Kind, Mode};
use pinion_shard::ShardLimits;
use std::time::Duration;

const RETENTION: Duration = Duration::from_secs(2);

/// Runs something with secure stores and an administrator. The users `ada` and `bob` may read `m/`.
fn with_readers(stores: usize, test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        WITH_GATEWAYS.set(true);
        GATES.set(Some(Vec::new()));
        let limits = ShardLimits { retention: RETENTION, ..limits() };
        let cluster = Cluster::start_with(simulation, &vec![1; stores], limits);
        cluster.wait_for_voters(stores.min(REPLICAS));
        simulation.block_on(async {
            for mode in [Mode::Both, Mode::Tls] {
                (0..stores).for_each(|index| set_mode(index, mode));
            }
            sleep(3 * SECOND).await;
            let admin = connect(&cluster, of(Kind::Admin, "admin")).await.unwrap();
            add_user(&admin, "ada", &["m/"], &[]).await;
            add_user(&admin, "bob", &["m/"], &[]).await;
            test(&cluster, &admin).await;
        });
    });
}

async fn user(cluster: &Cluster<'_>, name: &str) -> Client {
    connect(cluster, of(Kind::Client, name)).await.unwrap()
}

async fn put(admin: &Client, value: &str) {
    admin.atomic_write(Changes::default().put(b"m/k", value.as_bytes())).await.unwrap();
}

/// Each user that holds snapshots, with their number.
async fn holders(admin: &Client) -> Vec<(String, u32)> {
    let holders = admin.safe_points().await.unwrap().holders;
    holders.into_iter().map(|holder| (holder.user, holder.holds)).collect()
}

/// Waits until a snapshot is refused as too old, and returns how long that took.
async fn outlive(admin: &Client, snapshot: &Snapshot) -> Duration {
    let begun = now();
    while snapshot.get(b"m/k").await.is_ok() {
        assert!(begun.elapsed() < 60 * SECOND, "{:?}", admin.safe_points().await);
        sleep(SECOND / 2).await;
    }
    assert_eq!(snapshot.get(b"m/k").await.unwrap_err().kind(), ErrorKind::TooOld);
    begun.elapsed()
}

/// Sends one call about a hold, which nobody renews.
async fn send(cluster: &Cluster<'_>, name: &str, call: HoldCall) {
    let address = cluster.stores[0].address();
    let connection = pinion_capnp::Client::connect_with(address, &of(Kind::Client, name)).await;
    let host = connection.unwrap().host().await.unwrap();
    host.call(Single::Hold(call)).await.unwrap().unwrap();
}

#[test]
fn a_hold_outlasts_the_loss_of_each_store_and_ends_with_its_release() {
    with_readers(3, async |cluster, admin| {
        put(admin, "old").await;
        let snapshot = user(cluster, "ada").await.snapshot(At::Now).await.unwrap();
        let hold = snapshot.hold().await.unwrap();
        put(admin, "new").await;
        // It ends while the safe points stand still, and must be removed all the same.
        let brief = GcBarrier { owner: "brief".to_owned(), ts: snapshot.read_ts(), ttl_ms: 10_000 };
        admin.set_gc_barrier(brief).await.unwrap();
        // One of them leads the system region, and one serves the client.
        for index in 0..cluster.stores.len() {
            cluster.cut_power(index);
            sleep(holds::ttl(RETENTION) + 2 * RETENTION).await;
            assert_eq!(snapshot.get(b"m/k").await.unwrap().unwrap(), "old");
            cluster.restart(index, 1).await;
        }
        let points = admin.safe_points().await.unwrap();
        assert_eq!((points.gc, points.barriers), (snapshot.read_ts(), vec![]));
        assert_eq!(holders(admin).await, [("ada".to_owned(), 1)]);
        hold.release().await.unwrap();
        assert_eq!(holders(admin).await, []);
        outlive(admin, &snapshot).await;
        assert_eq!(snapshot.hold().await.unwrap_err().kind(), ErrorKind::TooOld);
    });
}

#[test]
fn another_user_neither_releases_nor_renews_a_hold() {
    with_readers(1, async |cluster, admin| {
        let snapshot = admin.snapshot(At::Now).await.unwrap();
        let read_ts = snapshot.read_ts();
        let call = HoldCall { id: 7, read_ts, is_release: false, user: "ada".to_owned() };
        send(cluster, "ada", call.clone()).await;
        sleep(10 * SECOND).await;
        send(cluster, "bob", call.clone()).await;
        send(cluster, "bob", HoldCall { is_release: true, ..call }).await;
        assert_eq!(holders(admin).await, [("ada".to_owned(), 1)]);
        let rest = outlive(admin, &snapshot).await;
        assert!(rest > 4 * SECOND && rest < 12 * SECOND, "{rest:?}");

        let forged = GcBarrier { owner: holds::owner("ada", read_ts, 7), ts: read_ts, ttl_ms: 0 };
        assert_eq!(
            admin.set_gc_barrier(forged).await.unwrap_err().kind(),
            ErrorKind::InvalidArgument
        );
        add_user(admin, "nobody", &[], &[]).await;
        let without_keys =
            async { user(cluster, "nobody").await.snapshot_at_issued(read_ts).hold().await };
        assert_denied(without_keys.await, "read any key");
    });
}

#[test]
fn new_holds_do_not_keep_a_snapshot_beyond_the_greatest_age() {
    with_readers(1, async |cluster, admin| {
        admin.settings(ChangeSetting { name: "hold_max".into(), value: Some(20) }).await.unwrap();
        let snapshot = user(cluster, "ada").await.snapshot(At::Now).await.unwrap();
        let begun = now();
        let mut holds = Vec::new();
        let refusal = loop {
            match snapshot.hold().await {
                Ok(hold) => holds.push(hold),
                Err(error) => break error,
            }
            assert!(holds.len() < 25);
            sleep(SECOND).await;
        };
        assert_eq!(refusal.kind(), ErrorKind::TooOld);
        assert!(begun.elapsed() > 19 * SECOND);
        assert!(outlive(admin, &snapshot).await < 5 * SECOND);
    });
}

#[test]
fn a_user_with_all_its_holds_leaves_room_for_others_and_for_barriers() {
    with_readers(1, async |cluster, admin| {
        let ts = admin.timestamp().await.unwrap();
        let barrier = |owner: &str| GcBarrier { owner: owner.to_owned(), ts, ttl_ms: 600_000 };
        admin.set_gc_barrier(barrier("first")).await.unwrap();
        let snapshot = user(cluster, "ada").await.snapshot(At::Timestamp(ts)).await.unwrap();
        let taken = join_all((0..USER_HOLDS_MAX + 10).map(|_| snapshot.hold())).await;
        let (mut held, refused): (Vec<_>, Vec<_>) = taken.into_iter().partition(Result::is_ok);
        let refused: Vec<Error> = refused.into_iter().filter_map(Result::err).collect();
        assert_eq!(refused.len(), 10, "{:?}", refused.first());
        assert!(refused[0].to_string().contains("ada may hold 1000 snapshots"), "{}", refused[0]);

        let other = user(cluster, "bob").await.snapshot(At::Now).await.unwrap();
        let _other = other.hold().await.unwrap();
        assert_eq!(admin.set_gc_barrier(barrier("second")).await.unwrap().barriers.len(), 2);
        held.pop().unwrap().unwrap().release().await.unwrap();
        let _again = snapshot.hold().await.unwrap();
        let future = admin.snapshot_at_issued(Timestamp::MAX).hold().await;
        assert!(future.unwrap_err().to_string().contains("in the future"));
    });
}
