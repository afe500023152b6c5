//! Entries that stand for equal shares of some bytes, and what follows from their fates.

/// The watermark of a key that stays.
pub(super) const NEVER: u64 = u64::MAX;
/// A sample grows to these sizes. The first is enough if its entries all have the same fate. The
/// standard error of the second is at most 6 % of the bytes, and that of the third 3 %.
pub(super) const FIRST_ENTRIES: usize = 16;
pub(super) const USUAL_ENTRIES: usize = 64;
pub(super) const ENTRIES_MAX: usize = 256;

/// What a newer write or a watermark does to a drawn entry.
#[derive(Clone, Copy, Default)]
pub(super) struct Fate {
    /// The watermark from which on its key has no value.
    pub(super) gone_from: u64,
    /// Whether a newer value hides it, and whether one in a table does.
    pub(super) is_replaced: bool,
    pub(super) is_replaced_in_tables: bool,
    pub(super) is_value_record: bool,
    /// Its table; 0 in a memtable.
    pub(super) file: u64,
}

impl Fate {
    fn is_waste(&self, watermark: u64) -> bool {
        self.is_replaced || self.gone_from <= watermark
    }
}

/// A sample of the memtables, or of one family's tables.
#[derive(Default)]
pub(crate) struct WasteSample {
    pub(crate) bytes: u64,
    pub(super) fates: Vec<Fate>,
}

impl WasteSample {
    /// The bytes of the keys that are gone at a watermark.
    pub(crate) fn gone_bytes(&self, watermark: u64) -> u64 {
        self.bytes_of(|fate| fate.gone_from <= watermark)
    }

    /// The bytes of the value records that are deleted.
    pub(crate) fn deleted_value_bytes(&self) -> u64 {
        self.bytes_of(|fate| fate.is_value_record && fate.gone_from == 0)
    }

    /// The bytes that are neither replaced nor gone at a watermark.
    pub(crate) fn live_bytes(&self, watermark: u64) -> u64 {
        self.bytes - self.bytes_of(|fate| fate.is_waste(watermark))
    }

    /// The files of the entries that are replaced, or gone at a watermark.
    pub(crate) fn wasteful_files(&self, watermark: u64) -> impl Iterator<Item = u64> {
        self.fates.iter().filter(move |fate| fate.is_waste(watermark)).map(|fate| fate.file)
    }

    pub(super) fn bytes_of(&self, counts: impl Fn(&Fate) -> bool) -> u64 {
        let count = self.fates.iter().filter(|fate| counts(fate)).count();
        self.bytes * count as u64 / self.fates.len().max(1) as u64
    }

    pub(super) fn is_all_waste(&self) -> bool {
        self.fates.iter().all(|fate| fate.gone_from == 0)
            || self.fates.iter().all(|fate| fate.is_replaced_in_tables)
    }

    pub(super) fn is_all_lasting(&self) -> bool {
        self.fates.iter().all(|fate| fate.gone_from == NEVER && !fate.is_replaced)
    }

    /// The bytes whose entries make the sample so large: a random one of each equal part, in order.
    pub(super) fn offsets_up_to(&self, entries: usize) -> impl Iterator<Item = u64> + use<> {
        let (bytes, missing) = (self.bytes, entries.saturating_sub(self.fates.len()) as u64);
        let parts = 0..if bytes == 0 { 0 } else { missing };
        parts.map(move |part| (part * bytes + pinion_runtime::random_u64() % bytes) / missing)
    }
}
