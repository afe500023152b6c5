//! Quiet watches beside writes of other keys, whose entries they must not read, and crowds of
//! watches that share the read of a large change.

use super::bed::{TestBed, key};
use crate::support::client::put;
use futures_util::future::join_all;
use futures_util::join;
use pinion_capnp::watch::Next;
use pinion_client::{EventKind, WatchFrom, WatchRange, Zone};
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

/// Watchers of one key get large changes through the gateway, some at once and some as a backlog.
fn share_large_changes(zone: Zone) {
    const WATCHERS: u64 = 40;
    const CHANGES: u8 = 3;
    TestBed::run(1, zone, 1, async |bed| {
        let (watched, value) = (key(0), |number: u8| vec![number; 200_000]);
        let new = if zone == Zone::Raw { WatchRange::raw } else { WatchRange::txn };
        let range = new(&watched, &[&watched[..], &[0]].concat());
        let mut watchers = Vec::new();
        for connection in bed.stock.iter().cycle().take(usize::try_from(WATCHERS).unwrap()) {
            let begun = connection.ask_watch(&Next::new(range.clone(), WatchFrom::Now)).await;
            watchers.push((connection, begun.unwrap().unwrap()));
        }
        let write = async |number| {
            if zone == Zone::Raw {
                let family = ColumnFamily::Default;
                bed.ours[0].put(family, &watched, &value(number), None).await.unwrap();
            } else {
                put(&bed.ours[0], &watched, &value(number)).await;
            }
        };
        for number in 0..2 * CHANGES {
            let before = bed.entries_read_by_watches();
            let reads = watchers.iter_mut().map(async |(connection, batch)| {
                batch.events.clear();
                while batch.events.is_empty() {
                    let from = WatchFrom::Position(batch.position.clone());
                    let mut next = Next::new(range.clone(), from);
                    next.wait = Duration::from_secs(1);
                    let mark = batch.mark;
                    *batch = connection.ask_watch(&next).await.unwrap().unwrap();
                    assert!(batch.mark >= mark);
                }
                let [event] = &batch.events[..] else { panic!("{} events", batch.events.len()) };
                assert!(event.kind == EventKind::Put(value(number).into()), "change {number}");
            });
            let writes = async {
                sleep(10 * WAIT).await;
                write(number).await;
            };
            if number < CHANGES {
                join!(join_all(reads), writes);
            } else {
                if number == CHANGES {
                    for later in CHANGES..2 * CHANGES {
                        write(later).await;
                    }
                }
                join_all(reads).await;
            }
            let read = bed.entries_read_by_watches() - before;
            println!("change {number}: {read} entries were read for {WATCHERS} watchers");
            // A call may first ask for a small answer, which takes one entry.
            assert!(read <= WATCHERS + WATCHERS / 2, "change {number}: {read} entries were read");
        }
    });
}

#[test]
fn raw_watches_share_the_read_of_a_large_change() {
    share_large_changes(Zone::Raw);
}

#[test]
fn transactional_watches_share_the_read_of_a_large_change() {
    share_large_changes(Zone::Transactional);
}
