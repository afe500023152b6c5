//! The tables that a flush or a compaction writes.
//!
//! A table ends where it is long enough, and always between two keys: all versions of a key are in
//! one table. Range tombstones are cut where tables end, so that the tables of a level do not
//! overlap. Tables that were begun and are not wanted are removed.

use crate::Error;
use crate::formats::Format;
use crate::manifest::TableRef;
use crate::table::{
    Encoding, EntryKind, EntryRef, FramedValue, Predecessors, RangeTombstone, Refill, Table,
    TableId, TableOptions, TableWriter, Warming, ZstdUse,
};
use crate::tombstones::{PendingTombstones, TombstoneSpan};
use crate::tree::{TableHandle, Tables, Tree};
use pinion_runtime::compiled_once;
use pinion_types::ColumnFamily;
use std::rc::Rc;

/// A table ends when it overlaps with so many times its own limit of the level below: moving it
/// down would cost as much.
const OVERLAP_MAX: u64 = 10;

/// Writes the tables of one family to one level.
pub(super) struct LevelWriter {
    tree: Tree,
    family: ColumnFamily,
    level: u8,
    options: TableOptions,
    zstd: ZstdUse,
    /// Bytes at which a table ends.
    limit: u64,
    /// The level below the output's.
    below: Tables,
    below_next: usize,
    overlap: u64,
    tombstones: PendingTombstones,
    writer: Option<TableWriter>,
    /// Files that were begun.
    files: Vec<u64>,
    done: Vec<TableRef>,
    /// The tables that it replaces, if its blocks should enter the cache.
    predecessors: Option<Predecessors>,
    /// In that case, one for each file.
    warmings: Vec<Rc<Warming>>,
    pub(super) refills: Vec<Refill>,
}

impl LevelWriter {
    pub(super) fn new(
        tree: Tree,
        family: ColumnFamily,
        level: usize,
        limit: u64,
        below: Tables,
        tombstones: Vec<RangeTombstone>,
        is_last_level: bool,
    ) -> Self {
        let options = tree.0.env.options.table_options(is_last_level);
        Self {
            tombstones: PendingTombstones::new(tombstones, &tree.0.env.options),
            tree,
            family,
            level: u8::try_from(level).expect("levels are few"),
            options,
            zstd: ZstdUse::Never,
            limit,
            below,
            below_next: 0,
            overlap: 0,
            writer: None,
            files: Vec::new(),
            done: Vec::new(),
            predecessors: None,
            warmings: Vec::new(),
            refills: Vec::new(),
        }
    }

    /// Says which blocks should have zstd.
    pub(super) fn with_zstd(mut self, zstd: ZstdUse) -> Self {
        self.zstd = zstd;
        self
    }

    /// With `Some`, the blocks enter the cache in place of those of these tables.
    pub(super) fn with_warming(mut self, predecessors: Option<Predecessors>) -> Self {
        self.predecessors = predecessors;
        self
    }

    /// Adds an entry when that needs no waiting; `None` asks for [`prepare`](Self::prepare) before,
    /// `Some(true)` for [`drain`](Self::drain) afterwards. `begins_key`: no version of its key was
    /// added.
    #[inline]
    pub(super) fn push(&mut self, entry: EntryRef<'_>, begins_key: bool) -> Option<bool> {
        if begins_key
            && (self.should_end(entry.key) || self.tombstones.border_up_to(entry.key).is_some())
        {
            return None;
        }
        let writer = self.writer.as_mut()?;
        let is_behind = writer.push(entry);
        self.note_garbage(&entry);
        Some(is_behind)
    }

    /// Whether the compaction filter must see all bytes of a framed value.
    pub(super) fn needs_whole_values(&self) -> bool {
        self.tree.0.env.filter.as_ref().is_some_and(|filter| !filter.judges_by_head())
    }

    /// Whether the large value at hand may be framed.
    pub(super) fn may_frame(&self) -> bool {
        self.tree.0.env.formats.is_allowed(Format::ValueFrames)
    }

    /// Adds a put as a framed value, after [`prepare`](Self::prepare).
    pub(super) async fn add_framed(
        &mut self,
        entry: EntryRef<'_>,
        source: Option<&FramedValue>,
    ) -> Result<(), Error> {
        self.writer.as_mut().expect("a table was begun").add_framed(entry, source).await?;
        self.note_garbage(&entry);
        Ok(())
    }

    #[inline]
    fn note_garbage(&mut self, entry: &EntryRef<'_>) {
        if entry.kind == EntryKind::Put
            && let Some(filter) = &self.tree.0.env.filter
            && let Some(from) = filter.garbage_from(self.family, &entry.key[1..], entry.value)
            && let Some(writer) = &mut self.writer
        {
            writer.note_garbage(from);
        }
    }

    /// Ends the current table when it is long enough, and begins the next one.
    pub(super) async fn prepare(&mut self, key: &[u8], begins_key: bool) -> Result<(), Error> {
        self.end_full_tables(key).await?;
        if begins_key && self.should_end(key) {
            self.end_table(Some(key)).await?;
        }
        if self.writer.is_none() {
            self.begin_table().await?;
        }
        Ok(())
    }

    pub(super) async fn drain(&mut self) -> Result<(), Error> {
        match &mut self.writer {
            Some(writer) => writer.drain().await,
            None => Ok(()),
        }
    }

    /// Ends the last table, makes all of them durable with their names, and opens them.
    pub(super) async fn finish(&mut self) -> Result<Vec<Rc<TableHandle>>, Error> {
        self.end_full_tables(TombstoneSpan::ALL.end).await?;
        self.end_table(None).await?;
        let inner = &self.tree.0;
        let mut tables = Vec::new();
        for (index, reference) in self.done.iter().enumerate() {
            let (path, id) = (inner.files.path(reference.file), TableId(reference.file));
            let (table, refill) = match self.warmings.get(index) {
                Some(warming) => warming.open(&path, id).await?,
                None => (Table::open(&path, id, &inner.env.cache).await?, None),
            };
            self.refills.extend(refill);
            tables.push(TableHandle::new(reference.clone(), table, &inner.files));
        }
        if !tables.is_empty() {
            inner.files.sync().await?;
        }
        Ok(tables)
    }

    /// Gives up: what was written is removed with the next purge.
    pub(super) fn discard(&mut self) {
        self.writer = None;
        for file in self.files.drain(..) {
            self.tree.0.files.add_obsolete(file);
        }
    }

    /// The tables are the tree's now.
    pub(super) fn keep(&mut self) {
        self.files.clear();
    }

    /// Whether the current table ends before `key`.
    #[inline]
    fn should_end(&mut self, key: &[u8]) -> bool {
        if self.below_next < self.below.len() {
            self.count_overlap(key);
        }
        self.writer.as_ref().is_some_and(|writer| {
            writer.entries() > 0
                && (writer.estimated_len() >= self.limit
                    || self.overlap >= self.limit.saturating_mul(OVERLAP_MAX))
        })
    }

    fn count_overlap(&mut self, key: &[u8]) {
        while let Some(table) =
            self.below.get(self.below_next).filter(|table| table.end.as_slice() <= key)
        {
            self.overlap += table.bytes;
            self.below_next += 1;
        }
    }

    #[compiled_once(?Send)]
    async fn begin_table(&mut self) -> Result<(), Error> {
        let file = self.tree.0.files.allocate();
        self.files.push(file);
        let writer = TableWriter::create(self.tree.0.files.path(file), self.options).await?;
        let env = &self.tree.0.env;
        let warming = self.predecessors.as_ref().map(|it| Warming::new(&env.cache, it));
        self.warmings.extend(warming.clone());
        self.writer = Some(writer.with_warming(warming).with_encoding(&Encoding {
            formats: env.formats.clone(),
            zstd: self.zstd,
            value_compression: env.options.compression_bottom,
            table_bytes: env.options.table_bytes,
        }));
        self.overlap = 0;
        Ok(())
    }

    /// Ends the tables that the range tombstones before `key` fill.
    async fn end_full_tables(&mut self, key: &[u8]) -> Result<(), Error> {
        while let Some(border) = self.tombstones.border_up_to(key).map(<[u8]>::to_vec) {
            self.end_table(Some(&border)).await?;
        }
        Ok(())
    }

    /// Ends the current table before `border`, the first key of the next one.
    #[compiled_once(?Send)]
    async fn end_table(&mut self, border: Option<&[u8]>) -> Result<(), Error> {
        let tombstones = self.tombstones.take_before(border);
        if self.writer.is_none() && !tombstones.is_empty() {
            self.begin_table().await?;
        }
        let Some(mut writer) = self.writer.take() else { return Ok(()) };
        for tombstone in tombstones {
            writer.add_range_tombstone(tombstone);
        }
        let meta = writer.finish().await?;
        let file = *self.files.last().expect("a table that was begun has a file");
        self.done.push(TableRef { file, level: self.level, meta, ..TableRef::default() });
        Ok(())
    }
}

impl Drop for LevelWriter {
    fn drop(&mut self) {
        self.discard();
    }
}
