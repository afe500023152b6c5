//! The client's new calls at work against a real store.

use super::super::uses::resolves_on_any_thread;
use crate::process::{Server, scratch};
use pinion_client::{
    At, Blocking, Changes, Client, Commits, ComputeError, Error, EventKind, LoadOptions,
    MergeRegions, Operation, Options, Scan, TxnOptions, TxnRange, WatchFrom, WatchRange,
};
use std::time::Duration;

const _: fn(&Client) = |client| {
    let work = client.transact_with(TxnOptions::default(), async |txn| txn.put(b"key", b"value"));
    resolves_on_any_thread::<Result<(), Error>>(work);
};

#[test]
fn the_program_runs() -> Result<(), Error> {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let options = Options { call_timeout: Duration::from_mins(1), ..Options::default() };
    let client = Client::builder([&server.address]).options(options).connect_blocking()?;
    load_and_merge(client.blocking())?;
    compute_and_watch(client.blocking())
}

fn load_and_merge(client: Blocking<'_>) -> Result<(), Error> {
    client.split(&[b"m".to_vec()])?;
    assert_eq!(client.bulk_load(LoadOptions::default(), [("a", "1"), ("z", "2")]), Ok(2));
    let regions = [client.region(b"a")?.region.id, client.region(b"z")?.region.id];
    assert_eq!(client.merge(MergeRegions { regions, dry_run: false })?.region.id, regions[0]);
    let pairs = client.scan_iter(Scan { limit: 10, ..Scan::default() });
    assert!(pairs.eq([Ok(("a".into(), "1".into())), Ok(("z".into(), "2".into()))]));
    Ok(())
}

fn compute_and_watch(client: Blocking<'_>) -> Result<(), Error> {
    let mut watcher = client.watch(&WatchRange::txn_key(b"count"), WatchFrom::Now)?;
    client.transact_with(TxnOptions::default(), |txn| {
        txn.set_serializable(true);
        assert_eq!(txn.lock(&["text"])?, [None]);
        txn.put(b"text", b"words")?;
        txn.compute(b"count", Operation::add(2))
    })?;
    let refused = client.atomic_write(Changes::default().compute(b"text", Operation::max(1)));
    assert_eq!(refused, Err(Error::Compute(ComputeError::NotANumber("text".into()))));
    let last = client.snapshot(At::Now)?.scan(TxnRange::new(b"", b"").reverse(true)).next();
    assert_eq!(last, Some(Ok(("text".into(), "words".into()))));
    let (mut commits, mut whole, now) = (Commits::default(), Vec::new(), client.timestamp()?);
    while watcher.mark() < now {
        whole.extend(commits.push(watcher.next_blocking()?));
    }
    assert_eq!(whole[0].events[0].kind, EventKind::Put("2".into()));
    assert_eq!(client.delete_txn_range(b"a", b"z")?, 2);
    Ok(())
}
