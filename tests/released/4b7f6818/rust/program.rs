//! The client's new calls at work against an embedded store.

use pinion::Embedded;
use pinion::client::{Client, LockOptions, Options};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_mins(1);

#[test]
fn the_program_runs() -> Result<(), pinion::Error> {
    let store = Embedded::store()?;
    let options = Options { call_timeout: PATIENCE, ..Options::default() };
    let builder = Client::builder([store.address().to_string()]).options(options);
    let standby = builder.wait(PATIENCE).connect_blocking()?;
    let client = standby.blocking();

    let lock = client.lock(b"leader", LockOptions::default().ttl(Duration::from_hours(1)))?;
    lock.proclaim_blocking(b"ready")?;
    let leader = client.leader(b"leader")?.unwrap();
    assert_eq!((leader.value, leader.fence), ("ready".into(), lock.fence()));
    assert_eq!(client.lease_of(b"leader")?.unwrap().id, lock.lease().id());

    lock.release_blocking()?;
    assert_eq!(client.leader(b"leader")?, None);
    assert_eq!(client.lease_of(b"leader")?, None);
    drop(standby);
    store.stop()
}
