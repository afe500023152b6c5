//! Writing a backup into a cluster.
//!
//! 1. Check that all files are there.
//! 2. Check that the cluster has no keys in the range. A restore that is continued accepts keys
//!    that equal the backup's, and so learns where to go on. No state is kept anywhere else.
//! 3. Set rules and settings, split at the borders of the backup's regions, and scatter.
//! 4. Write the pairs, several indexes at a time.

mod existing;
mod layout;
mod target;

use crate::format::Keyspace;
use crate::format::index::Chunk;
use crate::format::manifest::Segment;
use crate::pace::Pace;
use crate::progress::Observer;
use crate::range::KeyRange;
use crate::reader::{Reader, plain_bytes, windows};
use crate::{BackupId, Destination, Error, Event, Summary, catalog};
use existing::Existing;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{Cluster, Zone};
use std::num::NonZeroUsize;
use target::Target;

/// What [`restore`] writes, and how.
#[derive(Clone, Debug)]
#[must_use]
pub struct RestoreOptions {
    backup: Option<BackupId>,
    prefix: Option<Vec<u8>>,
    zone: Option<Zone>,
    settings: bool,
    continues: bool,
    bytes_per_second: u64,
    parallel: usize,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        Self {
            backup: None,
            prefix: None,
            zone: None,
            settings: true,
            continues: false,
            bytes_per_second: 0,
            parallel: 4,
        }
    }
}

impl RestoreOptions {
    /// The backup to restore. By default it is the newest complete one.
    pub fn backup(self, backup: BackupId) -> Self {
        Self { backup: Some(backup), ..self }
    }

    /// Restores only the keys with this prefix, and leaves rules and settings alone.
    pub fn prefix(self, prefix: &[u8]) -> Self {
        Self { prefix: Some(prefix.to_vec()), ..self }
    }

    /// Restores only raw or only transactional keys, and leaves rules and settings alone.
    pub fn only(self, zone: Zone) -> Self {
        Self { zone: Some(zone), ..self }
    }

    /// Whether a restore of all keys also sets rules and settings. Default true.
    pub fn settings(self, settings: bool) -> Self {
        Self { settings, ..self }
    }

    /// Whether the cluster may have keys already, if they equal those of the backup. Default false.
    pub fn continues(self, continues: bool) -> Self {
        Self { continues, ..self }
    }

    /// Bytes of keys and values that are written in a second at most. The default, 0, is no limit.
    pub fn bytes_per_second(self, bytes_per_second: u64) -> Self {
        Self { bytes_per_second, ..self }
    }

    /// Regions that are written at the same time. Default 4. Each takes about 8 MiB of memory.
    pub fn parallel(self, regions: NonZeroUsize) -> Self {
        Self { parallel: regions.get(), ..self }
    }

    fn zones(&self) -> impl Iterator<Item = Zone> {
        let zones = [Zone::Raw, Zone::Transactional].into_iter();
        zones.filter(|zone| self.zone.is_none_or(|only| only == *zone))
    }
}

/// What a restore has done.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The backup.
    pub backup: Summary,
    /// The keys that this run has written.
    pub keys: u64,
    /// The raw keys that it has left out, because their time to live was over.
    pub expired: u64,
}

/// Writes a backup into a cluster that has no keys in the restored range. Nobody else may write
/// there meanwhile. Transactional keys get new commit timestamps.
pub async fn restore(
    cluster: &Cluster,
    destination: &Destination,
    options: &RestoreOptions,
    observer: &dyn Fn(Event),
) -> Result<Restored, Error> {
    let manifest = catalog::choose(destination, options.backup, observer).await?;
    let reader = Reader { destination, manifest: &manifest };
    reader.check_files().await?;
    let range = KeyRange::of_prefix(options.prefix.as_deref().unwrap_or_default());
    let target = Target::new(cluster, Pace::new(options.bytes_per_second)).await?;
    let restore = Restore { cluster, reader, target, options, observer };
    let segments = restore.plan(&range).await?;
    let has_settings = options.settings && options.prefix.is_none() && options.zone.is_none();
    if has_settings {
        manifest.configuration.apply(cluster).await?;
    }
    observer(Event::Planned(catalog::sum(segments.iter().map(|it| it.index.bytes))));
    for zone in options.zones() {
        let borders = layout::borders(&manifest, zone, &range, has_settings);
        layout::prepare(cluster, zone, &range, &borders, observer).await?;
    }
    let segments = stream::iter(&segments).map(Ok);
    segments.try_for_each_concurrent(options.parallel, |it| restore.write(it)).await?;
    cluster.finish_cleanups().await?;
    let (keys, expired) = restore.target.counts();
    Ok(Restored { backup: Summary::of(&manifest), keys, expired })
}

struct Restore<'a> {
    cluster: &'a Cluster,
    reader: Reader<'a>,
    target: Target<'a>,
    options: &'a RestoreOptions,
    observer: Observer<'a>,
}

impl<'a> Restore<'a> {
    /// The segments to write, narrowed to the keys that the cluster lacks. Fails if the cluster has
    /// keys that it must not have.
    async fn plan(&self, range: &KeyRange) -> Result<Vec<Segment<'a>>, Error> {
        let mut planned = Vec::new();
        let is_wanted = |it: &Keyspace| self.options.zones().any(|zone| zone == it.zone());
        for keyspace in Keyspace::ALL.into_iter().filter(is_wanted) {
            let mut segments = self.reader.manifest.segments(keyspace);
            segments.retain_mut(|it| {
                it.range.intersection(range).map(|both| it.range = both).is_some()
            });
            let keys = keyspace.keys();
            match Existing::new(self.cluster, keyspace, range).next().await? {
                None => planned.extend(segments),
                Some((key, _)) if !self.options.continues => {
                    return Err(Error::Occupied { keys, key });
                }
                Some((key, _)) if segments.is_empty() => return Err(Error::Differs { keys, key }),
                Some(_) => {
                    (self.observer)(Event::Notice(format!("comparing the cluster's {keys}")));
                    let rests = stream::iter(segments).map(|segment| self.rest_of(segment));
                    let rests: Vec<_> = rests.buffered(self.options.parallel).try_collect().await?;
                    planned.extend(rests.into_iter().flatten());
                }
            }
        }
        Ok(planned)
    }

    /// Compares a segment with the cluster's keys. Returns it from the first missing key on.
    async fn rest_of(&self, mut segment: Segment<'a>) -> Result<Option<Segment<'a>>, Error> {
        let keyspace = segment.index.keyspace;
        let differs = |key| Error::Differs { keys: keyspace.keys(), key };
        let mut existing = Existing::new(self.cluster, keyspace, &segment.range);
        let (mut there, mut missing) = (existing.next().await?, None);
        let chunks = self.reader.index(segment.index).await?;
        for chunks in windows(within(&chunks, &segment.range)) {
            if there.is_none() && missing.is_some() {
                break;
            }
            let (window, now_ms) = (self.reader.window(chunks).await?, self.target.now_ms());
            for pair in window.pairs()?.iter().filter(|pair| segment.range.contains(pair.key)) {
                match there.take_if(|(key, _)| key.as_slice() <= pair.key) {
                    Some((key, value)) if key == pair.key && value == pair.value => {
                        there = existing.next().await?;
                    }
                    Some((key, _)) => return Err(differs(key)),
                    None if missing.is_some() || pair.is_expired(now_ms) => {}
                    None => missing = Some(pair.key.to_vec()),
                }
            }
        }
        if let Some((key, _)) = there {
            return Err(differs(key));
        }
        let Some(first) = missing else { return Ok(None) };
        segment.range.start = first;
        Ok(Some(segment))
    }

    async fn write(&self, Segment { index, range }: &Segment<'_>) -> Result<(), Error> {
        let all = self.reader.index(index).await?;
        let wanted = within(&all, range);
        (self.observer)(Event::Advanced(plain_bytes(&all) - plain_bytes(wanted)));
        for chunks in windows(wanted) {
            let window = self.reader.window(chunks).await?;
            let mut pairs = window.pairs()?;
            pairs.retain(|pair| range.contains(pair.key));
            self.target.write(index.keyspace, pairs).await?;
            (self.observer)(Event::Advanced(plain_bytes(chunks)));
        }
        Ok(())
    }
}

/// The chunks that may have keys of a range.
fn within<'c>(chunks: &'c [Chunk], range: &KeyRange) -> &'c [Chunk] {
    let chunks = &chunks[..chunks.partition_point(|chunk| range.ends_after(&chunk.first_key))];
    &chunks[chunks.partition_point(|chunk| chunk.first_key <= range.start).saturating_sub(1)..]
}
