//! Writing the files of one part: pairs become chunks, and chunks become data files and indexes.
//!
//! Files have random names. So a part that begins again, or a second process, never meets a file
//! that exists.

use super::base::{Base, Loaded};
use super::packer::Packer;
use crate::format::chunk::Pair;
use crate::format::index::Chunk;
use crate::format::manifest::{IndexEntry, Part, Record as _};
use crate::format::names::{DataFile, IndexName, PART_SUFFIX};
use crate::format::{Keyspace, Kind, length};
use crate::{BackupId, Destination, Error};
use pinion_runtime::random_u64;

/// A data file has this size at most, unless its only chunk is larger. It is written from memory.
pub(super) const DATA_BYTES_MAX: usize = 4 << 20;
/// An index of this size takes no further chunk. With short keys it lists about 80 MiB.
const INDEX_BYTES_MAX: usize = 256 << 10;

pub(super) struct PartWriter<'a> {
    destination: &'a Destination,
    base: Option<&'a Base<'a>>,
    loaded: Loaded,
    part: Part,
    keyspace: Keyspace,
    /// The chunk that is being filled, its first key, and the number of its keys.
    plain: Vec<u8>,
    first_key: Vec<u8>,
    keys: u64,
    packer: Packer,
    /// The data file that is being filled. It has no header until its first chunk.
    file: DataFile,
    data: Vec<u8>,
    /// The index that is being filled, with its body.
    index: Option<(IndexEntry, Vec<u8>)>,
}

impl<'a> PartWriter<'a> {
    pub(super) fn new(
        destination: &'a Destination,
        backup: BackupId,
        base: Option<&'a Base<'a>>,
        part: Part,
    ) -> Self {
        Self {
            destination,
            base,
            loaded: Loaded::default(),
            part,
            keyspace: Keyspace::RawDefault,
            plain: Vec::new(),
            first_key: Vec::new(),
            keys: 0,
            packer: Packer::default(),
            file: DataFile { backup, number: random_u64() },
            data: Vec::new(),
            index: None,
        }
    }

    /// Adds a pair. Keyspaces come in their order, each with ascending keys.
    pub(super) async fn push(&mut self, keyspace: Keyspace, pair: Pair<'_>) -> Result<(), Error> {
        if keyspace != self.keyspace {
            self.end_chunk().await?;
            self.end_index().await?;
            self.keyspace = keyspace;
        } else if pair.begins_chunk(self.plain.len()) {
            self.end_chunk().await?;
        }
        if self.plain.is_empty() {
            self.first_key = pair.key.to_vec();
        }
        pair.append_to(&mut self.plain);
        self.keys += 1;
        Ok(())
    }

    /// Notes that one of its pairs is a record of a lease.
    pub(super) fn count_lease_record(&mut self) {
        self.part.lease_records += 1;
    }

    /// Writes the remaining files, and then the record of the part. `None` if it has no keys.
    pub(super) async fn finish(mut self) -> Result<Option<Part>, Error> {
        self.end_chunk().await?;
        self.end_index().await?;
        self.end_data().await?;
        if self.part.indexes.is_empty() {
            return Ok(None);
        }
        if !self.destination.is_stream() {
            let path = self.file.backup.path(format_args!("{:016x}{PART_SUFFIX}", random_u64()));
            self.destination.put(&path, self.part.encode()).await?;
        }
        Ok(Some(self.part))
    }

    async fn end_chunk(&mut self) -> Result<(), Error> {
        if self.plain.is_empty() {
            return Ok(());
        }
        let hash = blake3::hash(&self.plain).into();
        let shared = match self.base {
            Some(base) => {
                base.find(&mut self.loaded, (self.keyspace, &self.first_key), &hash).await?
            }
            None => None,
        };
        self.part.needs.extend(shared.as_ref().map(|chunk| chunk.file.backup));
        let chunk = match shared {
            Some(chunk) => chunk,
            None => self.store_chunk(hash).await?,
        };
        let (entry, body) = self.index.get_or_insert_with(|| {
            let (file, first_key) = (IndexName(random_u64()), chunk.first_key.clone());
            let keyspace = self.keyspace;
            (IndexEntry { file, hash: vec![], keyspace, first_key, keys: 0, bytes: 0 }, Vec::new())
        });
        chunk.append_to(body);
        entry.keys += std::mem::take(&mut self.keys);
        entry.bytes += self.plain.len() as u64;
        self.plain.clear();
        if body.len() >= INDEX_BYTES_MAX { self.end_index().await } else { Ok(()) }
    }

    async fn store_chunk(&mut self, hash: [u8; 32]) -> Result<Chunk, Error> {
        if self.data.len() + self.plain.len() > DATA_BYTES_MAX {
            self.end_data().await?;
        }
        if self.data.is_empty() {
            self.data.reserve_exact(DATA_BYTES_MAX);
            self.data.extend(Kind::Data.header());
        }
        let (offset, stored) = (self.data.len(), self.packer.pack(&self.plain));
        self.data.extend_from_slice(stored);
        Ok(Chunk {
            file: self.file,
            offset: length(offset),
            stored_len: length(stored.len()),
            plain_len: length(self.plain.len()),
            crc: crc32fast::hash(stored),
            hash,
            first_key: std::mem::take(&mut self.first_key),
        })
    }

    async fn end_data(&mut self) -> Result<(), Error> {
        if !self.data.is_empty() {
            self.part.stored_bytes += self.data.len() as u64;
            self.destination.put(&self.file.path(), std::mem::take(&mut self.data)).await?;
            self.file.number = random_u64();
        }
        Ok(())
    }

    async fn end_index(&mut self) -> Result<(), Error> {
        if let Some((mut entry, body)) = self.index.take() {
            let file = Kind::Index.seal(&body);
            entry.hash = blake3::hash(&file).as_bytes().to_vec();
            self.part.stored_bytes += file.len() as u64;
            self.destination.put(&self.file.backup.path(entry.file), file).await?;
            self.part.indexes.push(entry);
        }
        Ok(())
    }
}
