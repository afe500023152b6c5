//! Quiet watches beside writes of other keys, whose entries they must not read.

use super::bed::{TestBed, key};
use crate::support::client::put;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::watch::Next;
use pinion_client::{WatchFrom, WatchRange, Zone};
use pinion_runtime::sleep;
use pinion_types::ColumnFamily;
use std::cell::Cell;
use std::time::Duration;

/// Readers of each kind: of a key or a prefix, routing or through the gateway.
const READERS: u64 = 10;
const WRITES: u64 = 2000;
/// How long a reader waits in a call, and then stays away.
const WAIT: Duration = Duration::from_millis(3);

struct Reader {
    range: WatchRange,
    is_routing: bool,
    position: Vec<u8>,
}

impl Reader {
    /// Watches a key that the load does not write, or a prefix of it.
    async fn begin(bed: &TestBed, zone: Zone, number: u64) -> Self {
        let mut start = key(WRITES + number);
        let mut end = [&start[..], &[0]].concat();
        if number % 4 < 2 {
            start.truncate(16);
            end.truncate(16);
            end[15] += 1;
        }
        let new = if zone == Zone::Raw { WatchRange::raw } else { WatchRange::txn };
        let range = new(&start, &end);
        let position = bed.ours[1].watch(&range, WatchFrom::Now).await.unwrap().position();
        Self { range, is_routing: number.is_multiple_of(2), position }
    }

    /// Returns the number of events.
    async fn poll(&mut self, bed: &TestBed) -> usize {
        let from = WatchFrom::Position(self.position.clone());
        let batch = if self.is_routing {
            bed.ours[1].watch(&self.range, from).await.unwrap().poll(WAIT).await.unwrap()
        } else {
            let mut next = Next::new(self.range.clone(), from);
            next.wait = WAIT;
            bed.stock[0].ask_watch(&next).await.unwrap().unwrap()
        };
        self.position = batch.position;
        batch.events.len()
    }
}

fn read_beside_writes(zone: Zone) {
    TestBed::run(1, zone, 1, async |bed| {
        let mut readers = Vec::new();
        for number in 0..4 * READERS {
            readers.push(Reader::begin(bed, zone, number).await);
        }
        let write = async |_: usize, record: u64| {
            if zone == Zone::Raw {
                bed.ours[0].put(ColumnFamily::Default, &key(record), b"v", None).await.unwrap();
            } else {
                put(&bed.ours[0], &key(record), b"v").await;
            }
        };
        let is_done = Cell::new(false);
        let polls = readers.iter_mut().map(async |reader| {
            while !is_done.get() {
                sleep(WAIT).await;
                assert_eq!(reader.poll(bed).await, 0);
            }
        });
        let writes = async {
            bed.load(WRITES, 8, &write).await;
            is_done.set(true);
        };
        let before = bed.entries_read_by_watches();
        join!(join_all(polls), writes);
        assert_eq!(bed.entries_read_by_watches(), before, "quiet watches have read entries");

        // A reader decodes the log up to its own write, and skips the rest.
        for (number, reader) in (0..).zip(&mut readers).take(4) {
            assert_eq!(reader.poll(bed).await, 0);
            let before = bed.entries_read_by_watches();
            write(0, WRITES + number).await;
            bed.load(100, 1, &write).await;
            while reader.poll(bed).await == 0 {}
            let read = bed.entries_read_by_watches() - before;
            assert!((1..=10).contains(&read), "{read} entries were read for one change");
        }
    });
}

#[test]
fn quiet_raw_watches_read_no_entries() {
    read_beside_writes(Zone::Raw);
}

#[test]
fn quiet_transactional_watches_read_no_entries() {
    read_beside_writes(Zone::Transactional);
}
