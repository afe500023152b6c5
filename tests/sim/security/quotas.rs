//! What an exceeded quota refuses, and how soon it begins and ends.

mod cleaning;
mod lifting;
mod overwriting;

use crate::support::cluster::{Cluster, Store};
use crate::support::prewrites::blind_prewrite;
use crate::support::security::{add_user, connect, gates, of, set_mode};
use crate::support::store::{FULL_SIZE, GATES, REPLICAS, WITH_GATEWAYS, limits};
use futures_util::future::join_all;
use pinion_capnp::txn::{Header, InRegion};
use pinion_capnp::{ClientError, OperationResult, Operations, Refusal};
use pinion_client::{
    At, Changes, Cluster as Client, ColumnFamily, Error, ErrorKind, Operation, ThinClient,
    Timestamp, Transaction, TxnOptions, Zone,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, sleep};
use pinion_security::table::Change;
use pinion_security::{Credentials, Kind, Mode, Quota, QuotaUse};
use pinion_shard::{Measured, Shard, ShardLimits, testing};
use pinion_txn::Key;
use pinion_txn::command::{Commit, CommitPath, Prewritten};
use pinion_workload::Random;
use std::fmt::Debug;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const FAMILY: ColumnFamily = ColumnFamily::Default;
const RETENTION: Duration = Duration::from_secs(10);
/// The manual promises that a quota begins to refuse within this time.
const BEGINS_WITHIN: Duration = Duration::from_secs(2);

/// Runs something on stores of the real sizes, so that nothing is flushed by chance.
fn with_stores(cores: &[u16], test: impl AsyncFnOnce(&Cluster<'_>, &Client) + Send) {
    run(Config::new(1), |simulation| {
        WITH_GATEWAYS.set(true);
        FULL_SIZE.set(true);
        GATES.set(Some(Vec::new()));
        let limits = ShardLimits { retention: RETENTION, ..limits() };
        let cluster = Cluster::start_with(simulation, cores, limits);
        cluster.wait_for_voters(cores.len().min(REPLICAS));
        simulation.block_on(async {
            test(&cluster, &connect(&cluster, Credentials::default()).await.unwrap()).await;
        });
    });
}

/// Bytes that do not compress.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut random = Random::new(seed);
    (0..bytes / 8).flat_map(|_| random.number().to_le_bytes()).collect()
}

async fn set_quota(client: &Client, name: &str, prefix: &str, bytes: u64) {
    client.change_access(Change::SetQuota(name.into(), Quota::new(prefix, bytes))).await.unwrap();
}

/// Sets the quota `shop` of `shop/` below what that prefix has.
async fn exceed(client: &Client) {
    client.put(FAMILY, b"shop/ballast", &noise(0, 1000), None).await.unwrap();
    set_quota(client, "shop", "shop/", 100).await;
    sleep(BEGINS_WITHIN).await;
}

/// The quota that refuses a small put of this key.
async fn refuser(client: &Client, key: &str) -> Option<String> {
    let error = client.put(FAMILY, key.as_bytes(), b"", None).await.err()?;
    Some(error.quota().unwrap_or_else(|| panic!("{error}")).to_owned())
}

#[track_caller]
fn assert_refused<T: Debug>(outcome: Result<T, Error>) {
    let error = outcome.unwrap_err();
    assert_eq!((error.kind(), error.quota()), (ErrorKind::DiskFull, Some("shop")), "{error}");
    assert!(!error.is_retryable() && !error.is_undetermined());
}

#[track_caller]
fn assert_refused_by_store<T: Debug>(outcome: Result<T, ClientError>) {
    assert_eq!(outcome.unwrap_err(), ClientError::Refused(refusal_of_shop()));
}

fn refusal_of_shop() -> Refusal {
    Refusal::QuotaExceeded { quota: "shop".into(), prefix: Some(b"shop/"[..].into()) }
}

fn puts(keys: &[&str]) -> Operations {
    let mut operations = Operations::default();
    for key in keys {
        operations.put(FAMILY, key.as_bytes(), b"value", None);
    }
    operations
}

async fn commit(
    client: &Client,
    work: impl Fn(&Transaction) -> Result<(), Error>,
) -> Result<(), Error> {
    client
        .transact(TxnOptions::default(), async |transaction: &Transaction| work(transaction))
        .await
}

fn refusals(cluster: &Cluster<'_>, reason: &'static str) -> u64 {
    let shards = cluster.stores.iter().flat_map(Store::shards);
    let samples = shards.flat_map(|shard| shard.report().samples);
    let of_reason = samples.filter(|sample| sample.label == Some(("reason", reason)));
    of_reason.map(|it| if let Measured::Count(count) = it.value { count } else { 0 }).sum()
}

/// Checks the raw calls of the Rust client. `shop/` is a region of its own.
async fn check_raw(client: &Client) {
    assert_refused(client.put(FAMILY, b"shop/1", b"", None).await);
    assert_refused(client.put(ColumnFamily::Lock, b"shop/", b"", Some(SECOND)).await);
    assert_refused(client.compare_and_swap(FAMILY, b"shop/1", None, b"", None).await);
    assert_refused(client.batch_put(puts(&["shop/1", "shop/2"])).await);
    let in_part = client.batch(puts(&["a", "shop/1", "z"])).await;
    let Err(Error::Batch(error)) = in_part else { panic!("{in_part:?}") };
    let results = error.results;
    let mut mixed = puts(&["a"]);
    mixed.delete(FAMILY, b"a");
    mixed.get(FAMILY, b"a");
    assert_eq!(client.batch(mixed).await.unwrap().at(2), OperationResult::NotFound);
    let refusal = refusal_of_shop();
    let refused = OperationResult::Error(&refusal);
    assert!(results.iter().eq([OperationResult::Done, refused, OperationResult::Done]));
    // These share their calls.
    let keys = ["a", "shop/1", "shop", "shop/2", "shop0", "z"];
    let refusers = join_all(keys.map(|key| refuser(client, key))).await;
    assert!(refusers.iter().map(Option::is_some).eq(keys.map(|it| it.starts_with("shop/"))));
    assert_eq!(client.get(FAMILY, b"shop/1").await, Ok(None));
    client.delete(FAMILY, b"shop/1").await.unwrap();
    client.batch_delete(FAMILY, &[b"shop/1".to_vec(), b"shop/2".to_vec()]).await.unwrap();
    client.delete_range(FAMILY, b"shop/c", b"shop/d").await.unwrap();
}

/// Checks the transactions of the Rust client, on each path of a commit.
async fn check_transactions(client: &Client) {
    assert_refused(commit(client, |it| it.put(b"shop/1", b"")).await);
    assert_refused(commit(client, |it| it.compute(b"shop/1", Operation::add(1))).await);
    for others in [1, 300] {
        let work = |it: &Transaction| {
            (0..others).try_for_each(|number| it.put(format!("a{number}").as_bytes(), b""))?;
            it.put(b"shop/1", b"longer")
        };
        assert_refused(commit(client, work).await);
    }
    assert_refused(client.atomic_write(Changes::default().put(b"shop/1", b"")).await);
    assert_eq!(client.snapshot(At::Now).await.unwrap().get(b"a0").await, Ok(None));
    let moves_out = async |it: &Transaction| {
        it.lock(&[b"shop/old"]).await?;
        it.delete(b"shop/old")?;
        it.put(b"z", b"")
    };
    client.transact(TxnOptions::default(), moves_out).await.unwrap();
    client.delete_txn_range(b"shop/", b"shop0").await.unwrap();
}

/// Checks the calls that a store forwards or hosts.
async fn check_gateway(cluster: &Cluster<'_>, index: usize) {
    let connection = cluster.client(index).await;
    let keys = ["a", "shop/1", "z", "shop/2"];
    let put = async |key: &str| connection.put(FAMILY, key.as_bytes(), b"", None).await;
    for (key, outcome) in keys.into_iter().zip(join_all(keys.map(put)).await) {
        match key.starts_with("shop/") {
            true => assert_refused_by_store(outcome),
            false => outcome.unwrap(),
        }
    }
    assert_refused_by_store(connection.put(FAMILY, b"shop/1", &vec![0; 1 << 20], None).await);
    assert_refused_by_store(connection.batch_put(puts(&["shop/1", "shop/2"])).await);
    assert_refused_by_store(connection.compare_and_swap(FAMILY, b"shop/1", None, b"", None).await);
    let mut load = connection.bulk_load(FAMILY, None).await.unwrap();
    load.put(&puts(&["shop/1"])).await.unwrap();
    assert_refused_by_store(load.done().await);

    let thin = ThinClient::connect(cluster.stores[index].address(), 5 * SECOND).await.unwrap();
    assert_refused(thin.atomic_write(Changes::default().put(b"a0", b"").put(b"shop/1", b"")).await);
    assert_refused(
        thin.atomic_write(Changes::default().compute(b"shop/1", Operation::add(1))).await,
    );
    let server_txn = thin.begin().unwrap();
    server_txn.put(b"shop/1", b"");
    assert_refused(server_txn.commit().await);
    thin.atomic_write(Changes::default().delete(b"shop/1")).await.unwrap();
}

#[test]
fn every_write_that_adds_data_is_refused_by_name_and_all_else_goes_on() {
    with_stores(&[2, 1, 2], async |cluster, client| {
        for zone in [Zone::Raw, Zone::Transactional] {
            client.split_in(zone, &[b"shop/".to_vec(), b"shop0".to_vec()]).await.unwrap();
        }
        commit(client, |it| it.put(b"shop/old", b"")).await.unwrap();
        exceed(client).await;
        check_raw(client).await;
        check_transactions(client).await;
        for index in 0..3 {
            check_gateway(cluster, index).await;
        }
        sleep(SECOND / 2).await;
        assert_eq!(client.locks(client.timestamp().await.unwrap(), 10).await, Ok(Vec::new()));
        assert!(refusals(cluster, "quota") > 0);
        assert_eq!((refusals(cluster, "disk_full"), refusals(cluster, "invalid")), (0, 0));

        for mode in [Mode::Both, Mode::Tls] {
            (0..3).for_each(|index| set_mode(index, mode));
        }
        sleep(3 * SECOND).await;
        let admin = connect(cluster, of(Kind::Admin, "admin")).await.unwrap();
        add_user(&admin, "app", &[], &["a", "shop", "z"]).await;
        for client in [admin, connect(cluster, of(Kind::Client, "app")).await.unwrap()] {
            check_raw(&client).await;
            check_transactions(&client).await;
        }
    });
}

#[test]
fn a_prewritten_transaction_commits_and_a_refused_one_takes_no_space() {
    with_stores(&[1], async |cluster, client| {
        let (connection, start_ts) = (cluster.client(0).await, client.timestamp().await.unwrap());
        let command = blind_prewrite(start_ts, &[b"shop/1", b"shop/2"], CommitPath::TwoPhase);
        let prewrite = InRegion { header: Header::default(), command };
        connection.ask_txn(&prewrite).await.unwrap().unwrap();
        exceed(client).await;
        // Its client may have lost the first answer.
        let again = connection.ask_txn(&prewrite).await.unwrap().unwrap();
        let Prewritten::Locked(lowest) = again else { panic!("{again:?}") };
        let commit_ts = Timestamp::max(lowest, client.timestamp().await.unwrap());
        let keys = vec![Key::new(b"shop/1"), Key::new(b"shop/2")];
        let command = Commit { start_ts, commit_ts, keys };
        connection
            .ask_txn(&InRegion { header: Header::default(), command })
            .await
            .unwrap()
            .unwrap();
        assert!(client.snapshot(At::Now).await.unwrap().get(b"shop/2").await.unwrap().is_some());

        let used = async || client.estimate_prefixes(&[b"shop/".to_vec()]).await.unwrap()[0].bytes;
        let before = used().await;
        for _ in 0..20 {
            assert_refused(commit(client, |it| it.put(b"shop/3", b"")).await);
        }
        assert_eq!(used().await, before);
    });
}

#[test]
fn leases_are_granted_kept_and_ended_under_a_quota_of_all_keys() {
    with_stores(&[1], async |_, client| {
        let put =
            async |key: &[u8], lease| commit(client, |it| it.put_leased(key, b"", lease)).await;
        let (kept, dropped) =
            (client.grant_lease(60 * SECOND).await, client.grant_lease(4 * SECOND).await);
        let (kept, dropped) = (kept.unwrap(), dropped.unwrap());
        put(b"kept", kept).await.unwrap();
        put(b"dropped", dropped).await.unwrap();
        set_quota(client, "shop", "", 1).await;
        sleep(BEGINS_WITHIN).await;
        assert_refused(put(b"new", client.grant_lease(60 * SECOND).await.unwrap()).await);
        client.keep_alive(&[kept]).await.unwrap().remove(0).unwrap();
        client.revoke_lease(kept).await.unwrap();
        sleep(4 * SECOND).await;
        let snapshot = client.snapshot(At::Now).await.unwrap();
        assert_eq!(
            (snapshot.get(b"kept").await, snapshot.get(b"dropped").await),
            (Ok(None), Ok(None))
        );
    });
}

#[test]
fn each_of_two_overlapping_quotas_holds_and_a_change_lifts_one_at_once() {
    with_stores(&[2], async |_, client| {
        let refusers =
            async || join_all(["shop/a/1", "shop/b"].map(|it| refuser(client, it))).await;
        let named = |name: &str| Some(name.to_owned());
        client.put(FAMILY, b"shop/a/0", &noise(0, 1000), None).await.unwrap();
        set_quota(client, "outer", "shop/", 10_000).await;
        set_quota(client, "inner", "shop/a/", 500).await;
        sleep(BEGINS_WITHIN).await;
        assert_eq!(refusers().await, [named("inner"), None]);
        client.put(FAMILY, b"shop/0", &noise(1, 10_000), None).await.unwrap();
        sleep(BEGINS_WITHIN).await;
        assert_eq!(refusers().await, [named("inner"), named("outer")]);
        set_quota(client, "inner", "shop/a/", 5000).await;
        assert_eq!(refusers().await, [named("outer"), named("outer")]);
        client.change_access(Change::RemoveQuota("outer".into())).await.unwrap();
        assert_eq!(refusers().await, [None, None]);
    });
}

#[test]
fn a_steady_writer_is_refused_at_the_quota_or_two_seconds_later() {
    const VALUE_BYTES: usize = 4000;
    const QUOTA_BYTES: usize = 400_000;
    with_stores(&[1, 1, 1], async |cluster, client| {
        set_quota(client, "shop", "shop/", QUOTA_BYTES as u64).await;
        let (mut count, mut reached) = (0, None);
        loop {
            let (key, value) = (format!("shop/{count}"), noise(count as u64, VALUE_BYTES));
            if let Err(error) = client.put(FAMILY, key.as_bytes(), &value, None).await {
                break assert_refused::<()>(Err(error));
            }
            count += 1;
            if count * VALUE_BYTES >= QUOTA_BYTES {
                assert!(reached.get_or_insert_with(now).elapsed() < BEGINS_WITHIN);
            }
            if count == 50 {
                lifting::flush(cluster).await;
            }
            sleep(SECOND / 20).await;
        }
        assert!(count * VALUE_BYTES > QUOTA_BYTES / 100 * 95, "refused after {count} values");
    });
}

/// The last measurements, if the store at this index runs the coordinator.
fn measured(cluster: &Cluster<'_>, index: usize) -> Vec<QuotaUse> {
    cluster.stores[index].shards().iter().flat_map(|shard| shard.report().quotas).collect()
}

fn is_exceeded(index: usize) -> bool {
    gates()[index].exceeded_quotas().has_any()
}

#[test]
fn a_verdict_outlasts_the_coordinator_and_a_restart_of_all_stores() {
    with_stores(&[1, 1, 1], async |cluster, client| {
        exceed(client).await;
        let is_coordinator = |index: &usize| !measured(cluster, *index).is_empty();
        let coordinator = (0..3).find(is_coordinator).unwrap();
        cluster.cut_power(coordinator);
        for _ in 0..50 {
            assert!((0..3).filter(|index| *index != coordinator).all(is_exceeded));
            sleep(SECOND / 10).await;
        }
        assert!((0..3).any(|index| is_coordinator(&index)));
        (0..3).filter(|index| *index != coordinator).for_each(|index| cluster.cut_power(index));
        join_all((0..3).map(|index| cluster.restart(index, 1))).await;
        client.timestamp().await.unwrap();
        sleep(SECOND).await;
        assert!((0..3).all(is_exceeded));
    });
}

#[test]
fn a_region_that_does_not_answer_neither_lifts_a_quota_nor_exceeds_one() {
    with_stores(&[2], async |cluster, client| {
        client.split(&[b"shop/1".to_vec(), b"shop/2".to_vec(), b"shop/3".to_vec()]).await.unwrap();
        let store = &cluster.stores[0];
        let is_free = |shard: &Shard| testing::peers(shard).iter().all(|it| it.region.id.0 != 1);
        let shard = store.shards().into_iter().find(is_free).unwrap();
        let starts = testing::peers(&shard).into_iter().map(|peer| peer.region.start);
        let start = starts.filter(|start| start.starts_with(b"rshop/")).max().unwrap();
        client.put(FAMILY, &start[1..], &noise(0, 1000), None).await.unwrap();
        set_quota(client, "shop", "shop/", 100).await;
        set_quota(client, "roomy", "shop", 2000).await;
        sleep(BEGINS_WITHIN).await;
        store.host.pause_core(shard.core());
        sleep(20 * SECOND).await;
        let measured = measured(cluster, 0);
        assert!(
            measured.iter().map(|it| (it.bytes, it.is_complete)).eq([(0, false); 2]),
            "{measured:?}"
        );
        assert_eq!(gates()[0].table().exceeded, ["shop".to_owned()].into());
    });
}
