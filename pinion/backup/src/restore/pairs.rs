//! Writing the pairs of a backup.
//!
//! A region gets its batches in the order of their keys. Its flushes then do not overlap, and reach
//! the last level without a compaction. The regions share the permits for batches in flight, so one
//! that is alone sends the next batches before the first is answered. Nothing but the cost depends
//! on the order in which they arrive.

use super::{Restore, within};
use crate::format::Keyspace;
use crate::format::chunk::Pair;
use crate::format::manifest::Segment;
use crate::reader::{Window, plain_bytes, windows};
use crate::{Error, Event};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_runtime::cold::ColdBuffer as _;

/// Writes segments that are in the order of their keyspaces and keys.
pub(super) async fn write(restore: &Restore<'_>, segments: &[Segment<'_>]) -> Result<(), Error> {
    let (parts, parallel) = (&restore.reader.manifest.parts, restore.options.parallel);
    let region_of = |Segment { index, .. }: &Segment<'_>| {
        let start = (index.keyspace == Keyspace::Transactional, &index.first_key);
        (index.keyspace, parts.partition_point(|it| (it.transactional, &it.range.start) <= start))
    };
    let regions: Vec<_> = segments.chunk_by(|a, b| region_of(a) == region_of(b)).collect();
    let (take_permit, return_permit) = flume::bounded(parallel);
    let reads_max = parallel.div_ceil(regions.len().max(1));
    let writer = PairWriter { restore, take_permit, return_permit, reads_max };
    let write_region = async |segments: &[Segment<'_>]| {
        for segment in segments {
            writer.write(segment).await?;
        }
        Ok(())
    };
    stream::iter(regions).map(&write_region).cold_buffer_unordered(parallel).try_collect().await
}

struct PairWriter<'a> {
    restore: &'a Restore<'a>,
    /// A bounded channel with one message for each batch in flight.
    take_permit: flume::Sender<()>,
    return_permit: flume::Receiver<()>,
    /// Windows of one region that are read at the same time.
    reads_max: usize,
}

/// The pairs of one call.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// The lengths of each key and its value, and its expiry.
    pairs: Vec<(usize, usize, Option<u64>)>,
    /// The last batch of a window has that window's steps of progress.
    steps: Option<u64>,
}

impl PairWriter<'_> {
    async fn write(&self, segment: &Segment<'_>) -> Result<(), Error> {
        let Restore { reader, target, options, observer, .. } = self.restore;
        let all = reader.index(segment.index).await?;
        let wanted = within(&all, &segment.range);
        observer(Event::Advanced(plain_bytes(&all) - plain_bytes(wanted)));
        let read = async |chunks| {
            let batches = self.cut(segment, &reader.window(chunks).await?, plain_bytes(chunks))?;
            Ok::<_, Error>(stream::iter(batches).map(Ok::<_, Error>))
        };
        let admit = async |batch| {
            self.take_permit.send_async(()).await.expect("the writer has both ends");
            Ok(batch)
        };
        let send = async |batch: Batch| {
            let written = target.write(segment.index.keyspace, batch.pairs()).await;
            self.return_permit.try_recv().expect("this batch has a permit");
            written.map(|()| batch.steps.into_iter().map(Event::Advanced).for_each(observer))
        };
        let batches = stream::iter(windows(wanted)).map(&read).buffered(self.reads_max);
        // The answers count in their order, so an error names the first key that was refused.
        let sends = batches.try_flatten().and_then(&admit).map_ok(&send);
        sends.try_buffered(options.parallel).try_collect().await
    }

    fn cut(
        &self,
        Segment { index, range }: &Segment<'_>,
        window: &Window<'_>,
        steps: u64,
    ) -> Result<Vec<Batch>, Error> {
        let (restore, mut pairs) = (self.restore, window.pairs()?);
        pairs.retain(|it| range.contains(it.key) && !restore.is_deferred(index.keyspace, it.key));
        for pair in &pairs {
            restore.note_value(index.keyspace, pair.key, pair.value);
        }
        let mut rest = pairs.as_slice();
        let next = || rest.split_off(..restore.target.batch_len(index.keyspace, rest));
        let mut batches: Vec<_> = std::iter::from_fn(next).map(Batch::of).collect();
        let last = batches.pop().unwrap_or_default();
        batches.push(Batch { steps: Some(steps), ..last });
        Ok(batches)
    }
}

impl Batch {
    fn of(pairs: &[Pair<'_>]) -> Self {
        let mut bytes = Vec::with_capacity(pairs.iter().map(Pair::size_bytes).sum());
        for pair in pairs {
            bytes.extend_from_slice(pair.key);
            bytes.extend_from_slice(pair.value);
        }
        let pairs = pairs.iter().map(|it| (it.key.len(), it.value.len(), it.expiry_ms)).collect();
        Self { bytes, pairs, steps: None }
    }

    fn pairs(&self) -> Vec<Pair<'_>> {
        let mut rest = self.bytes.as_slice();
        let mut take = |len: usize| rest.split_off(..len).expect("the batch has these bytes");
        let pairs = self.pairs.iter().copied();
        pairs
            .map(|(key, value, expiry_ms)| Pair { key: take(key), value: take(value), expiry_ms })
            .collect()
    }
}
