//! The client's three handles at work against a real store.

use crate::process::{Server, scratch};
use pinion_client::{
    At, Blocking, ChangeRules, ChangeSetting, Changes, Client, Cluster, ColumnFamily, Condition,
    Error, GcBarrier, OperationResult, Operations, Options, Refusal, Remaining, Rule, Scan,
    Snapshot, StoreId, Transaction, TxnOptions, TxnRefusal, TxnScan,
};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

#[test]
fn the_program_runs() -> Result<(), Error> {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let options = Options {
        cluster: None,
        call_timeout: Duration::from_mins(1),
        admin_timeout: Duration::from_mins(1),
        calls_max: 16,
        name: "released".to_owned(),
    };
    let client = Client::connect_blocking(&[server.address.parse().unwrap()], options)?;
    raw_keys(client.blocking())?;
    administration(client.blocking())?;
    client.blocking().transact(TxnOptions::default(), increment)?;
    assert_eq!(client.blocking().read(At::Now, count).unwrap(), 1);
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        client.transact(TxnOptions::default(), increment).await?;
        assert_eq!(client.read(At::Now, count).await?, 2);
        client.run(|cluster| Box::pin(transactions(cluster))).await
    })
}

fn raw_keys(client: Blocking<'_>) -> Result<(), Error> {
    client.put(FAMILY, b"a", b"1", Some(Duration::from_hours(1)))?;
    assert!(matches!(client.time_to_live(FAMILY, b"a")?, Remaining::For(_)));
    let swap = client.compare_and_swap(FAMILY, b"a", Some(b"1"), b"2", None)?;
    assert_eq!(swap, (true, Some("1".into())));
    let mut operations = Operations::default();
    operations.put(FAMILY, b"b", b"3", None);
    operations.get(FAMILY, b"a");
    let results = client.batch(operations)?;
    assert!(results.iter().eq([OperationResult::Done, OperationResult::Value(b"2")]));
    let page = client.scan(Scan { limit: 10, reverse: true, ..Scan::default() })?;
    assert!(page.pairs.iter().map(|(key, _)| key).eq([b"b", b"a"]));
    client.delete_range(FAMILY, b"a", b"b")?;
    assert_eq!((client.get(FAMILY, b"a")?, client.get(FAMILY, b"b")?), (None, Some("3".into())));
    assert!(matches!(client.get(FAMILY, b""), Err(Error::Refused(Refusal::InvalidArgument(_)))));
    Ok(())
}

fn administration(client: Blocking<'_>) -> Result<(), Error> {
    assert_eq!(client.stores()?[0].addresses, client.store(StoreId(1))?.addresses);
    client.split(&[b"m".to_vec()])?;
    assert_ne!(client.region(b"a")?.region.id, client.region(b"z")?.region.id);
    let settings = client.settings(ChangeSetting { name: "balance".to_owned(), value: Some(0) })?;
    assert!(settings.iter().any(|setting| setting.name == "balance" && setting.value == 0));
    let rule = Rule { name: "all".to_owned(), replicas: Some(1), ..Rule::default() };
    assert_eq!(client.rules(ChangeRules::Set(rule.clone()))?, [rule]);
    Ok(())
}

async fn increment(transaction: &Transaction) -> Result<(), Error> {
    let count = transaction.get(b"count").await?.map_or(0, |value| value[0]);
    transaction.put(b"count", &[count + 1])
}

async fn count(snapshot: &Snapshot) -> Result<u8, Error> {
    let pairs = snapshot.scan(TxnScan { start: Vec::new(), end: Vec::new(), limit: 1 }).await?;
    Ok(pairs[0].1[0])
}

async fn transactions(cluster: Cluster) -> Result<(), Error> {
    let before = cluster.timestamp().await?;
    let hold = GcBarrier { owner: "backup".to_owned(), ts: before, ttl_ms: 600_000 };
    assert_eq!(cluster.set_gc_barrier(hold).await?.barriers[0].ts, before);
    let loser = cluster.begin(TxnOptions::default()).await?;
    increment(&loser).await?;
    cluster.transact(TxnOptions::default(), increment).await?;
    assert!(loser.commit().await.unwrap_err().is_retryable());
    assert_eq!(count(&cluster.snapshot(At::Timestamp(before)).await?).await?, 2);
    assert_eq!(cluster.history(b"count", 10).await?.len(), 3);
    let changes = Changes::default().put_if(Condition::Absent, b"count", b"0");
    let refusal = TxnRefusal::ConditionFailed(b"count".to_vec());
    assert_eq!(cluster.atomic_write(changes).await, Err(Error::Txn(refusal)));
    Ok(())
}
