//! Reading the indexes and the chunks of a backup.

use crate::format::chunk::{self, Pair};
use crate::format::index::{self, Chunk};
use crate::format::manifest::{IndexEntry, Manifest};
use crate::format::names::DataFile;
use crate::{BackupId, Destination, Error, FormatError};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_types::cold_sort::ColdSort as _;
use std::collections::BTreeMap;
use std::ops::Range;

/// Plain bytes of the chunks that are in memory together, unless one chunk has more.
const WINDOW_BYTES_MAX: u64 = 2 << 20;
/// Two chunks with at most so many bytes between them are read with one request.
const GAP_BYTES_MAX: u64 = 128 << 10;
/// Requests for one window, or for indexes, that are under way at most.
const REQUESTS_MAX: usize = 8;
/// Headers of encrypted files that are read at the same time.
const HEADERS_MAX: usize = 32;

/// A backup in its destination.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) destination: &'a Destination,
    pub(crate) manifest: &'a Manifest,
}

/// Consecutive chunks with their plain bytes.
pub(crate) struct Window<'a> {
    destination: &'a Destination,
    chunks: Vec<(&'a Chunk, Bytes)>,
}

impl<'a> Reader<'a> {
    /// The chunks of an index.
    pub(crate) async fn index(&self, entry: &IndexEntry) -> Result<Vec<Chunk>, Error> {
        let (id, destination) = (self.manifest.id(), self.destination);
        let path = id.path(entry.file);
        let file = match destination.get(&path, None).await {
            Err(error) if error.is_not_found() => return Err(self.missing(id, &path)),
            file => file?,
        };
        let chunks = index::decode(&file).map_err(|error| destination.damaged(&path, error))?;
        let is_listed = blake3::hash(&file).as_bytes()[..] == entry.hash
            && chunks.first().is_some_and(|first| first.first_key == entry.first_key);
        let other = || FormatError::invalid("it is not the index that the manifest describes");
        is_listed.then_some(chunks).ok_or_else(|| destination.damaged(&path, other()))
    }

    /// Reads all indexes, and checks that each data file exists and is long enough. Returns these
    /// files.
    pub(crate) async fn check_files(&self) -> Result<Vec<DataFile>, Error> {
        let mut ends = BTreeMap::<DataFile, u64>::new();
        let indexes = stream::iter(self.manifest.indexes()).map(|entry| self.index(entry));
        let mut indexes = indexes.cold_buffered(REQUESTS_MAX);
        while let Some(chunks) = indexes.try_next().await? {
            for chunk in chunks {
                let end = ends.entry(chunk.file).or_default();
                *end = chunk.span().end.max(*end);
            }
        }
        let files: Vec<_> = ends.keys().copied().collect();
        for of_backup in files.chunk_by(|a, b| a.backup == b.backup) {
            let sizes = self.destination.list(of_backup[0].backup).await?;
            let check = async |file: &DataFile| {
                let (path, size) = (file.path(), sizes.get(&file.name()));
                let size = *size.ok_or_else(|| self.missing(file.backup, &path))?;
                match self.destination.plain_bytes(&path, size).await? < ends[file] {
                    true => Err(self.destination.damaged(&path, FormatError::CutShort)),
                    false => Ok(()),
                }
            };
            stream::iter(of_backup)
                .map(check)
                .cold_buffered(HEADERS_MAX)
                .try_collect::<()>()
                .await?;
        }
        Ok(files)
    }

    /// Reads chunks, and checks their crcs.
    pub(crate) async fn window(&self, chunks: &'a [Chunk]) -> Result<Window<'a>, Error> {
        let destination = self.destination;
        let read = async |(file, span): (DataFile, Range<u64>)| {
            let bytes = destination.get(&file.path(), Some(span.clone())).await?;
            Ok::<_, Error>((file, span, bytes))
        };
        let reads = stream::iter(requests(chunks)).map(read);
        let pieces: Vec<_> = reads.cold_buffered(REQUESTS_MAX).try_collect().await?;
        let unpack = |chunk: &'a Chunk| {
            let (key, wanted) = ((chunk.file, chunk.span().start), chunk.span());
            let after = pieces.partition_point(|(file, span, _)| (*file, span.start) <= key);
            let (_, span, bytes) = &pieces[after - 1];
            let start = usize::try_from(wanted.start - span.start).expect("it is in memory");
            let plain = chunk::unpack(bytes.slice(start..start + chunk.stored_len as usize), chunk);
            Ok((chunk, plain.map_err(|error| destination.damaged(&chunk.file.path(), error))?))
        };
        let chunks = chunks.iter().map(unpack).collect::<Result<_, Error>>()?;
        Ok(Window { destination, chunks })
    }

    fn missing(&self, folder: BackupId, path: &str) -> Error {
        let (file, backup) = (self.destination.locate(path), self.manifest.id());
        match folder == backup {
            true => Error::Missing { file, backup },
            false => Error::MissingBase { file, backup, base: folder },
        }
    }
}

impl Window<'_> {
    /// The pairs of all chunks.
    pub(crate) fn pairs(&self) -> Result<Vec<Pair<'_>>, Error> {
        let mut pairs = Vec::new();
        for (chunk, plain) in &self.chunks {
            chunk::decode(plain, &chunk.first_key, &mut pairs)
                .map_err(|error| self.destination.damaged(&chunk.file.path(), error))?;
        }
        Ok(pairs)
    }

    /// Compares each chunk with the hash in its index.
    pub(crate) fn check_hashes(&self) -> Result<(), Error> {
        match self.chunks.iter().find(|(chunk, plain)| blake3::hash(plain) != chunk.hash) {
            Some((chunk, _)) => {
                Err(self.destination.damaged(&chunk.file.path(), FormatError::Chunk(chunk.offset)))
            }
            None => Ok(()),
        }
    }
}

/// Divides chunks into those that are read together.
pub(crate) fn windows(mut chunks: &[Chunk]) -> impl Iterator<Item = &[Chunk]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |chunk: &&Chunk| {
            bytes += u64::from(chunk.plain_len);
            bytes <= WINDOW_BYTES_MAX
        };
        let count = chunks.iter().take_while(fits).count();
        chunks.split_off(..count.max(1))
    })
}

pub(crate) fn plain_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.plain_len)).sum()
}

/// The ranges of files that have these chunks, in order.
fn requests(chunks: &[Chunk]) -> Vec<(DataFile, Range<u64>)> {
    let mut spans: Vec<_> = chunks.iter().map(|chunk| (chunk.file, chunk.span())).collect();
    spans.cold_sort_by_key(|(file, span)| (*file, span.start));
    spans.dedup_by(|(file, span), (last_file, last)| {
        let joins = file == last_file && span.start <= last.end + GAP_BYTES_MAX;
        if joins {
            last.end = last.end.max(span.end);
        }
        joins
    });
    spans
}
