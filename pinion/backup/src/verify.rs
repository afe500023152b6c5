//! Checking that a backup can be restored, without a cluster.

use crate::dates::Dates;
use crate::followed;
use crate::format::access::AccessFile;
use crate::format::index::Chunk;
use crate::format::manifest::Segment;
use crate::format::names::DataFile;
use crate::format::revocations::RevocationFile;
use crate::format::{HEADER_BYTES, Keyspace, Kind};
use crate::history::History;
use crate::progress::Observer;
use crate::reader::{Reader, plain_bytes, windows};
use crate::{BackupId, Destination, Error, Event, FormatError, Summary, catalog};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_types::Timestamp;
use std::collections::BTreeMap;

/// Indexes or headers that are read at the same time.
const PARALLEL: usize = 4;

/// Reads every chunk of the named backup, or else of the newest one, and checks its hash. That
/// includes the chunks which it shares with earlier backups, and the changes after it.
pub async fn verify(
    destination: &Destination,
    backup: Option<BackupId>,
    observer: &dyn Fn(Event),
) -> Result<Summary, Error> {
    verify_boxed(destination, backup, observer).await
}

#[compiled_once(?Send)]
async fn verify_boxed(
    destination: &Destination,
    backup: Option<BackupId>,
    observer: &dyn Fn(Event),
) -> Result<Summary, Error> {
    crate::unread::check(destination, backup.is_some(), observer).await?;
    let manifest = catalog::choose(destination, backup, observer).await?;
    let (reader, summary) = (Reader { destination, manifest: &manifest }, Summary::of(&manifest));
    let files = reader.check_files().await?;
    observer(Event::Planned(summary.bytes));
    let check_header = async |path: String| {
        let header = destination.get(&path, Some(0..HEADER_BYTES)).await?;
        Kind::Data.after_header(&header).map(drop).map_err(|why| destination.damaged(&path, why))
    };
    let headers = stream::iter(files).map(|file| check_header(file.path()));
    headers.cold_buffer_unordered(PARALLEL).try_collect::<()>().await?;
    let segments = Keyspace::ALL.into_iter().flat_map(|keyspace| manifest.segments(keyspace));
    let check = |segment| check_segment(reader, segment, observer);
    stream::iter(segments).map(check).cold_buffer_unordered(PARALLEL).try_collect::<()>().await?;
    followed::newest_for::<RevocationFile>(reader, Timestamp::ZERO).await?;
    followed::newest_for::<AccessFile>(reader, summary.timestamp).await?;
    Dates::read(destination).await?.check_cluster(destination, summary.cluster)?;
    let history = History::of(destination).await?;
    let chain = history.chain(summary.timestamp);
    history.check(&chain, summary.cluster).await?;
    match history.check_has_no_gap(summary.timestamp).await {
        // A later backup may stand behind the gap.
        Err(gap) if backup.is_some() => observer(Event::Notice(gap.to_string())),
        checked => checked?,
    }
    Ok(summary)
}

async fn check_segment(
    reader: Reader<'_>,
    Segment { index, range }: Segment<'_>,
    observer: Observer<'_>,
) -> Result<(), Error> {
    let chunks = reader.index(index).await?;
    let (mut keys, mut is_in_order, mut last_key) = (0, true, None::<Vec<u8>>);
    for chunks in windows(&chunks) {
        let window = reader.window(chunks).await?;
        window.check_hashes()?;
        let pairs = window.pairs()?;
        let all = last_key.as_deref().into_iter().chain(pairs.iter().map(|pair| pair.key));
        is_in_order &= all.is_sorted_by(|a, b| a < b);
        last_key = pairs.last().map(|pair| pair.key.to_vec());
        keys += pairs.len() as u64;
        observer(Event::Advanced(plain_bytes(chunks)));
    }
    if is_in_order && keys == index.keys && last_key.is_some_and(|key| range.contains(&key)) {
        return Ok(());
    }
    let why = FormatError::invalid("its chunks do not have the keys that the manifest describes");
    Err(reader.destination.damaged(&reader.manifest.id().path(index.file), why))
}

/// The ranges of data files that were read and found right, each by its file and its start.
/// Backups share most of their chunks, and these are read once.
#[derive(Default)]
pub(crate) struct Verified(BTreeMap<(DataFile, u64), u64>);

impl Verified {
    /// Reads those chunks of a backup that were not read yet, and checks their hashes.
    pub(crate) async fn read_rest(&mut self, reader: Reader<'_>) -> Result<(), Error> {
        for index in reader.manifest.indexes() {
            let mut chunks = reader.index(index).await?;
            chunks.retain(|chunk| self.before(chunk).is_none_or(|(_, end)| end < chunk.span().end));
            let check = async |chunks| reader.window(chunks).await?.check_hashes();
            let checks = stream::iter(windows(&chunks)).map(check);
            checks.cold_buffer_unordered(PARALLEL).try_collect::<()>().await?;
            for chunk in &chunks {
                let span = chunk.span();
                let joined = self.before(chunk).filter(|(_, end)| *end == span.start);
                self.0.insert((chunk.file, joined.map_or(span.start, |it| it.0)), span.end);
            }
        }
        Ok(())
    }

    /// The last range of a chunk's file that does not begin after the chunk.
    fn before(&self, chunk: &Chunk) -> Option<(u64, u64)> {
        let mut ranges = self.0.range((chunk.file, 0)..=(chunk.file, chunk.span().start));
        ranges.next_back().map(|((_, start), end)| (*start, *end))
    }
}
