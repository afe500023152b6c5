//! The client's new calls at work against a real store.

use crate::process::{Server, scratch};
use pinion_client::{
    At, Blocking, Client, Error, LeaseError, LockOptions, Options, StoreId, TxnOptions, TxnRange,
};
use std::time::Duration;

const TTL: Duration = Duration::from_hours(1);

#[test]
fn the_program_runs() -> Result<(), Error> {
    let home = scratch();
    let server = Server::start(&home.path().join("store"), &[]);
    let options = Options { call_timeout: Duration::from_mins(1), ..Options::default() };
    let client = Client::builder([&server.address]).options(options).connect_blocking()?;
    lease(client.blocking())?;
    lock(client.blocking())?;
    take_a_job(client.blocking())?;
    assert!(client.blocking().maintenance(StoreId(1))?.scrub.is_on);
    client.blocking().scrub(StoreId(1))
}

fn lease(client: Blocking<'_>) -> Result<(), Error> {
    let id = client.grant_lease(TTL)?;
    let put = || client.transact_with(TxnOptions::default(), |txn| txn.put_leased(b"k", b"v", id));
    put()?;
    assert_eq!(client.describe_lease(id)?.keys, [b"k"]);
    assert_eq!(client.leases()?[0].ttl, TTL);
    client.revoke_lease(id)?;
    assert_eq!(client.keep_alive(&[id])?, [Err(LeaseError::Ended(id))]);
    assert_eq!(put(), Err(Error::Lease(LeaseError::Ended(id))));
    assert_eq!(client.snapshot(At::Now)?.get(b"k")?, None);
    Ok(())
}

fn lock(client: Blocking<'_>) -> Result<(), Error> {
    let take = || client.lock(b"lock", LockOptions::default().ttl(TTL).wait(Duration::ZERO));
    let first = take()?;
    let fence = first.fence();
    assert_eq!(take().err(), Some(Error::LockHeld(b"lock".to_vec())));
    assert!(!first.lease().is_lost());
    first.release_blocking()?;
    assert!(take()?.fence() > fence);
    Ok(())
}

fn take_a_job(client: Blocking<'_>) -> Result<(), Error> {
    client.transact_with(TxnOptions::default(), |txn| txn.put(b"job", b"work"))?;
    let (lease, txn) = (client.hold_lease(TTL)?, client.begin(TxnOptions::default())?);
    txn.demand_lease(lease.id());
    let jobs = TxnRange::new(b"j", b"k").limit(1);
    assert_eq!(txn.lock_free(&jobs)?, [("job".into(), "work".into())]);
    txn.delete(b"job")?;
    let (start_ts, commit_ts) = (txn.start_ts(), txn.commit()?);
    assert_eq!(client.commit_outcome(start_ts, b"job")?, Some(commit_ts));
    lease.revoke_blocking()
}
