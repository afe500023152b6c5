//! Cut links, disks that hang, stores that are behind, host names and distance, step by step.

use super::calls::Calls;
use super::{FailureBed, PartialFailure, SECOND, Store, WITHIN, gauge, health};
use crate::support::security::{connect, credentials};
use crate::support::store::{Incarnation, PORT, limits};
use futures_util::future::join_all;
use futures_util::{AsyncReadExt as _, AsyncWriteExt as _, FutureExt as _};
use pinion_capnp::admin::AskHealth;
use pinion_capnp::txn::server_txn::Single;
use pinion_capnp::{Client as Connection, ClientError, PeerChange, PeerChangeKind};
use pinion_client::{Cluster as Client, ColumnFamily, MergeRegions, Options, StoreId};
use pinion_runtime::net::TcpStream;
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_security::table::Change;
use pinion_security::{Credentials, Secret};
use pinion_shard::{Join, ShardLimits};
use pinion_txn::{Key, Mutation};
use pinion_types::CoreId;
use pinion_types::health::Cause;
use std::time::Duration;

/// Three stores. The first leads the system region, and the second all others.
fn three(is_secure: bool, scenario: impl AsyncFnOnce(&FailureBed<'_>) + Send) {
    run(Config::new(1), |simulation| {
        let bed = FailureBed::new(simulation, &[2, 2, 1], is_secure);
        simulation.block_on(async {
            let leader = |region: usize| Store::id(region.min(1));
            let index = |region, voters: &[pinion_types::Peer]| {
                voters.iter().position(|voter| voter.store == leader(region)).unwrap()
            };
            bed.lead(index).await;
            scenario(&bed).await;
        });
    });
}

impl FailureBed<'_> {
    /// The stores and causes of the judgement, and how many stores may be lost.
    async fn found(&self) -> (Vec<(u64, Cause)>, usize) {
        let verdict = self.verdict().await;
        let mut faults: Vec<_> = verdict.faults.iter().map(|it| (it.store.0, it.cause)).collect();
        faults.dedup();
        (faults, verdict.stores_that_may_be_lost)
    }

    /// Demands of each store's metrics how many stores may be lost, and that only these stores are
    /// not ready.
    #[track_caller]
    fn demand(&self, spare: u8, unready: &[usize]) {
        for (index, store) in self.cluster.stores.iter().enumerate() {
            let health = health(store);
            let found = gauge(&health, "stores_that_may_be_lost");
            assert_eq!(found.to_string(), spare.to_string(), "{health:#?}");
            assert_eq!(health.unreadiness().is_empty(), !unready.contains(&index), "{health:#?}");
            assert!(unready.contains(&index) || health.outages().is_empty(), "{health:#?}");
        }
    }
}

#[test]
fn a_cut_link_is_named_survives_restarts_and_is_used_again_when_it_is_back() {
    three(true, async |bed| {
        let (cluster, calls) = (&bed.cluster, Calls { bed });
        bed.begin(PartialFailure::Cut, [0, 1, 2]);
        calls.all(now() + WITHIN).await.unwrap();
        for index in [1, 2] {
            cluster.stop(index).await;
            cluster.restart(index, 2).await;
            calls.all(now() + WITHIN).await.unwrap();
        }
        sleep(WITHIN / 3).await;
        assert_eq!(bed.found().await, (vec![(1, Cause::Unreachable), (2, Cause::Unreachable)], 0));
        let said = bed.verdict().await.faults[0].to_string();
        assert!(said.starts_with("store 1: store 2 cannot reach it at "), "{said}");
        assert!(said.contains("goes through store 3"), "{said}");
        bed.demand(0, &[]);

        cluster.simulation.heal_all();
        sleep(WITHIN / 3).await;
        assert_eq!(bed.found().await, (vec![], 1));
        bed.demand(1, &[]);
        assert!(bed.lose_if_allowed(2, None).await);
    });
}

#[test]
fn regions_change_and_a_store_joins_while_links_are_cut() {
    run(Config::new(1), |simulation| {
        let mut bed = FailureBed::new(simulation, &[2, 2, 1], false);
        bed.cluster.expect_store();
        simulation.block_on(async {
            let (cluster, admin) = (&bed.cluster, bed.admin.with_timeout(WITHIN));
            let index_of = |region, peers: &[pinion_types::Peer]| {
                let store = Store::id(usize::from(region == 0));
                peers.iter().position(|peer| peer.store == store).unwrap()
            };
            bed.lead(index_of).await;
            let system = admin.regions().await.unwrap()[0].leader.unwrap().store;
            assert_eq!(system, Store::id(1));
            bed.begin(PartialFailure::Cut, [0, 1, 2]);
            bed.begin(PartialFailure::Cut, [3, 1, 2]);
            sleep(WITHIN / 3).await;
            let parts = admin.split(&[b"c".into()]).await.unwrap();
            let (left, right) = (parts[0].region.id, parts[1].region.id);
            admin.transfer_leader(right, system).await.unwrap();
            admin.merge(MergeRegions { regions: [left, right], dry_run: false }).await.unwrap();
            cluster.join(3, 1).await;
            admin.transfer_leader(left, system).await.unwrap();
            let add = [PeerChange { store: Store::id(3), kind: PeerChangeKind::AddLearner }];
            admin.change_peers(left, &add).await.unwrap();
            sleep(WITHIN / 3).await;
            let region = admin.region(b"c").await.unwrap();
            assert!(region.peers_pending.is_empty(), "{region:?}");
        });
    });
}

#[test]
fn commits_work_over_a_link_that_is_slower_than_an_election() {
    three(false, async |bed| {
        bed.begin(PartialFailure::SlowLink, [0, 1, 2]);
        sleep(WITHIN / 3).await;
        let client = bed.cluster.client(1).await.with_timeout(WITHIN / 3);
        let (host, key) = (client.host().await.unwrap(), Key::new(b"a"));
        let put = Single::AtomicWrite(vec![Mutation::new(key, pinion_txn::Change::Delete)]);
        host.call(put).await.unwrap().unwrap();
        let verdict = bed.verdict().await;
        assert!(verdict.faults.iter().any(|it| it.what.contains("too long for elections")));
        assert_eq!(verdict.stores_that_may_be_lost, 0);
    });
}

#[test]
fn a_link_that_comes_and_goes_stays_unused() {
    three(false, async |bed| {
        let mut slow = Vec::new();
        for round in 0..8 {
            bed.begin(PartialFailure::Cut, [0, 1, 2]);
            let ends = now() + 8 * SECOND;
            slow.extend(Calls { bed }.all(now() + 2 * SECOND).await.err().map(|_| round));
            sleep(ends.since(now())).await;
            bed.cluster.simulation.heal_all();
            sleep(8 * SECOND).await;
        }
        assert!(slow.contains(&0) && slow.iter().all(|round| *round < 4), "{slow:?}");
    });
}

#[test]
fn a_link_that_is_back_is_used_at_once_when_the_tunnels_helper_dies() {
    for quarters in 4..8 {
        three(false, async move |bed| {
            bed.begin(PartialFailure::Cut, [0, 1, 2]);
            sleep(WITHIN / 3).await;
            bed.cluster.simulation.heal_all();
            sleep(quarters * SECOND / 4).await;
            bed.cluster.cut_power(2);
            let begun = now();
            super::calls::write_everywhere(&bed.admin, begun + WITHIN).await.unwrap();
            assert!(begun.elapsed() < 3 * SECOND, "{quarters}: {:?}", begun.elapsed());
        });
    }
}

#[test]
fn the_view_of_a_store_sees_beyond_its_cut_link() {
    three(false, async |bed| {
        bed.begin(PartialFailure::Cut, [0, 1, 2]);
        sleep(WITHIN / 3).await;
        let own = bed.cluster.stores[0].address();
        let viewed = bed.cluster.stores[0].host.spawn_core(CoreId(200), async move {
            let open = std::rc::Rc::new(move |_| Connection::connect(own).boxed_local());
            let index = (Store::id(0), CoreId(0));
            let view = Client::within(index, open, None, Credentials::default()).await.unwrap();
            view.regions().await.unwrap()
        });
        assert!(viewed.await.unwrap().iter().all(|info| info.is_leader));
    });
}

#[test]
fn a_tunnel_needs_a_ticket_which_only_stores_and_administrators_get() {
    three(true, async |bed| {
        let address = bed.cluster.stores[2].address();
        let ask = AskHealth { wants_ticket: true };
        let (token, admin) = (Secret::new("a monitor's"), &bed.admin);
        admin
            .change_access(Change::SetUser("eye".into(), ["monitor".into()].into()))
            .await
            .unwrap();
        let user = Some("eye".into());
        let add = Change::AddToken { hash: token.hash(), user, valid_for: None };
        admin.change_access(add).await.unwrap();
        let monitor = credentials(None).with_token(token);
        let monitor = Connection::connect_with(address, &monitor).await.unwrap();
        assert_eq!(monitor.ask(&AskHealth::default()).await.unwrap().ticket, None);
        assert!(matches!(monitor.ask(&ask).await, Err(ClientError::Denied(_))));

        let admin = Connection::connect_with(address, &bed.credentials).await.unwrap();
        let ticket = admin.ask(&ask).await.unwrap().ticket.unwrap();
        let preamble = |ticket: u128, store: u64| {
            [&b"PINITUN1"[..], &ticket.to_le_bytes(), &store.to_le_bytes(), &[0; 2]].concat()
        };
        let reached = async |ticket, store| {
            let through = bed.credentials.clone().with_preamble(&preamble(ticket, store));
            let connection = Connection::connect_with(address, &through).await.ok()?;
            Some(connection.ask(&pinion_capnp::admin::Info).await.unwrap().store)
        };
        assert_eq!(reached(ticket, 1).await, Some(StoreId(1)));
        assert_eq!([reached(ticket ^ 1, 1).await, reached(ticket, 9).await], [None; 2]);
        // Other connections are served meanwhile, and one that stops halfway is closed.
        assert!(connect(&bed.cluster, bed.credentials.clone()).await.is_ok());
        let mut halfway = TcpStream::connect(address).await.unwrap();
        halfway.write_all(&preamble(ticket, 1)[..20]).await.unwrap();
        drop(halfway.read_to_end(&mut Vec::new()).await);
        sleep(WITHIN).await;
        assert_eq!(reached(ticket, 1).await, None, "it has expired");
    });
}

#[test]
fn a_disk_that_hangs_is_found_without_any_call_and_only_its_store_is_not_ready() {
    run(Config::new(1), |simulation| {
        // The fourth store has no replica, so it writes nothing.
        let mut bed = FailureBed::new(simulation, &[1; 3], false);
        simulation.block_on(async {
            let off = pinion_client::ChangeSetting {
                name: pinion_client::BALANCE_OFF_FOR.into(),
                value: Some(3600),
            };
            bed.admin.settings(off).await.unwrap();
        });
        bed.cluster.add_store(1);
        simulation.block_on(async {
            sleep(WITHIN).await;
            assert!(bed.cluster.stores[3].shards()[0].router().iter().next().is_none());
            bed.begin(PartialFailure::DiskHangs, [3, 0, 1]);
            sleep(WITHIN).await;
            assert_eq!(bed.found().await, (vec![(4, Cause::Disk)], 1));
            bed.demand(1, &[3]);
        });
    });
}

#[test]
fn a_store_whose_disk_hung_for_a_while_counts_again() {
    three(false, async |bed| {
        let host = &bed.cluster.stores[0].host;
        host.set_io_latency(WITHIN..WITHIN + SECOND);
        let later = now() + WITHIN * 2 / 3;
        Calls { bed }.all(later).await.unwrap();
        sleep(later.since(now())).await;
        let (faults, spare) = bed.found().await;
        assert!(faults.contains(&(1, Cause::Disk)) && spare == 0, "{faults:?}");
        bed.demand(0, &[0]);
        host.set_io_latency(crate::support::latency::USUAL_DISK);
        sleep(2 * WITHIN).await;
        assert_eq!(bed.found().await, (vec![], 1));
        assert!(bed.lose_if_allowed(1, None).await);
    });
}

#[test]
fn a_store_that_needs_a_snapshot_does_not_count_until_it_has_it() {
    run(Config::new(1), |simulation| {
        let slow = ShardLimits { snapshot_bytes_per_second: 64 << 10, ..limits() };
        let cluster = super::Cluster::start_with(simulation, &[1; 3], slow);
        cluster.wait_for_voters(3);
        simulation.block_on(async {
            let admin = connect(&cluster, Credentials::default()).await.unwrap();
            cluster.stop(2).await;
            for key in 0..=u8::MAX {
                let value: Vec<u8> =
                    (0..512).flat_map(|_| pinion_runtime::random_u64().to_le_bytes()).collect();
                admin.put(ColumnFamily::Default, &[key], &value, None).await.unwrap();
            }
            sleep(WITHIN / 3).await;
            cluster.restart(2, 1).await;
            let bed = FailureBed {
                cluster,
                admin,
                credentials: Credentials::default(),
                is_secure: false,
            };
            sleep(5 * SECOND).await;
            assert_eq!(bed.found().await, (vec![(3, Cause::Behind)], 0));
            bed.demand(0, &[]);
            let begun = now();
            while bed.found().await != (vec![], 1) {
                assert!(begun.elapsed() < 2 * WITHIN);
                sleep(SECOND / 10).await;
            }
            bed.cluster.stop(1).await;
            let client = bed.admin.with_timeout(2 * SECOND);
            client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
        });
    });
}

#[test]
fn stores_and_clients_try_all_addresses_of_a_name() {
    run(Config::new(1), |simulation| {
        let (refuses, silent) = (simulation.add_host("refuses"), simulation.add_host("silent"));
        let hosts = [1, 2, 3].map(|number| simulation.add_host(&format!("store-{number}")));
        let name = |index: usize, core: u16| format!("{}.example:{}", index + 1, PORT + core);
        let clients = simulation.add_host("clients");
        simulation.partition(&clients, &silent);
        for (index, host) in hosts.iter().enumerate() {
            let ips = [refuses.ip(), silent.ip(), host.ip()];
            simulation.set_addresses_of_name(&format!("{}.example", index + 1), &ips);
            simulation.partition(host, &silent);
        }
        let mut incarnations = Vec::new();
        for (index, host) in hosts.iter().enumerate() {
            let stores = (index > 0).then(|| name(0, 0)).into_iter().collect();
            let join = Join { stores, addresses: vec![name(index, 0), name(index, 1)] };
            incarnations.push(Incarnation::begin_as(host, 2, &join));
            assert!(incarnations[index].wait(simulation, host));
        }
        simulation.run_for(WITHIN);
        let first = hosts[0].address(PORT);
        let asked = clients.spawn_core(CoreId(0), async move {
            let client = Client::connect(&[first], Options::default()).await.unwrap();
            // All callers need the same lookup at the same time.
            let stores = join_all((0..30).map(|round| client.store(Store::id(round % 3)))).await;
            let stores: Vec<_> = stores.into_iter().map(|info| info.unwrap().store).collect();
            assert!(client.stores().await.unwrap()[2].addresses[0].starts_with("3.example"));
            client.judge_health(&stores[..3], &client.regions().await.unwrap()).await
        });
        let verdict = simulation.block_on(asked).unwrap();
        assert_eq!((verdict.faults, verdict.stores_that_may_be_lost), (vec![], 1));
    });
}

#[test]
fn a_client_far_away_reaches_every_store_at_its_first_try() {
    for round_trip in [270, 800].map(Duration::from_millis) {
        three(true, async move |bed| {
            let simulation = bed.cluster.simulation;
            let far = simulation.add_host("far");
            let way = round_trip / 2..round_trip / 2 + SECOND / 1000;
            for store in &bed.cluster.stores {
                simulation.set_network_delay(&far, &store.host, way.clone());
                simulation.set_network_delay(&store.host, &far, way.clone());
            }
            let addresses: Vec<_> = bed.cluster.stores.iter().map(Store::address).collect();
            let credentials = bed.credentials.clone();
            let calls = far.spawn_core(CoreId(0), async move {
                let options = Options { call_timeout: WITHIN, ..Options::default() };
                let client = Client::connect_with(&addresses, options, credentials).await.unwrap();
                assert!(client.regions().await.unwrap().iter().all(|info| info.is_leader));
                client.put(ColumnFamily::Default, b"key", b"value", None).await.unwrap();
            });
            calls.await.unwrap();
        });
    }
}
