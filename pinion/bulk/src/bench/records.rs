//! Tells the records that a run creates from those that the cluster had before.

use super::Interface;
use super::keys::Keys;
use super::plan::Plan;
use pinion_client::{At, Cluster, Error, Scan, TxnScan};
use pinion_types::ColumnFamily;
use pinion_types::map::HashMap;
use std::sync::Arc;

/// Keys in one page of a raw scan.
const RAW_PAGE_KEYS: usize = 16_384;
/// Pairs in one page of a transactional scan, which also returns the values.
const TXN_PAGE_PAIRS: usize = 1024;

/// The records of a run. The default knows of no existing record and notes no write.
#[derive(Default)]
pub(super) struct Records {
    existing: Arc<RecordSet>,
    /// Records that the run has tried to write; `None` if it will not remove any.
    written: Option<RecordSet>,
    /// Added to the numbers of inserted records, so that they are not those of another run.
    pub(super) insert_offset: u64,
}

impl Records {
    /// Lists the records that the cluster has. The scan covers all of them, not only the first
    /// `--records`, because inserts go beyond that number.
    pub(super) async fn find(cluster: &Cluster, plan: &Plan) -> Result<Self, Error> {
        let mut existing = RecordSet::default();
        let mut next = Some(plan.keys.range().0);
        while let Some(start) = next {
            next = match plan.interface {
                Interface::Raw => scan_raw(cluster, &plan.keys, start, &mut existing).await?,
                Interface::Txn => scan_txn(cluster, &plan.keys, start, &mut existing).await?,
            };
        }
        Ok(Self {
            existing: Arc::new(existing),
            written: (!plan.options.keep).then(RecordSet::default),
            insert_offset: 0,
        })
    }

    /// The records of a run that has created just these.
    pub(super) fn of_created(created: impl Iterator<Item = u64>) -> Self {
        let mut records = Self { written: Some(RecordSet::default()), ..Self::default() };
        created.for_each(|record| records.note_write(record));
        records
    }

    /// The same existing records, for a thread that notes its own writes.
    pub(super) fn for_thread(&self) -> Self {
        let written = self.written.is_some().then(RecordSet::default);
        Self { existing: self.existing.clone(), written, ..*self }
    }

    /// Takes the writes that were noted so far.
    pub(super) fn take_writes(&mut self) -> Self {
        std::mem::replace(self, self.for_thread())
    }

    /// Adds the writes that a thread has noted.
    pub(super) fn merge(&mut self, thread: Self) {
        let (Some(all), Some(part)) = (&mut self.written, thread.written) else { return };
        for (word, bits) in part.0 {
            *all.0.entry(word).or_default() |= bits;
        }
    }

    /// Whether the record existed before the run.
    pub(super) fn existed(&self, record: u64) -> bool {
        self.existing.contains(record)
    }

    /// The records below `limit` that existed before the run, in no order.
    pub(super) fn existing_below(&self, limit: u64) -> impl Iterator<Item = u64> {
        self.existing.iter().filter(move |record| *record < limit)
    }

    /// The first record from `record` on that did not exist before the run.
    pub(super) fn next_absent(&self, mut record: u64) -> u64 {
        while self.existing.contains(record) {
            record += 1;
        }
        record
    }

    /// Notes a write before it is sent, since a write that fails may have been done.
    pub(super) fn note_write(&mut self, record: u64) {
        if let Some(written) = &mut self.written {
            written.insert(record);
        }
    }

    /// The records that the run has to remove.
    pub(super) fn created(&self) -> impl Iterator<Item = u64> {
        let written = self.written.iter().flat_map(RecordSet::iter);
        written.filter(|record| !self.existing.contains(*record))
    }
}

/// The bytes of a record's value, if the record exists.
pub(super) async fn value_size(
    cluster: &Cluster,
    plan: &Plan,
    record: u64,
) -> Result<Option<u64>, Error> {
    let value = match plan.interface {
        Interface::Raw => cluster.get(ColumnFamily::Default, &plan.keys.key(record)).await?,
        Interface::Txn => cluster.snapshot(At::Now).await?.get(&plan.keys.key(record)).await?,
    };
    Ok(value.map(|value| value.len() as u64))
}

/// Adds one page of records to `found`, and returns the start of the next page.
async fn scan_raw(
    cluster: &Cluster,
    keys: &Keys,
    start: Vec<u8>,
    found: &mut RecordSet,
) -> Result<Option<Vec<u8>>, Error> {
    let end = keys.range().1;
    let scan = Scan { start, end, limit: RAW_PAGE_KEYS, keys_only: true, ..Scan::default() };
    let page = cluster.scan(scan).await?;
    page.pairs
        .iter()
        .filter_map(|(key, _)| keys.record_of(key))
        .for_each(|record| found.insert(record));
    Ok(page.resume)
}

/// As [`scan_raw`]. Each page has a new snapshot, so that a long scan does not become too old.
async fn scan_txn(
    cluster: &Cluster,
    keys: &Keys,
    start: Vec<u8>,
    found: &mut RecordSet,
) -> Result<Option<Vec<u8>>, Error> {
    let scan = TxnScan { start, end: keys.range().1, limit: TXN_PAGE_PAIRS };
    let pairs = cluster.snapshot(At::Now).await?.scan(scan).await?;
    pairs.iter().filter_map(|(key, _)| keys.record_of(key)).for_each(|record| found.insert(record));
    Ok(pairs.get(TXN_PAGE_PAIRS - 1).map(|(last, _)| [last, &[0][..]].concat()))
}

/// A sparse bitmap of record numbers. Consecutive records take about four bits each.
#[derive(Default)]
struct RecordSet(HashMap<u64, u64>);

impl RecordSet {
    fn insert(&mut self, record: u64) {
        *self.0.entry(record / 64).or_default() |= 1 << (record % 64);
    }

    fn contains(&self, record: u64) -> bool {
        self.0.get(&(record / 64)).is_some_and(|bits| (bits >> (record % 64)) & 1 == 1)
    }

    fn iter(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|(word, bits)| {
            (0..64).filter(move |bit| (bits >> bit) & 1 == 1).map(move |bit| word * 64 + bit)
        })
    }
}
