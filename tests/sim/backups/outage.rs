//! A follower whose destination is out of reach for a while.

use super::{SECOND, key, with_cluster};
use crate::support::destination::MemoryDestination;
use crate::support::store::limits;
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::join;
use pinion_backup::{Destination, Error, FollowOptions, Storage};
use pinion_client::{Changes, Timestamp};
use pinion_runtime::{now, sleep};
use std::cell::Cell;
use std::io;
use std::ops::Range;
use std::rc::Rc;

/// A destination whose writes time out while it is down.
struct FlakyDestination {
    memory: MemoryDestination,
    is_down: Rc<Cell<bool>>,
}

impl Storage for FlakyDestination {
    fn locate(&self, path: &str) -> String {
        self.memory.locate(path)
    }

    fn put(&self, path: String, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<()>> {
        match self.is_down.get() {
            true => Box::pin(async { Err(io::ErrorKind::TimedOut.into()) }),
            false => self.memory.put(path, bytes),
        }
    }

    fn get(&self, path: String, part: Option<Range<u64>>) -> LocalBoxFuture<'_, io::Result<Bytes>> {
        self.memory.get(path, part)
    }

    fn folders(&self) -> LocalBoxFuture<'_, io::Result<Vec<String>>> {
        self.memory.folders()
    }

    fn list(&self, folder: String) -> LocalBoxFuture<'_, io::Result<Vec<(String, u64)>>> {
        self.memory.list(folder)
    }

    fn delete(&self, path: String) -> LocalBoxFuture<'_, io::Result<()>> {
        self.memory.delete(path)
    }
}

/// Follows with a hold of 60 s, through an outage that begins after 5 s with a commit. Returns
/// whether the commit is kept, and the second in which the follower has ended.
fn follow(outage_seconds: u32, stop_second: u32) -> (Result<bool, Error>, u64) {
    with_cluster(1, (&[1], limits()), async |_, client| {
        let (is_down, begun) = (Rc::new(Cell::new(false)), now());
        let flaky =
            FlakyDestination { memory: MemoryDestination::default(), is_down: is_down.clone() };
        let destination = Destination::new(flaky);
        let options = FollowOptions::default().every(SECOND).hold(60 * SECOND);
        let follower = async {
            let stop = sleep(stop_second * SECOND);
            let kept = pinion_backup::follow(client, &destination, options, &drop, stop).await;
            (kept, begun.elapsed().as_secs())
        };
        let outage = async {
            sleep(5 * SECOND).await;
            is_down.set(true);
            let commit = client.atomic_write(Changes::default().put(&key(0), b"1")).await.unwrap();
            sleep(outage_seconds * SECOND).await;
            is_down.set(false);
            commit
        };
        let ((kept, second), commit): (_, Timestamp) = join!(follower, outage);
        (kept.map(|kept| kept >= commit), second)
    })
}

#[test]
fn a_follower_waits_for_its_destination_until_its_hold_ends_or_it_is_stopped() {
    // After the stop, it waits until the watch has reached that time.
    let ended = follow(55, 70);
    assert!(matches!(ended, (Ok(true), 70..=72)), "{ended:?}");
    assert!(matches!(follow(80, 100), (Err(Error::Storage { .. }), 65..=69)));
    assert!(matches!(follow(40, 10), (Err(Error::Storage { .. }), 30)));
}
