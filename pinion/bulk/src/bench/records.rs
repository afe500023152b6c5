//! Tells the records that a run creates from those that the cluster had before.

use super::housekeeper::Housekeeper;
use super::plan::Plan;
use pinion_client::Error;
use pinion_types::map::HashMap;
use std::sync::Arc;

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
    pub(super) async fn find(housekeeper: &Housekeeper, plan: &Plan) -> Result<Self, Error> {
        let mut existing = RecordSet::default();
        let (start, end) = plan.keys.range();
        let mut next = Some(start);
        while let Some(start) = next {
            let page = housekeeper.page(start, end.clone()).await?;
            let records = page.keys.iter().filter_map(|key| plan.keys.record_of(key));
            records.for_each(|record| existing.insert(record));
            next = page.next;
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
