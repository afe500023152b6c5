//! What a user has left behind, after its removal and after a loss of rights.

use super::{FAMILY, SECOND, add_token, assert_denied, with_secure};
use crate::support::client::{begin, read};
use crate::support::cluster::Cluster;
use crate::support::leases::{enter, put_leased};
use crate::support::security::{add_user, connect, credentials, of};
use pinion_capnp::txn::HoldCall;
use pinion_capnp::txn::server_txn::Single;
use pinion_client::{At, Changes, Cluster as Client, LeaseError, TxnRange, WatchFrom, WatchRange};
use pinion_runtime::sleep;
use pinion_security::table::Change;
use pinion_security::{Credentials, Kind, UserLimit};

async fn remove_app(admin: &Client) {
    admin.change_access(Change::RemoveUser("app".into())).await.unwrap();
}

/// Adds another user `app`, who may write `n/`.
async fn add_app(admin: &Client) -> Credentials {
    add_user(admin, "app", &[], &["n/"]).await;
    credentials(None).with_token(add_token(admin, "app", None).await)
}

async fn restart_each(cluster: &Cluster<'_>) {
    for index in 0..3 {
        cluster.cut_power(index);
        cluster.restart(index, 1).await;
        sleep(5 * SECOND).await;
    }
}

#[test]
fn a_new_user_of_a_name_gets_no_lease_of_the_removed_ones() {
    with_secure(1, async |cluster, admin| {
        let mut app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let mut earlier = Vec::new();
        for key in ["m/first", "n/second"] {
            let id = app.grant_lease(100 * SECOND).await.unwrap();
            put_leased(&app, &[key], id).await.unwrap();
            earlier.push(id);
            remove_app(admin).await;
            app = connect(cluster, add_app(admin).await).await.unwrap();
        }
        let own = app.grant_lease(600 * SECOND).await.unwrap();
        // The next keeper reads the owners from the grants. Earlier connections are broken then.
        let token = add_token(admin, "app", Some(600 * SECOND)).await;
        restart_each(cluster).await;
        let app = connect(cluster, credentials(None).with_token(token)).await.unwrap();
        let admin = &connect(cluster, of(Kind::Admin, "admin")).await.unwrap();
        for &id in &earlier {
            let foreign = LeaseError::Foreign(id);
            assert_eq!(app.revoke_lease(id).await, Err(foreign.into()));
            assert_eq!(app.keep_alive(&[id]).await, Ok(vec![Err(foreign)]));
            assert_eq!(app.describe_lease(id).await, Err(foreign.into()));
            assert_eq!(put_leased(&app, &["n/a"], id).await, Err(foreign.into()));
            assert_eq!(enter(&app, b"n/lock", id).await, Err(foreign.into()));
            assert_eq!(admin.describe_lease(id).await.unwrap().keys.len(), 1);
        }
        put_leased(&app, &["n/own"], own).await.unwrap();
        let listed = app.leases().await.unwrap();
        assert!(listed.iter().map(|it| (it.id, &*it.owner)).eq([(own, "app")]), "{listed:?}");
        sleep(130 * SECOND).await;
        assert_eq!([read(admin, b"m/first").await, read(admin, b"n/second").await], [None, None]);
        assert_eq!(app.revoke_lease(own).await.map(drop), Ok(()));
    });
}

#[test]
fn a_new_user_of_a_name_gets_no_hold_token_or_limit_of_the_removed_one() {
    with_secure(1, async |cluster, admin| {
        let read_ts = admin.timestamp().await.unwrap();
        let hold = async |credentials: &Credentials, is_release| {
            let address = cluster.stores[0].address();
            let connection = pinion_capnp::Client::connect_with(address, credentials).await;
            let host = connection.unwrap().host().await.unwrap();
            let call = HoldCall { id: 7, read_ts, is_release, user: String::new() };
            host.call(Single::Hold(call)).await.unwrap().unwrap();
            let holders = admin.safe_points().await.unwrap().holders;
            holders.into_iter().map(|it| (it.user, it.holds)).collect::<Vec<_>>()
        };
        let old = credentials(None).with_token(add_token(admin, "app", Some(600 * SECOND)).await);
        let limit = UserLimit::new(Some(1000), None, true);
        admin.change_access(Change::SetLimit("app".into(), limit)).await.unwrap();
        hold(&old, false).await;
        remove_app(admin).await;
        let new = add_app(admin).await;
        assert_eq!(hold(&new, false).await, [("app".to_owned(), 2)]);
        assert_eq!(hold(&new, true).await, [("app".to_owned(), 1)]);
        assert_denied(connect(cluster, old).await, "is unknown");
        let new = connect(cluster, new).await.unwrap();
        assert_eq!(new.own_limit().await, Ok(UserLimit::default()));
    });
}

#[test]
fn a_name_with_leases_is_not_used_again_until_all_stores_know_generations() {
    with_secure(1, async |cluster, admin| {
        let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        let id = app.grant_lease(600 * SECOND).await.unwrap();
        remove_app(admin).await;
        // The next leader has never heard which formats the third store knows.
        (0..3).for_each(|index| cluster.cut_power(index));
        for index in 0..2 {
            cluster.restart(index, 1).await;
        }
        sleep(5 * SECOND).await;
        admin.change_access(Change::None).await.unwrap();
        let add = async || admin.change_access(Change::SetUser("app".into(), [].into())).await;
        let said = add().await.unwrap_err().to_string();
        assert!(said.contains(&id.to_string()) && said.contains("store 3"), "{said}");
        admin.revoke_lease(id).await.unwrap();
        assert!(add().await.unwrap().generations.is_empty());

        cluster.restart(2, 1).await;
        sleep(5 * SECOND).await;
        remove_app(admin).await;
        assert!(add().await.unwrap().generations.contains_key("app"));
    });
}

#[test]
fn nothing_that_a_user_has_opened_reads_a_prefix_that_it_has_lost() {
    for is_removed in [false, true] {
        with_secure(1, async |cluster, admin| {
            let app = connect(cluster, of(Kind::Client, "app")).await.unwrap();
            let id = app.grant_lease(600 * SECOND).await.unwrap();
            put_leased(&app, &["m/leased"], id).await.unwrap();
            let snapshot = app.snapshot(At::Now).await.unwrap();
            let _hold = snapshot.hold().await.unwrap();
            let range = WatchRange::txn(b"m/", b"m0");
            let mut watcher = app.watch(&range, WatchFrom::Now).await.unwrap();
            let open = begin(&app).await;
            open.lock(&["m/locked"]).await.unwrap();

            if is_removed {
                remove_app(admin).await;
            }
            add_user(admin, "app", &[], &["n/"]).await;
            admin.atomic_write(Changes::default().put(b"m/secret", b"")).await.unwrap();
            let ended = loop {
                match watcher.next().await {
                    Ok(batch) => assert_eq!(batch.events, []),
                    ended => break ended,
                }
            };
            assert_denied(ended, "user app");
            assert_denied(snapshot.get(b"m/leased").await, "user app");
            assert_denied(snapshot.scan_page(&TxnRange::new(b"m/", b"m0")).await, "user app");
            assert_denied(app.get(FAMILY, b"m/leased").await, "user app");
            assert_denied(put_leased(&app, &["m/more"], id).await, "user app");
            assert_denied(enter(&app, b"m/leased", id).await, "user app");
            assert!(open.get(b"m/leased").await.is_err());
            assert_eq!(
                app.describe_lease(id).await.ok().map(|it| it.keys),
                (!is_removed).then(Vec::new)
            );
        });
    }
}
