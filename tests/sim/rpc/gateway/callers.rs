//! An operator finds out who calls: the list of connections, and the lines about slow calls.

use super::transactions::{begin, both, get, pipeline, put, with_host};
use super::{Client, Cluster, FAMILY, Store, keys, limits, with_gateways};
use crate::support::logger::logged_during;
use futures_util::future::join_all;
use futures_util::{FutureExt as _, join};
use pinion_capnp::admin::{ClientInfo, ClientOrder, ListClients, MoveToCore};
use pinion_capnp::txn::server_txn::{Single, Step};
use pinion_capnp::txn::{GetKeys, Header, InRegion};
use pinion_capnp::{Client as Connection, ClientError, Context, RawCall, RawRequest};
use pinion_client::{ChangeSetting, Changes, Scan, Zone};
use pinion_runtime::sleep;
use pinion_txn::Key;
use pinion_types::CoreId;
use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

async fn named(cluster: &Cluster<'_>, store_index: usize, name: &str) -> Connection {
    let connection = Connection::connect(cluster.stores[store_index].address()).await.unwrap();
    connection.describe(name, false).unwrap();
    connection.get(FAMILY, b"a").await.unwrap();
    connection
}

async fn ask(
    client: &Client,
    store_index: usize,
    closes: bool,
    choose: impl FnOnce(&mut ListClients),
) -> Vec<ClientInfo> {
    let mut request = ListClients::default();
    choose(&mut request);
    client.store_clients(Store::id(store_index), &request, closes).await.unwrap().clients
}

#[test]
fn the_busiest_client_comes_first_and_its_rates_end_when_it_goes_quiet() {
    with_gateways(1, limits(), async |cluster, client| {
        let _idle = join_all((0..30).map(|_| named(cluster, 0, "idle"))).await;
        let flood = named(cluster, 0, "flood\n").await;
        // Another store leads this key. The calls of one round travel as one `Raw.each`.
        let get = RawRequest::new(RawCall::Get { family: FAMILY, key: b"b".to_vec() });
        for _ in 0..50 {
            let round = join_all((0..20).map(|_| flood.call(&get)));
            assert!(join!(round, sleep(100 * MS)).0.iter().all(Result::is_ok));
        }
        let first = ask(client, 0, false, |request| request.limit = 3).await;
        assert_eq!((first.len(), first[0].name.as_str()), (3, r"flood\x0a"));
        assert!((190..=210).contains(&first[0].calls_per_second), "{:?}", first[0]);
        assert!(first[0].bytes_per_second > 200 && !first[0].address.is_empty());

        let at_leader = ask(client, 1, false, |request| request.with_stores = true).await;
        assert!(at_leader.is_sorted_by_key(|it| it.from_store.is_some()));
        let is_forwarding = |it: &ClientInfo| it.name != "link" && it.calls_per_second >= 190;
        assert!(
            at_leader.iter().any(|it| is_forwarding(it) && it.from_store == Some(Store::id(0)))
        );
        assert!(!ask(client, 1, false, |_| {}).await.iter().any(is_forwarding));

        sleep(5 * SECOND).await;
        let quiet = ask(client, 0, false, |request| request.name = "flood\n".to_owned()).await;
        assert_eq!((quiet[0].calls_per_second, quiet[0].bytes_per_second), (0, 0));
        assert!(quiet[0].calls > 1000 && quiet[0].idle >= 5 * SECOND);
        let by_age = ask(client, 0, false, |request| request.order = ClientOrder::Age).await;
        assert!(by_age.len() > 31 && by_age.iter().rev().is_sorted_by_key(|it| it.age));

        cluster.stores[0].host.pause_core(CoreId(1));
        let mut request = ListClients::default();
        request.name = "idle".to_owned();
        let list = flood.ask(&request).await.unwrap();
        assert_eq!(list.silent_cores, [CoreId(1)]);
        assert!(list.clients.iter().all(|it| it.core == CoreId(0)));
        cluster.stores[0].host.resume();
    });
}

#[test]
fn a_program_that_connects_for_each_request_is_listed_for_a_while() {
    with_gateways(1, limits(), async |cluster, client| {
        let listed = async || {
            let rows = ask(client, 0, false, |request| request.with_closed = true).await;
            let is_ours = |it: &ClientInfo| it.closed_connections > 0 && !it.name.is_empty();
            rows.into_iter().filter(is_ours).collect::<Vec<_>>()
        };
        for round in 0..100 {
            drop(named(cluster, 0, "script").await);
            // These are more than a core remembers.
            join_all(
                (0..6).map(async |it| drop(named(cluster, 0, &format!("{round}/{it}")).await)),
            )
            .await;
            sleep(50 * MS).await;
        }
        let rows = listed().await;
        assert!(rows.iter().all(|it| it.name == "script" && it.calls_per_second > 0), "{rows:?}");
        assert_eq!(rows.iter().map(|it| it.closed_connections).sum::<u64>(), 100);
        assert!(rows.iter().map(|it| it.calls).sum::<u64>() >= 100);

        let by_name = |request: &mut ListClients| request.name = "script".to_owned();
        assert_eq!(ask(client, 0, false, by_name).await, [], "older commands do not ask for them");
        sleep(11 * SECOND).await;
        assert_eq!(listed().await, []);
    });
}

#[test]
fn a_closed_client_is_told_why_and_its_id_names_no_later_one() {
    with_gateways(1, limits(), async |cluster, client| {
        let (victim, other) = (named(cluster, 0, "victim").await, named(cluster, 0, "other").await);
        let listed = ask(client, 0, false, |request| request.name = "victim".to_owned()).await;
        let (_, core, number) = ClientInfo::parse_id(&listed[0].id()).unwrap();
        let by_id = |request: &mut ListClients| request.connection = Some((core, number));
        let everyone = client.store_clients(Store::id(0), &ListClients::default(), true).await;
        assert!(everyone.unwrap_err().to_string().contains("name a connection"));

        // The put waits for its leader.
        cluster.stores[1].host.pause();
        let closing = sleep(10 * MS).then(|()| ask(client, 0, true, by_id));
        let (put, closed) = join!(victim.put(FAMILY, b"b", b"", None), closing);
        cluster.stores[1].host.resume();
        assert_eq!((closed.len(), closed[0].calls_in_flight), (1, 1));
        let why = "an administrator has closed this connection".to_owned();
        assert_eq!(put, Err(ClientError::Exception(why)));
        other.get(FAMILY, b"a").await.unwrap();

        cluster.cut_power(0);
        cluster.restart(0, 2).await;
        let mut later = Vec::new();
        for _ in 0..40 {
            later.push(Connection::connect(cluster.stores[0].address()).await.unwrap());
        }
        let mut request = ListClients::default();
        by_id(&mut request);
        assert_eq!(later[0].ask(&request).await.unwrap().matches, 0);
    });
}

/// A connection to the first store, in a cluster whose disks make each write slow.
async fn slow_caller(cluster: &Cluster<'_>, client: &Client) -> Connection {
    for (name, value) in [("slow_call_after", 15), ("balance", 0)] {
        let change = ChangeSetting { name: name.to_owned(), value: Some(value) };
        client.settings(change).await.unwrap();
    }
    let store = named(cluster, 0, "slow").await;
    for key in keys() {
        store.put(FAMILY, &key, b"", None).await.unwrap();
    }
    sleep(3 * SECOND).await;
    cluster.stores.iter().for_each(|store| store.host.set_io_latency(20 * MS..21 * MS));
    store
}

/// Begins calls while a store is paused for 30 ms.
async fn while_paused<T>(store: &Store, calls: impl Future<Output = T>) -> T {
    store.host.pause();
    join!(calls, sleep(30 * MS).map(|()| store.host.resume())).0
}

/// Checks that a call gets a line with its caller, the region of a stored key, and a stage.
async fn assert_logged<T>(
    client: &Client,
    (kind, stored_key, bed): (&str, &[u8], &str),
    call: impl Future<Output = T>,
) {
    let regions = client.regions().await.unwrap();
    let region = regions.iter().find(|it| it.region.contains(stored_key)).unwrap().region.id;
    // Each second has a new budget of lines.
    sleep(SECOND).await;
    let lines = logged_during(call.then(|_| sleep(10 * MS))).await;
    let start = format!("slow call: {kind} in region {region} took ");
    let is_it = |line: &String| {
        line.starts_with(&start)
            && line.contains(&format!(" {bed} "))
            && line.contains("; from 10.")
            && line.ends_with(", name \"slow\"")
    };
    assert!(lines.iter().any(is_it), "no {start}with {bed}: {lines:#?}");
}

#[test]
fn a_slow_call_is_logged_with_its_caller_on_every_route() {
    with_host(1, async |cluster, client, _| {
        let store = slow_caller(cluster, client).await;
        let (raw, txn) = (|key: &[u8]| Zone::Raw.stored(key), |key: &[u8]| Key::new(key));

        // The first store leads `a` on the connection's core, and `d` on the other one.
        let own = ask(client, 0, false, |request| request.name = "slow".to_owned()).await[0].core;
        for (key, core) in [(b"a", own), (b"d", CoreId(1 - own.0))] {
            let region = client.region(key).await.unwrap().region.id;
            let call = MoveToCore { region, core, dry_run: false };
            client.move_to_core(Store::id(0), call).await.unwrap();
            sleep(3 * SECOND).await;
            client.transfer_leader(region, Store::id(0)).await.unwrap();
        }
        for (key, bed) in [(b"a", "log_write"), (b"d", "forward"), (b"b", "forward")] {
            let expected = ("raw_write", &raw(key)[..], bed);
            let put = || store.put(FAMILY, key, b"", None);
            assert_logged(client, expected, put()).await;
            let pair = while_paused(&cluster.stores[0], join_all([put(), put()]));
            assert_logged(client, expected, pair).await;
        }
        // Calls that name their region go to the other core in a batch, and not through the
        // gateway.
        let region = client.region(b"d").await.unwrap().region;
        let context =
            Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
        let mut delete = RawRequest::new(RawCall::Delete { family: FAMILY, key: b"d".to_vec() });
        delete.context = Some(Box::new(context));
        let pair = join_all([store.call(&delete), store.call(&delete)]);
        let pair = while_paused(&cluster.stores[0], pair);
        assert_logged(client, ("raw_write", &raw(b"d")[..], "log_write"), pair).await;
        let swap = store.compare_and_swap(FAMILY, b"b", Some(b""), b"", None);
        assert_logged(client, ("raw_write", &raw(b"b")[..], "forward"), swap).await;

        let direct = client.atomic_write(Changes::default().put(b"c", b""));
        let lines = logged_during(direct.map(|written| assert!(written.is_ok()))).await;
        let parts = ["txn_write in region ", " log_write ", "; from 10."];
        assert!(lines.iter().any(|it| parts.iter().all(|part| it.contains(part))), "{lines:#?}");

        let host = store.host().await.unwrap();
        let write = host.call(Single::AtomicWrite(vec![put("b", "")]));
        assert_logged(client, ("txn_write", txn(b"b").stored(), "forward"), write).await;
        let transaction = begin(&host);
        let commit = pipeline(&transaction, [get("b"), both("1"), Step::Commit]);
        assert_logged(client, ("txn_write", txn(b"a").stored(), "forward"), commit).await;

        let scan = store.scan(Scan { start: b"b".to_vec(), limit: 1, ..Scan::default() });
        let scanning = while_paused(&cluster.stores[1], scan);
        assert_logged(client, ("raw_scan", &raw(b"b")[..], "forward"), scanning).await;
        let command = GetKeys { keys: vec![txn(b"b")], read_ts: None };
        let get = InRegion { header: Header::default(), command };
        let reading = while_paused(&cluster.stores[1], store.ask_txn(&get));
        assert_logged(client, ("txn_read", txn(b"b").stored(), "forward"), reading).await;
    });
}
