//! The cursors of a core. Each reads the raw keys of one region as they were at one moment.
//!
//! A cursor is a snapshot of the region's tree and a position. Between two pages it holds neither
//! memtables nor files; compactions only keep the values that it sees. It ends when the region
//! splits, merges, changes its core or its leader, and when nobody reads it.

use crate::error::ShardError;
use crate::records::value;
use crate::replica::Peer;
use pinion_capnp::admin::RawCursorPage;
use pinion_engine::table::ReadOptions;
use pinion_engine::tree::{IterOptions, TreeSnapshot};
use pinion_runtime::{Instant, now, random_u64, should_yield, sleep, spawn, yield_now};
use pinion_types::small_map::SmallMap;
use pinion_types::{ClusterTime, ColumnFamily, RegionStamp, Term};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// Cursors of a core at most. Each can have one page in memory.
const CURSORS_MAX: usize = 32;
/// A cursor that is not read for so long is closed.
const IDLE_MAX: Duration = Duration::from_mins(1);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The open cursors of a core, by their numbers.
#[derive(Clone, Default)]
pub(crate) struct RawCursors(Rc<RefCell<SmallMap<u64, Rc<RawCursor>>>>);

/// The bounds of one page.
#[derive(Clone, Copy)]
pub(crate) struct PageLimits {
    /// Bytes of keys and values. One pair always fits.
    pub(crate) bytes: usize,
    /// Entries to look at, deleted and expired ones included.
    pub(crate) entries: u64,
}

struct RawCursor {
    peer: Weak<Peer>,
    term: Term,
    version: u64,
    snapshot: TreeSnapshot,
    /// Values that had expired by then are left out.
    stamp: RegionStamp,
    /// How far that stamp was ahead of the cluster's time, in which the pages give each expiry.
    lead: Duration,
    /// Stored keys.
    range: Range<Vec<u8>>,
    /// `None` while a page is read.
    position: RefCell<Option<Position>>,
    used: Cell<Instant>,
}

/// Where the next page begins.
struct Position {
    page: u64,
    family: ColumnFamily,
    key: Vec<u8>,
}

impl RawCursors {
    /// Opens a cursor over a range of stored keys, which the peer serves now. Returns its number,
    /// or `None` if there are too many.
    pub(crate) fn open(&self, peer: &Rc<Peer>, range: Range<Vec<u8>>) -> Option<u64> {
        if self.0.borrow().len() >= CURSORS_MAX {
            return None;
        }
        let first = Position { page: 0, family: ColumnFamily::ALL[0], key: range.start.clone() };
        let cursor = RawCursor {
            peer: Rc::downgrade(peer),
            term: peer.term(),
            version: peer.region().epoch.version,
            snapshot: peer.tree().snapshot(),
            stamp: peer.stamp(),
            lead: peer.stamp_lead(),
            range,
            position: RefCell::new(Some(first)),
            used: Cell::new(now()),
        };
        // A number from before a restart must not name another cursor.
        let number = random_u64();
        self.0.borrow_mut().insert(number, Rc::new(cursor));
        drop(spawn(self.clone().close_when_unused(number)));
        Some(number)
    }

    /// Reads the page with this number. `None` if the cursor is gone, or stands at another page.
    /// The cursor is closed after its last page, and after a failure.
    pub(crate) async fn read(
        &self,
        number: u64,
        page: u64,
        limits: PageLimits,
    ) -> Option<Result<RawCursorPage, ShardError>> {
        let cursor = self.0.borrow().get(&number).filter(|cursor| cursor.is_whole())?.clone();
        let position = cursor.position.borrow_mut().take_if(|position| position.page == page)?;
        cursor.used.set(now());
        let read = cursor.read(position, limits).await;
        if read.as_ref().map_or(true, |page| page.is_last) {
            self.0.borrow_mut().remove(&number);
        }
        Some(read)
    }

    /// Whether a cursor reads this peer.
    pub(crate) fn reads(&self, peer: &Rc<Peer>) -> bool {
        self.0.borrow().values().any(|cursor| cursor.peer.as_ptr() == Rc::as_ptr(peer))
    }

    async fn close_when_unused(self, number: u64) {
        let is_in_use = |it: &Rc<RawCursor>| it.is_whole() && it.used.get().elapsed() < IDLE_MAX;
        while self.0.borrow().get(&number).is_some_and(is_in_use) {
            sleep(LOOK_EVERY).await;
        }
        self.0.borrow_mut().remove(&number);
    }
}

impl RawCursor {
    /// Whether the snapshot still has all of its keys. A split takes keys from it, and a peer that
    /// does not lead may get another tree.
    fn is_whole(&self) -> bool {
        self.peer.upgrade().is_some_and(|peer| {
            peer.leads() && peer.term() == self.term && peer.region().epoch.version == self.version
        })
    }

    /// Reads a page. The iterator pins its tables before this waits for the first time, so a later
    /// split takes nothing from the page.
    async fn read(&self, from: Position, limits: PageLimits) -> Result<RawCursorPage, ShardError> {
        let options = IterOptions { read: ReadOptions::Bulk, entries_max: Some(limits.entries) };
        let mut iterator = self.snapshot.iter(from.family, &from.key, &self.range.end, options);
        iterator.expect_page(usize::try_from(limits.entries).unwrap_or(0), limits.bytes);
        let has_any = iterator.seek_to_first().await?;
        let capacity = if has_any { limits.bytes } else { 0 };
        let mut page = RawCursorPage::with_capacity(from.family, capacity);
        while iterator.is_valid() {
            let opened = value::open(iterator.value()).ok_or(ShardError::MalformedValue)?;
            if !opened.is_expired(self.stamp) {
                let (key, value) = (&iterator.key()[1..], &iterator.value()[opened.value_offset..]);
                let bytes = page.size_bytes();
                if bytes > 0 && bytes + key.len() + value.len() > limits.bytes {
                    break;
                }
                page.push(key, value, opened.date_of_expiry(self.lead).map(ClusterTime::ms));
                iterator.count_pair(page.size_bytes() - bytes);
            }
            if should_yield() {
                yield_now().await;
            }
            if iterator.try_next().is_none() {
                iterator.next().await?;
            }
        }
        let next = match iterator.is_valid().then(|| iterator.key()).or(iterator.stopped_at()) {
            Some(key) => Some((from.family, key.to_vec())),
            None => ColumnFamily::from_byte(from.family.as_byte() + 1)
                .map(|family| (family, self.range.start.clone())),
        };
        page.is_last = next.is_none();
        self.position.replace(next.map(|(family, key)| Position {
            page: from.page + 1,
            family,
            key,
        }));
        Ok(page)
    }
}
