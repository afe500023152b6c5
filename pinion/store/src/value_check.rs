//! Compares the value records in a stopped store's tables with the records that refer to them.
//!
//! Each value record belongs to a lock, a newest version or an end record. A flush takes all
//! families at one entry, so the tables agree with each other without the log. All four kinds of
//! record are in the order of their keys, and are read side by side.

use pinion_engine::cache::BlockCache;
use pinion_engine::tree::{IterOptions, Tree, TreeIterator};
use pinion_engine::{Error, ExaminedRegion};
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::record::{Lock, Version};
use pinion_txn::value::ValueRef;
use pinion_types::ColumnFamily;

const CACHE_BYTES: usize = 1 << 20;

/// The value records of one region.
#[derive(Default)]
pub struct Counts {
    /// All value records.
    pub records: u64,
    /// Value records that nothing refers to. They only take space.
    pub unowned: u64,
    /// References without a value record.
    pub missing: u64,
    /// The key of the first such reference.
    pub first_missing: Option<Key>,
}

impl Counts {
    /// Reads all records of the region's tables.
    #[compiled_once(?Send)]
    pub async fn of(region: &ExaminedRegion) -> Result<Self, Error> {
        let (directory, state) = (region.directory.clone(), region.state.clone());
        let tree = Tree::open_read_only(BlockCache::new(CACHE_BYTES), directory, state).await?;
        let mut walks = [
            Names::new(&tree, ColumnFamily::Default, own_name).await?,
            Names::new(&tree, ColumnFamily::Lock, own_name).await?,
            Names::new(&tree, ColumnFamily::Lock, name_in_lock).await?,
            Names::new(&tree, ColumnFamily::Write, name_in_version).await?,
        ];
        let mut counts = Self::default();
        while let Some(name) = walks.iter().filter_map(|walk| walk.next.as_ref()).min().cloned() {
            let has = |walk: &Names| walk.next.as_ref() == Some(&name);
            let [values, owners @ ..] = &walks;
            counts.records += u64::from(has(values));
            counts.unowned += u64::from(!owners.iter().any(has));
            if !has(values) {
                let key = || Some(Key::parse(ValueRef::split(&name)?.0)?.0);
                counts.missing += 1;
                counts.first_missing = counts.first_missing.or_else(key);
            }
            for walk in walks.iter_mut().filter(|walk| has(walk)) {
                walk.advance().await?;
            }
        }
        Ok(counts)
    }
}

/// The stored key of the value record that a stored key and its record name.
type NameOf = fn(&[u8], &[u8]) -> Option<Vec<u8>>;

/// A walk over the value records that one kind of record names.
struct Names {
    records: TreeIterator,
    name_of: NameOf,
    next: Option<Vec<u8>>,
}

impl Names {
    async fn new(tree: &Tree, family: ColumnFamily, name_of: NameOf) -> Result<Self, Error> {
        let records = tree.iter(family, &[], &[], IterOptions::default());
        let mut names = Self { records, name_of, next: None };
        names.records.seek_to_first().await?;
        names.advance().await?;
        Ok(names)
    }

    async fn advance(&mut self) -> Result<(), Error> {
        self.next = None;
        while self.next.is_none() && self.records.is_valid() {
            self.next = (self.name_of)(self.records.key(), self.records.value());
            self.records.next().await?;
        }
        Ok(())
    }
}

fn own_name(stored: &[u8], _: &[u8]) -> Option<Vec<u8>> {
    ValueRef::split(stored).map(|_| stored.to_vec())
}

fn name_in_lock(stored: &[u8], record: &[u8]) -> Option<Vec<u8>> {
    name(stored, Lock::decode(record).ok()?.reference()?)
}

fn name_in_version(stored: &[u8], record: &[u8]) -> Option<Vec<u8>> {
    name(stored, Version::newest(record).ok()?.unread()?)
}

fn name(stored: &[u8], reference: ValueRef) -> Option<Vec<u8>> {
    Some(reference.stored_key(&Key::parse(stored)?.0).to_vec())
}
