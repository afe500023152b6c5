//! How limits and quotas are set, and how they reach the stores.

use super::{FAMILY, SECOND, audited, with_plain, with_secure};
use crate::support::cluster::Cluster;
use crate::support::security::{connect, gates, of};
use crate::support::store::{GATES, REPLICAS};
use futures_util::join;
use pinion_capnp::Client as Connection;
use pinion_capnp::admin::Info;
use pinion_capnp::identity::AskOwnLimit;
use pinion_client::{Cluster as Client, Error, Refusal};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::sleep;
use pinion_security::audit::Event;
use pinion_security::table::Change;
use pinion_security::{Credentials, Gate, Kind, Quota, Table, UserLimit};
use std::cell::Cell;

async fn set_quota(client: &Client, bytes: u64) -> Result<Table, Error> {
    client.change_access(Change::SetQuota("shop".into(), Quota::new(*b"shop/", bytes))).await
}

/// The size of that quota on each store.
fn sizes() -> Vec<Option<u64>> {
    gates().iter().map(|gate| gate.table().quotas.get("shop").map(|it| it.bytes_max)).collect()
}

#[test]
fn a_quota_reaches_plain_stores_that_were_down_or_cut_off_or_join_later() {
    run(Config::new(1), |simulation| {
        GATES.set(Some(Vec::new()));
        let mut cluster = Cluster::start(simulation, &[2, 1, 2, 1, 1]);
        cluster.wait_for_voters(REPLICAS);
        cluster.expect_store();
        simulation.block_on(async {
            let client = connect_first(&cluster).await;
            sleep(3 * SECOND).await;
            assert!(!gates().iter().any(Gate::is_confirmed), "no store has asked for the table");

            cluster.cut_power(3);
            let alone = &cluster.stores[4].host;
            cluster.stores[..4].iter().for_each(|store| simulation.partition(&store.host, alone));
            set_quota(&client, 100).await.unwrap();
            sleep(SECOND).await;
            assert_eq!(sizes(), [Some(100), Some(100), Some(100), None, None]);

            simulation.heal_all();
            cluster.restart(3, 1).await;
            cluster.join(5, 1).await;
            sleep(5 * SECOND).await;
            assert_eq!(sizes(), [Some(100); 6]);

            (0..6).for_each(|index| cluster.cut_power(index));
            for index in 0..5 {
                cluster.restart(index, 1).await;
            }
            sleep(5 * SECOND).await;
            assert_eq!(sizes()[..5], [Some(100); 5]);
            // The new leader has never heard of the last store, and need not ask it.
            set_quota(&client, 200).await.unwrap();
        });
    });
}

async fn connect_first(cluster: &Cluster<'_>) -> Client {
    let addresses = [cluster.stores[0].address()];
    Client::connect(&addresses, pinion_client::Options::default()).await.unwrap()
}

#[test]
fn the_first_quota_is_refused_while_a_store_has_not_said_that_it_knows_the_format() {
    run(Config::new(1), |simulation| {
        GATES.set(Some(Vec::new()));
        let cluster = Cluster::start(simulation, &[1, 1, 1]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(async {
            (0..3).for_each(|index| cluster.cut_power(index));
            for index in 0..2 {
                cluster.restart(index, 1).await;
            }
            sleep(3 * SECOND).await;
            let client = connect_first(&cluster).await;
            // A change that is sent before there is a leader may have an unknown outcome.
            client.change_access(Change::None).await.unwrap();
            let error = set_quota(&client, 100).await.unwrap_err();
            let said = error.to_string();
            assert!(matches!(error, Error::Refused(Refusal::InvalidArgument(_))), "{said}");
            assert!(said.contains("store 3") && said.contains("upgrade"), "{said}");
            assert_eq!(client.change_access(Change::None).await.unwrap(), Table::default());

            // The store's last answer counts while it is down.
            cluster.restart(2, 1).await;
            sleep(3 * SECOND).await;
            cluster.cut_power(2);
            sleep(3 * SECOND).await;
            set_quota(&client, 100).await.unwrap();
            cluster.restart(2, 1).await;
            sleep(3 * SECOND).await;
            assert_eq!(sizes(), [Some(100); 3]);
        });
    });
}

#[test]
fn quotas_are_changed_while_all_disks_are_full() {
    with_plain(1, 3, async |cluster| {
        let client = connect(cluster, Credentials::default()).await.unwrap();
        for store in &cluster.stores {
            store.host.set_disk_size(Some(store.host.disk_used()));
        }
        let is_full = |put| matches!(put, Err(Error::Refused(Refusal::DiskFull)));
        while !is_full(client.put(FAMILY, b"shop/1", &[7; 4096], None).await) {
            sleep(SECOND / 10).await;
        }
        set_quota(&client, 100).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(sizes(), [Some(100); 3]);
        client.change_access(Change::RemoveQuota("shop".into())).await.unwrap();
        assert_eq!(sizes(), [None; 3]);
    });
}

#[test]
fn a_limit_holds_for_open_connections_and_ends_none() {
    with_secure(1, async |cluster, admin| {
        let (app, ends) = (of(Kind::Client, "app"), Cell::new(false));
        let open = Connection::connect_with(cluster.stores[2].address(), &app).await.unwrap();
        let own = async || open.ask_bootstrap(&AskOwnLimit).await.unwrap().1;
        let client = connect(cluster, app.clone()).await.unwrap();
        let transaction = client.begin(pinion_client::TxnOptions::default()).await.unwrap();
        transaction.get(b"m/0").await.unwrap();
        let write = async {
            while !ends.get() {
                client.put(FAMILY, b"m/1", b"", None).await.unwrap();
                sleep(SECOND / 100).await;
            }
        };
        let limit = UserLimit::new(Some(10_000), Some(1 << 30), true);
        let change = async {
            admin.change_access(Change::SetLimit("app".into(), limit)).await.unwrap();
            sleep(SECOND).await;
            assert_eq!(own().await, limit);
            admin.change_access(Change::RemoveLimit("app".into())).await.unwrap();
            assert_eq!(own().await, UserLimit::default());
            ends.set(true);
        };
        join!(write, change);
        transaction.put(b"m/0", b"").unwrap();
        transaction.commit().await.unwrap();
        open.ask(&Info).await.unwrap();

        set_quota(admin, 1 << 30).await.unwrap();
        let changes = audited(Event::Admin).concat();
        for change in ["SetLimit(\"app\"", "RemoveLimit(\"app\")", "SetQuota(\"shop\", \"shop/\""] {
            assert!(changes.contains(&format!("administrator admin: {change}")), "{changes}");
        }
    });
}

#[test]
fn a_limit_is_only_for_its_user_who_cannot_lift_it() {
    with_secure(1, async |cluster, admin| {
        let limit = UserLimit::new(Some(1000), None, false);
        admin.change_access(Change::SetLimit("app".into(), limit)).await.unwrap();
        sleep(SECOND).await;
        let own = async |kind| connect(cluster, of(kind, "app")).await.unwrap().own_limit().await;
        assert_eq!(own(Kind::Client).await.unwrap(), limit);
        assert_eq!(own(Kind::Admin).await.unwrap(), UserLimit::default());

        let token = super::add_token(admin, "app", None).await;
        let app = connect(cluster, crate::support::security::credentials(None).with_token(token))
            .await
            .unwrap();
        assert_eq!(app.own_limit().await.unwrap(), limit);
        super::assert_denied(app.change_access(Change::RemoveLimit("app".into())).await, "app");

        admin.change_access(Change::SetUser("app".into(), ["admin".into()].into())).await.unwrap();
        assert_eq!(own(Kind::Client).await.unwrap(), UserLimit::default());
    });
}
