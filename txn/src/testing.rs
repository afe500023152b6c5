//! A region in a map, for tests: commands and reads finish at once. Not part of the interface.

use crate::command::{Command, Decided, Undecided};
use crate::read::KnownTransactions;
use crate::reader::DamagedRecord;
use crate::scan::{ScanEnd, ScanRange};
use crate::{Clock, Cursor, Key, LockTable, Reader, WriteSink, read, scan};
use bytes::Bytes;
use pinion_types::{ColumnFamily, LockInfo, Timestamp};
use std::collections::BTreeMap;
use std::future::Future;
use std::ops::{Bound, ControlFlow, Range};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The output of a future that never waits.
///
/// # Panics
/// If it waits.
pub fn now<F: Future>(future: F) -> F::Output {
    try_now(future).expect("a future that never waits is waiting")
}

/// The output of a future, unless it waits.
pub fn try_now<F: Future>(future: F) -> Option<F::Output> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// The records of a region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct MapRegion {
    records: BTreeMap<(ColumnFamily, Bytes), Bytes>,
    locks: LockTable,
    has_value_records: bool,
}

/// A write of a command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Write {
    /// The family.
    pub family: ColumnFamily,
    /// The stored key.
    pub key: Bytes,
    /// The new value; `None` for a delete.
    pub value: Option<Bytes>,
}

/// The writes of a command, in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Writes(pub Vec<Write>);

impl WriteSink for Writes {
    fn put(&mut self, family: ColumnFamily, key: &[u8], value: [&[u8]; 2]) {
        let key = Bytes::copy_from_slice(key);
        self.0.push(Write { family, key, value: Some(value.concat().into()) });
    }

    fn delete(&mut self, family: ColumnFamily, key: &[u8]) {
        self.0.push(Write { family, key: Bytes::copy_from_slice(key), value: None });
    }
}

/// Writes in which large values have records of their own.
#[derive(Debug, Default)]
pub struct WritesApart(pub Writes);

impl WriteSink for WritesApart {
    fn put(&mut self, family: ColumnFamily, key: &[u8], value: [&[u8]; 2]) {
        self.0.put(family, key, value);
    }

    fn delete(&mut self, family: ColumnFamily, key: &[u8]) {
        self.0.delete(family, key);
    }

    fn takes_value_records(&self) -> bool {
        true
    }
}

impl MapRegion {
    /// Says whether large values get records of their own from now on.
    pub fn set_value_records(&mut self, has_value_records: bool) {
        self.has_value_records = has_value_records;
    }

    /// Deletes the values that were replaced up to a GC safe point, as a leader does.
    pub fn sweep(&mut self, gc_safe_point: Timestamp) {
        if !self.locks.replaced_values().is_due(gc_safe_point) {
            return;
        }
        let (mut sweep, mut writes) = (self.locks.begin_sweep(gc_safe_point), Writes::default());
        for (_, stored, record) in self.records().filter(|it| it.0 == ColumnFamily::Lock) {
            sweep.visit(stored, record, &mut writes);
        }
        self.apply(&writes);
        self.locks.complete_sweep(&sweep);
    }

    /// Decides a command without applying its writes.
    ///
    /// # Errors
    /// As the command does.
    pub fn decide<C: Command>(
        &self,
        command: &C,
        clock: &mut Clock,
    ) -> Result<(Decided<C::Answer>, Writes), Undecided> {
        let mut writes = WritesApart::default();
        let facts = now(command.read(self)).expect("a map has no damaged records");
        let decided = match self.has_value_records {
            true => command.decide(&facts, clock, &mut writes)?,
            false => command.decide(&facts, clock, &mut writes.0)?,
        };
        Ok((decided, writes.0))
    }

    /// Runs a command.
    ///
    /// # Errors
    /// As the command does.
    pub fn run<C: Command>(
        &mut self,
        command: &C,
        clock: &mut Clock,
    ) -> Result<C::Answer, Undecided> {
        let (decided, writes) = self.decide(command, clock)?;
        self.apply(&writes);
        Ok(decided.answer)
    }

    /// Applies writes.
    ///
    /// # Panics
    /// If one puts a damaged lock.
    pub fn apply(&mut self, writes: &Writes) {
        for Write { family, key, value } in &writes.0 {
            match value {
                Some(value) => {
                    if *family == ColumnFamily::Lock {
                        self.locks.apply_put(true, key, value).expect("commands write locks");
                    }
                    self.records.insert((*family, key.clone()), value.clone());
                }
                None => {
                    if *family == ColumnFamily::Lock {
                        self.locks.apply_delete(key);
                    }
                    self.records.remove(&(*family, key.clone()));
                }
            }
        }
    }

    /// Every record: family, stored key, value.
    pub fn records(&self) -> impl Iterator<Item = (ColumnFamily, &Bytes, &Bytes)> {
        self.records.iter().map(|((family, key), value)| (*family, key, value))
    }

    /// Removes a record.
    pub fn remove(&mut self, family: ColumnFamily, stored: &[u8]) {
        self.apply(&Writes(vec![Write {
            family,
            key: Bytes::copy_from_slice(stored),
            value: None,
        }]));
    }

    /// The region's locks.
    pub fn lock_table(&self) -> &LockTable {
        &self.locks
    }

    /// Removes the records from a stored key on, and returns them as a region of their own.
    #[must_use]
    pub fn split_off(&mut self, at: &[u8]) -> Self {
        let is_right = |(_, key): &(ColumnFamily, Bytes)| key.as_ref() >= at;
        let (right, left) =
            std::mem::take(&mut self.records).into_iter().partition(|(key, _)| is_right(key));
        self.records = left;
        Self { records: right, locks: self.locks.split_off(at), ..*self }
    }

    /// The value of a caller's key at a timestamp.
    ///
    /// # Errors
    /// The lock that is in the way.
    pub fn get(&self, key: &[u8], at: Timestamp) -> Result<Option<Bytes>, LockInfo> {
        let found = now(read::get(self, &Key::new(key), at, &KnownTransactions::default()));
        let found = found.expect("a map has no damaged records")?;
        Ok(found.and_then(|found| found.value().map(Bytes::copy_from_slice)))
    }

    /// Up to `limit` pairs of callers' keys and values at a timestamp, and why no more.
    pub fn scan_at(
        &self,
        range: ScanRange<'_>,
        at: Timestamp,
        limit: usize,
    ) -> (Vec<(Vec<u8>, Bytes)>, ScanEnd) {
        let mut pairs = Vec::new();
        if limit == 0 {
            return (pairs, ScanEnd::Full);
        }
        let known = KnownTransactions::default();
        let end = now(scan::scan(self, range, at, &known, |key, value, _| {
            pairs.push((key.caller_key(), Bytes::copy_from_slice(value)));
            if pairs.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        }));
        (pairs, end.expect("a map has no damaged records"))
    }

    fn entries(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> {
        let key = |key: &[u8]| (family, Bytes::copy_from_slice(key));
        let end = range.end.max(range.start);
        let bounds = (Bound::Included(key(range.start)), Bound::Excluded(key(end)));
        self.records.range(bounds).map(|((_, key), value)| (key, value))
    }
}

impl Reader for MapRegion {
    type Error = DamagedRecord;
    type Value = Bytes;
    type Cursor = MapCursor;

    fn locks<T>(&self, look: impl FnOnce(&LockTable) -> T) -> T {
        look(&self.locks)
    }

    fn get(
        &self,
        family: ColumnFamily,
        key: &[u8],
    ) -> impl Future<Output = Result<Option<Bytes>, DamagedRecord>> {
        std::future::ready(Ok(self.records.get(&(family, Bytes::copy_from_slice(key))).cloned()))
    }

    fn first(
        &self,
        family: ColumnFamily,
        range: Range<&[u8]>,
    ) -> impl Future<Output = Result<Option<(Vec<u8>, Bytes)>, DamagedRecord>> {
        let first = self.entries(family, range).next();
        std::future::ready(Ok(first.map(|(key, value)| (key.to_vec(), value.clone()))))
    }

    fn scan(&self, family: ColumnFamily, range: Range<&[u8]>, is_reverse: bool) -> MapCursor {
        let entries = self.entries(family, range);
        let mut entries: Vec<_> =
            entries.map(|(key, value)| (key.clone(), value.clone())).collect();
        // The cursor takes them from the back.
        if !is_reverse {
            entries.reverse();
        }
        MapCursor { entries, present: <(Bytes, Bytes)>::default() }
    }
}

/// A walk over a copy of a map's entries.
pub struct MapCursor {
    entries: Vec<(Bytes, Bytes)>,
    present: (Bytes, Bytes),
}

impl Cursor for MapCursor {
    type Error = DamagedRecord;

    fn advance(&mut self) -> impl Future<Output = Result<bool, DamagedRecord>> {
        let next = self.entries.pop();
        let has_entry = next.is_some();
        self.present = next.unwrap_or_default();
        std::future::ready(Ok(has_entry))
    }

    fn key(&self) -> &[u8] {
        &self.present.0
    }

    fn value(&self) -> &[u8] {
        &self.present.1
    }
}
