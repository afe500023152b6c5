//! All replicas of a region apply the same entries, in the same versions of its range.
//!
//! The first replica that applies an entry extends the region's running hash. Each later one must
//! come from the hash before that entry to the same hash after it.

use pinion_shard::testing::Applied;
use pinion_types::RegionId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

thread_local! {
    /// By cluster and region. Each simulation has its own thread.
    static HISTORIES: RefCell<BTreeMap<(u64, RegionId), History>> = RefCell::default();
    static COMPARED: Cell<u64> = const { Cell::new(0) };
    static MAY_FORK: Cell<bool> = const { Cell::new(false) };
}

/// The running hashes of a region's entries.
#[derive(Default)]
struct History {
    first: u64,
    hashes: Vec<u32>,
}

impl History {
    /// Returns whether there was a hash to compare with.
    fn take(&mut self, index: u64, parts: &[&[u8]]) -> Result<bool, String> {
        if self.hashes.is_empty() {
            self.first = index;
        }
        let position =
            index.checked_sub(self.first).and_then(|position| usize::try_from(position).ok());
        let Some(position) = position.filter(|position| *position <= self.hashes.len()) else {
            return Err(format!("no replica has applied the entry before {index}"));
        };
        let before = position.checked_sub(1).map_or(0, |before| self.hashes[before]);
        let mut hasher = crc32fast::Hasher::new_with_initial(before);
        for part in parts {
            hasher.update(part);
        }
        let hash = hasher.finalize();
        match self.hashes.get(position) {
            None => self.hashes.push(hash),
            Some(there) if *there == hash => return Ok(true),
            Some(_) => return Err(format!("its replicas differ at entry {index}")),
        }
        Ok(false)
    }
}

/// Compares an entry with those that other replicas have applied at its index.
pub(crate) fn compare(applied: &Applied<'_>) {
    if MAY_FORK.get() {
        return;
    }
    let _paused = pinion_runtime::sim::meter::pause();
    let Applied { cluster, region, version, entry, .. } = *applied;
    let parts: [&[u8]; 3] = [&entry.term.0.to_le_bytes(), &version.to_le_bytes(), &entry.data];
    let taken = HISTORIES.with_borrow_mut(|histories| {
        histories.entry((cluster, region)).or_default().take(entry.index.0, &parts)
    });
    let was_compared = taken.unwrap_or_else(|fault| panic!("region {region}: {fault}"));
    COMPARED.set(COMPARED.get() + u64::from(was_compared));
}

/// The entries that this simulation has compared.
pub(crate) fn compared() -> u64 {
    COMPARED.get()
}

/// Compares no more entries in this simulation, because it takes committed ones from a majority.
pub(crate) fn allow_forks() {
    MAY_FORK.set(true);
}

#[test]
fn a_replica_that_differs_or_skips_is_found() {
    let mut history = History::default();
    assert_eq!(history.take(6, &[b"a"]), Ok(false));
    assert_eq!(history.take(7, &[b"b"]), Ok(false));
    assert_eq!(history.take(7, &[b"b"]), Ok(true));
    assert_eq!(history.take(6, &[b"b"]), Err("its replicas differ at entry 6".to_owned()));
    assert!(history.take(9, &[b"d"]).is_err());
}
