//! Finding a chunk in the base of an incremental backup, with one index in memory at a time.

use crate::Error;
use crate::format::Keyspace;
use crate::format::index::Chunk;
use crate::format::manifest::IndexEntry;
use crate::reader::Reader;
use pinion_types::cold_sort::ColdSort as _;

pub(super) struct Base<'a> {
    reader: Reader<'a>,
    /// In the order of their keyspaces and first keys.
    indexes: Vec<&'a IndexEntry>,
}

/// The index that was used last, by its position in the base. Callers ask for ascending keys.
#[derive(Default)]
pub(super) struct Loaded(Option<(usize, Vec<Chunk>)>);

impl<'a> Base<'a> {
    pub(super) fn new(reader: Reader<'a>) -> Self {
        let mut indexes: Vec<_> = reader.manifest.indexes().collect();
        indexes.cold_sort_by_key(|index| index.keyspace);
        Self { reader, indexes }
    }

    /// The base's chunk with this first key and this hash, if it has one.
    pub(super) async fn find(
        &self,
        loaded: &mut Loaded,
        (keyspace, first_key): (Keyspace, &[u8]),
        hash: &[u8; 32],
    ) -> Result<Option<Chunk>, Error> {
        let is_not_later =
            |it: &&IndexEntry| (it.keyspace, &*it.first_key) <= (keyspace, first_key);
        let Some(position) = self.indexes.partition_point(is_not_later).checked_sub(1) else {
            return Ok(None);
        };
        let chunks = match loaded.0.take() {
            Some((there, chunks)) if there == position => chunks,
            _ => self.reader.index(self.indexes[position]).await?,
        };
        let found = chunks.binary_search_by(|chunk| chunk.first_key.as_slice().cmp(first_key));
        let found = found.ok().map(|at| &chunks[at]).filter(|chunk| chunk.hash == *hash).cloned();
        loaded.0 = Some((position, chunks));
        Ok(found)
    }
}
