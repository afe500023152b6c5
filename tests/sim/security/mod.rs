//! Who may do what. The stores have the simulator's identities, without encryption.

mod callers;
mod confined;
mod follower_terms;
mod holds;
mod leases;
mod limit_records;
mod lock_tries;
mod methods;
mod quotas;
mod rates;
mod secrecy;
mod usage;
mod withdrawn;

use crate::support::cluster::Cluster;
use crate::support::security::{add_user, connect, credentials, gates, of, set_mode, subject};
use crate::support::store::{GATES, REPLICAS, WITH_GATEWAYS};
use futures_util::future::join_all;
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _, join};
use pinion_capnp::identity::Login;
use pinion_capnp::{Client as Connection, ClientError, JoinRequest, admin};
use pinion_client::{Changes, Cluster as Client, ColumnFamily, StoreId};
use pinion_runtime::net::TcpStream;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_security::audit::Event;
use pinion_security::table::Change;
use pinion_security::{CONFIRMED_MAX, Credentials, Kind, Mode, Secret, Subject};
use std::cell::Cell;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Runs something with stores that have gates, but no certificates yet.
fn with_plain<T: Send>(
    seed: u64,
    stores: usize,
    test: impl AsyncFnOnce(&Cluster<'_>) -> T + Send,
) -> T {
    run(Config::new(seed), |simulation| {
        WITH_GATEWAYS.set(true);
        GATES.set(Some(Vec::new()));
        let cluster = Cluster::start(simulation, &[2, 1, 2, 1][..stores]);
        cluster.wait_for_voters(REPLICAS);
        simulation.block_on(test(&cluster))
    })
}

/// Runs something with three secure stores and an administrator. The user `app` may write `m/` and
/// read `p/`, and the user `reader` may read `m/`.
fn with_secure<T: Send>(seed: u64, test: impl AsyncFnOnce(&Cluster<'_>, &Client) -> T + Send) -> T {
    with_secure_stores(seed, 3, test)
}

fn with_secure_stores<T: Send>(
    seed: u64,
    stores: usize,
    test: impl AsyncFnOnce(&Cluster<'_>, &Client) -> T + Send,
) -> T {
    with_plain(seed, stores, async |cluster| {
        for mode in [Mode::Both, Mode::Tls] {
            (0..stores).for_each(|index| set_mode(index, mode));
        }
        sleep(3 * SECOND).await;
        let admin = connect(cluster, of(Kind::Admin, "admin")).await.unwrap();
        add_user(&admin, "app", &["p/"], &["m/"]).await;
        add_user(&admin, "reader", &["m/"], &[]).await;
        test(cluster, &admin).await
    })
}

async fn add_token(admin: &Client, user: &str, valid_for: Option<Duration>) -> Secret {
    let token = Secret::new(&format!("{user} {valid_for:?}"));
    let change = Change::AddToken { hash: token.hash(), user: Some(user.into()), valid_for };
    admin.change_access(change).await.unwrap();
    token
}

#[track_caller]
fn assert_denied<T>(outcome: Result<T, impl ToString>, why: &str) {
    let said = outcome.err().expect("the call is refused").to_string();
    assert!(said.starts_with("permission denied: ") && said.contains(why), "{said}");
}

/// The audit entries of all stores since the last call.
fn audited(event: Event) -> Vec<String> {
    let entries =
        gates().into_iter().flat_map(|gate| gate.audit().entries().drain().collect::<Vec<_>>());
    entries.filter(|it| it.event == event).map(|it| format!("{}: {}", it.who, it.detail)).collect()
}

#[test]
fn a_cluster_changes_to_tls_under_load_without_an_error() {
    for seed in crate::support::seeds::fixed(1..=3) {
        with_plain(seed, 3, async |cluster| {
            let (own, ends) = (Credentials::default(), Cell::new(false));
            own.simulate(Some(subject(Kind::Admin, "admin")), Mode::Both);
            let client = connect(cluster, own).await.unwrap();
            let write = async |caller: u8| {
                let mut count = 0_u64;
                while !ends.get() {
                    count += 1;
                    client.put(FAMILY, &[caller], &count.to_le_bytes(), None).await.unwrap();
                    let add =
                        Changes::default().compute(&[caller], pinion_client::Operation::add(1));
                    client.atomic_write(add).await.unwrap();
                    sleep(SECOND / 20).await;
                }
                let snapshot = client.snapshot(pinion_client::At::Now).await.unwrap();
                assert_eq!(snapshot.get(&[caller]).await.unwrap().unwrap(), count.to_string());
                assert_eq!(
                    client.get(FAMILY, &[caller]).await.unwrap().unwrap()[..],
                    count.to_le_bytes()
                );
            };
            let change = async {
                for (mode, index) in
                    [Mode::Both, Mode::Tls].into_iter().flat_map(|it| [(it, 0), (it, 1), (it, 2)])
                {
                    sleep(SECOND).await;
                    set_mode(index, mode);
                }
                sleep(11 * SECOND).await;
                ends.set(true);
            };
            join!(join_all((0..4).map(write)), change);
            assert!(gates().iter().all(|gate| gate.plain_connections() == 0));
            assert_denied(connect(cluster, Credentials::default()).await, "only TLS");
            assert_eq!(audited(Event::Refused), [""; 0], "the stores make only calls that are due");
        });
    }
}

#[test]
fn a_revocation_holds_for_open_connections_and_transactions() {
    with_secure(1, async |cluster, admin| {
        let put = async |client: &Client| client.put(FAMILY, b"m/1", b"", None).await;
        let by_token = async |token| connect(cluster, credentials(None).with_token(token)).await;
        let (token, brief) =
            (add_token(admin, "app", None).await, add_token(admin, "app", Some(SECOND)).await);
        let (first, second) =
            (by_token(token.clone()).await.unwrap(), by_token(brief).await.unwrap());
        let certified = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        for client in [&first, &second, &certified] {
            put(client).await.unwrap();
        }
        admin.change_access(Change::RemoveToken(token.hash().id())).await.unwrap();
        assert_denied(put(&first).await, "was revoked");
        sleep(2 * SECOND).await;
        assert_denied(put(&second).await, "has expired");

        let open = certified.begin(pinion_client::TxnOptions::default()).await.unwrap();
        open.put(b"m/1", b"late").unwrap();
        add_user(admin, "app", &["m/"], &["n/"]).await;
        assert_denied(open.commit().await, "user app may not write");
        assert_denied(put(&certified).await, "user app may not write the key \"m/1\"");
        certified.put(FAMILY, b"n/1", b"", None).await.unwrap();
        admin.change_access(Change::RemoveUser("app".into())).await.unwrap();
        assert_denied(certified.get(FAMILY, b"n/1").await, "there is no user app");

        let other = connect(cluster, of(Kind::Admin, "other")).await.unwrap();
        put(&other).await.unwrap();
        let content = pinion_security::Digest::of(b"test pinion-admin other");
        admin.change_access(Change::Revoke(content)).await.unwrap();
        assert_denied(put(&other).await, "was revoked");
        let changes = audited(Event::Admin).concat();
        assert!(changes.contains("administrator admin: RemoveUser(\"app\")"), "{changes}");
        assert!(!changes.contains(&token.hash().to_string()));
    });
}

#[test]
fn an_open_connection_of_a_removed_user_does_not_become_the_new_users() {
    with_secure(1, async |cluster, admin| {
        let old = connect(cluster, of(Kind::Client, "app")).await.unwrap();
        old.put(FAMILY, b"m/1", b"", None).await.unwrap();
        admin.change_access(Change::RemoveUser("app".into())).await.unwrap();
        add_user(admin, "app", &[], &["m/"]).await;
        assert_denied(old.get(FAMILY, b"m/1").await, "user app was removed");
        let token = add_token(admin, "app", None).await;
        let new = connect(cluster, credentials(None).with_token(token)).await.unwrap();
        new.get(FAMILY, b"m/1").await.unwrap();
    });
}

#[test]
fn a_store_that_is_cut_off_stops_serving_users() {
    with_secure(1, async |cluster, _| {
        let (address, app) = (cluster.stores[2].address(), of(Kind::Client, "app"));
        let open = Connection::connect_with(address, &app).await.unwrap();
        (0..2).for_each(|index| cluster.cut_power(index));
        sleep(CONFIRMED_MAX / 2).await;
        open.ask(&admin::Info).await.unwrap();
        sleep(CONFIRMED_MAX).await;
        assert!(open.ask(&admin::Info).await.is_err());
        let again = Connection::connect_with(address, &app).await.map(drop);
        assert!(matches!(again, Err(ClientError::Overloaded(_))), "{again:?}");
        let admin = Connection::connect_with(address, &of(Kind::Admin, "admin")).await.unwrap();
        admin.ask(&admin::Info).await.unwrap();
    });
}

#[test]
fn a_store_speaks_only_for_itself_and_not_after_its_removal() {
    use pinion_capnp::LinkHello;
    use pinion_capnp_server::link::{Frame, LinkClient, Liveness};
    with_secure_stores(1, 4, async |cluster, admin| {
        let (address, third) = (cluster.stores[0].address(), of(Kind::Store(StoreId(3)), ""));
        let addresses = vec![cluster.stores[2].address().to_string()];
        let hello = |from| LinkHello {
            known_formats: pinion_capnp::KNOWN_FORMATS,
            cluster: admin.id(),
            from: StoreId(from),
            to: StoreId(1),
            addresses: addresses.clone(),
            ..LinkHello::default()
        };
        assert_denied(LinkClient::connect_with(address, &hello(2), &third).await, "for store 2");
        let link = LinkClient::connect_with(address, &hello(3), &third).await.unwrap();
        let liveness = Some(Liveness { store: StoreId(2), incarnation: 1, epoch: 1 });
        let frame = Frame { liveness, ..Frame::default() };
        assert_denied(link.ask(&frame).await, "for store 2");
        let elsewhere =
            LinkClient::connect_with(cluster.stores[1].address(), &hello(3), &third).await;
        assert!(matches!(elsewhere, Err(ClientError::Tls(_))));
        let foreign = credentials(Subject::new("other", Kind::Store(StoreId(3)), "").ok());
        assert_denied(
            Connection::connect_with(address, &foreign).await,
            "of the cluster \"other\"",
        );

        let store = Connection::connect_with(address, &third).await.unwrap();
        let announce =
            admin::Announce { store: StoreId(2), addresses: addresses.clone(), leaves: false };
        assert_denied(store.ask(&announce).await, "for store 2");
        let join = JoinRequest::new(7, vec!["10.9.9.9:1".into()]);
        let joins = cluster.stores.iter().map(async |it| {
            Connection::connect_with(it.address(), &third).await.unwrap().ask(&join).await
        });
        let refusals: Vec<_> =
            join_all(joins).await.into_iter().map(|it| it.unwrap_err().to_string()).collect();
        assert!(refusals.concat().contains("that id is taken"), "{refusals:?}");

        admin.remove_store(StoreId(3)).await.unwrap();
        let begun = now();
        while !admin.stores().await.unwrap()[2].is_removed {
            assert!(begun.elapsed() < 120 * SECOND);
            sleep(SECOND).await;
        }
        sleep(3 * SECOND).await;
        assert!(link.ask(&Frame::default()).await.is_err());
        assert!(cluster.stores[2].failure().unwrap().contains("removed"));
        assert_denied(LinkClient::connect_with(address, &hello(3), &third).await, "open a link");
        assert_denied(connect(cluster, third).await.unwrap().get(FAMILY, b"m/1").await, "store 3");
        let removed = connect(cluster, of(Kind::Store(StoreId(3)), "")).await.unwrap();
        assert_denied(removed.get(FAMILY, b"m/1").await, "it was removed");
    });
}

#[test]
fn wrong_tokens_are_slow_and_strangers_are_sent_away() {
    with_secure(1, async |cluster, admin| {
        let (address, token) = (cluster.stores[1].address(), add_token(admin, "app", None).await);
        let stranger = Connection::connect_with(address, &credentials(None)).await.unwrap();
        let (begun, wrong) = (now(), Login(Secret::new("wrong")));
        let (first, hasty) = join!(stranger.ask_bootstrap(&wrong), stranger.ask_bootstrap(&wrong));
        assert_denied(hasty, "another token");
        for outcome in
            [first, stranger.ask_bootstrap(&wrong).await, stranger.ask_bootstrap(&wrong).await]
        {
            assert_denied(outcome, "is unknown");
        }
        assert!(begun.elapsed() >= 7 * SECOND);
        assert_denied(stranger.ask_bootstrap(&Login(token.clone())).await, "another token");
        assert_eq!(audited(Event::LoginFailed).len(), 3);

        let mut silent = Vec::new();
        for _ in 0..600 {
            silent.push(TcpStream::connect(address).await.unwrap());
            silent.last_mut().unwrap().write_all(&[0x16]).await.unwrap();
        }
        Connection::connect_with(address, &credentials(None).with_token(token)).await.unwrap();
        let begun = now();
        let ends =
            silent.iter_mut().map(async |socket| (socket.read(&mut [0]).await, begun.elapsed()).1);
        let ends = join_all(ends).await;
        assert!(ends[..88].iter().all(|end| *end < SECOND), "the oldest give way");
        assert!(ends.iter().all(|end| *end <= 10 * SECOND) && stranger.is_closed());
    });
}

#[test]
fn nothing_is_sent_to_a_store_whose_key_is_revoked() {
    use pinion_capnp::LinkHello;
    use pinion_capnp_server::link::{Frame, LinkClient};
    with_secure(1, async |cluster, admin| {
        let (cluster_id, own) = (admin.id(), gates()[0].credentials().clone());
        let addresses = vec![cluster.stores[0].address().to_string()];
        let (from, to, rest) = (StoreId(1), StoreId(2), LinkHello::default());
        let known_formats = pinion_capnp::KNOWN_FORMATS;
        let hello = LinkHello { cluster: cluster_id, from, to, addresses, known_formats, ..rest };
        let open =
            async || LinkClient::connect_with(cluster.stores[1].address(), &hello, &own).await;
        let link = open().await.unwrap();
        let key_id = pinion_security::Digest::of(b"test pinion-store store-2");
        admin.change_access(Change::Revoke(key_id)).await.unwrap();
        assert!(link.ask(&Frame::default()).await.is_err());
        let said = open().await.err().unwrap().to_string();
        assert!(said.contains("the key of store 2 was revoked"), "{said}");
        // A write to a leader that is cut off has no certain outcome.
        sleep(3 * SECOND).await;
        admin.put(FAMILY, b"k", b"", None).await.unwrap();
    });
}

#[test]
fn plain_calls_that_arrive_together_need_the_right_to_each_key() {
    with_secure(1, async |cluster, admin| {
        admin.put(FAMILY, b"p/a", b"old", None).await.unwrap();
        for store in &cluster.stores {
            let app = of(Kind::Client, "app");
            let app = Connection::connect_with(store.address(), &app).await.unwrap();
            app.get(FAMILY, b"m/a").await.unwrap();
            let (first, put, delete, foreign, read, last) = join!(
                app.put(FAMILY, b"m/a", b"", None),
                app.put(FAMILY, b"p/a", b"", None),
                app.delete(FAMILY, b"p/a"),
                app.get(FAMILY, b"x"),
                app.get(FAMILY, b"p/a"),
                app.delete(FAMILY, b"m/b"),
            );
            assert_eq!((first, read, last), (Ok(()), Ok(Some("old".into())), Ok(())));
            assert_denied(put, "write the key");
            assert_denied(delete, "write the key");
            assert_denied(foreign, "read the key");
        }
    });
}
