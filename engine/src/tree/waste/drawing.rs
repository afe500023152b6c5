//! Draws entries from a tree, and looks up what has become of them.

use super::sample::{Fate, NEVER, WasteSample};
use super::space_of;
use crate::Error;
use crate::table::{FRAMED_LEN_MIN, Found, Sampler, hash_key};
use crate::tree::lookup::visible;
use crate::tree::{TableHandle, Tree, View};
use pinion_runtime::{compiled_once, should_yield, yield_now};
use pinion_types::ColumnFamily;
use std::rc::Rc;

/// The lookups of one examination.
pub(super) struct Drawing<'a> {
    tree: &'a Tree,
    view: Rc<View>,
    /// The tree's sequence when the examination began.
    at: u64,
    /// Whether deleted keys and garbage count.
    finds_gone: bool,
    should_stop: &'a dyn Fn() -> bool,
    has_stopped: bool,
    sampler: Sampler,
}

/// The last write of a key in the memtables, or in the tables.
enum LastWrite {
    Put(Found),
    Deleted,
}

impl LastWrite {
    /// From a key's newest entry in one source, and the newest range tombstone over it there.
    fn of(found: Option<Found>, deleted: u64) -> Option<Self> {
        let Some(found) = found else { return (deleted > 0).then_some(Self::Deleted) };
        let is_put = visible(found.clone(), deleted).is_some();
        Some(if is_put { Self::Put(found) } else { Self::Deleted })
    }

    fn replaces(&self, sequence: u64) -> bool {
        matches!(self, Self::Put(found) if found.sequence > sequence)
    }
}

impl<'a> Drawing<'a> {
    pub(super) fn new(tree: &'a Tree, finds_gone: bool, should_stop: &'a dyn Fn() -> bool) -> Self {
        let (view, at) = (tree.view(), tree.last_sequence());
        Self {
            tree,
            view,
            at,
            finds_gone,
            should_stop,
            has_stopped: false,
            sampler: Sampler::default(),
        }
    }

    pub(super) fn view(&self) -> Rc<View> {
        self.view.clone()
    }

    /// Whether a sample is incomplete.
    pub(super) fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Draws from a family's tables, or else from the memtables, until the sample has so many
    /// entries.
    #[compiled_once(?Send)]
    pub(super) async fn fill(
        &mut self,
        sample: &mut WasteSample,
        family: Option<ColumnFamily>,
        entries: usize,
    ) -> Result<(), Error> {
        let view = self.view();
        for position in sample.offsets_up_to(entries) {
            if should_yield() {
                yield_now().await;
            }
            self.has_stopped |= (self.should_stop)();
            if self.has_stopped {
                break;
            }
            let (entry, file) = if let Some(family) = family {
                let tables = view.version.family(family).tables().map(|it| (it, space_of(it)));
                let (handle, offset) = locate(tables, position);
                (self.draw(handle, offset).await?, handle.file())
            } else {
                let memtables = view.memtables().map(|it| (it, it.entry_bytes()));
                let (memtable, offset) = locate(memtables, position);
                (memtable.key_at(offset), 0)
            };
            // Bytes without an entry are gone already.
            let fate = match entry {
                Some((key, sequence)) => self.fate(&key, sequence, family.is_some()).await?,
                None => Fate::default(),
            };
            let gone_from = if self.finds_gone { fate.gone_from } else { NEVER };
            sample.fates.push(Fate { gone_from, file, ..fate });
        }
        Ok(())
    }

    async fn draw(
        &mut self,
        handle: &TableHandle,
        offset: u64,
    ) -> Result<Option<(Vec<u8>, u64)>, Error> {
        let TableHandle { table, first, end, .. } = handle;
        // The index and the filter are shared out among the entries.
        let data_bytes = u128::from(table.approximate_size(first, Some(end)));
        let offset = u128::from(offset) * data_bytes / u128::from(space_of(handle));
        self.sampler.draw(table, (first, end), u64::try_from(offset).unwrap_or(0)).await
    }

    /// The fate of the entry with this tree key and sequence.
    pub(super) async fn fate(
        &mut self,
        key: &[u8],
        sequence: u64,
        is_in_table: bool,
    ) -> Result<Fate, Error> {
        let lasting = Fate { gone_from: NEVER, ..Fate::default() };
        let [family, stored @ ..] = key else { return Ok(lasting) };
        let Some(family) = ColumnFamily::from_byte(*family) else { return Ok(lasting) };
        let in_tables = if is_in_table { self.newest_in_tables(family, key).await? } else { None };
        let is_replaced_in_tables = in_tables.as_ref().is_some_and(|it| it.replaces(sequence));
        // Only an entry that was written during the examination is not found.
        let Some(newest) = self.newest_in_memtables(family, key).or(in_tables) else {
            return Ok(lasting);
        };
        let filter = self.tree.0.env.filter.as_ref().filter(|_| self.finds_gone);
        let gone_from = match &newest {
            LastWrite::Put(found) => {
                filter.and_then(|it| it.garbage_from(family, stored, &found.value)).unwrap_or(NEVER)
            }
            LastWrite::Deleted => 0,
        };
        Ok(Fate {
            gone_from,
            is_replaced: is_replaced_in_tables || newest.replaces(sequence),
            is_replaced_in_tables,
            is_value_record: filter.is_some_and(|filter| filter.is_value_record(family, stored)),
            file: 0,
        })
    }

    /// Whether the filter needs more of a large value than its head.
    fn needs_whole_values(&self) -> bool {
        self.finds_gone && self.tree.0.env.filter.as_ref().is_some_and(|it| !it.judges_by_head())
    }

    fn newest_in_memtables(&self, family: ColumnFamily, key: &[u8]) -> Option<LastWrite> {
        let len_max = if self.needs_whole_values() { usize::MAX } else { FRAMED_LEN_MIN };
        self.view.memtables().find_map(|memtable| {
            let (found, deleted) = memtable.get_head(family, key, self.at, len_max);
            LastWrite::of(found, deleted)
        })
    }

    async fn newest_in_tables(
        &mut self,
        family: ColumnFamily,
        key: &[u8],
    ) -> Result<Option<LastWrite>, Error> {
        let (hash, needs_whole) = (hash_key(key), self.needs_whole_values());
        for handle in self.view.version.family(family).candidates(key) {
            let TableHandle { table, tombstones, .. } = &**handle;
            let found = match table.may_contain(hash) {
                true => self.sampler.newest(table, key).await?,
                false => None,
            };
            let found = match found {
                Some((_, false)) if needs_whole => table.get(key, hash, self.at).await?,
                found => found.map(|(found, _)| found),
            };
            if let Some(newest) = LastWrite::of(found, tombstones.newest_over(key, self.at)) {
                return Ok(Some(newest));
            }
        }
        Ok(None)
    }
}

/// The part that has the byte `position` of parts with these lengths, and the offset in it.
pub(super) fn locate<T>(parts: impl Iterator<Item = (T, u64)>, mut position: u64) -> (T, u64) {
    for (part, bytes) in parts {
        if position < bytes {
            return (part, position);
        }
        position -= bytes;
    }
    unreachable!("a position is below the sum of the lengths")
}
