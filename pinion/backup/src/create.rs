//! Making a backup.
//!
//! 1. Take a timestamp, hold it with a GC barrier, and write the start record. Or find an
//!    unfinished backup whose barrier still holds, and whose command has ended.
//! 2. Read the ranges that no part covers yet, several regions at a time. Each gets its data files
//!    and indexes, and then the record of its part.
//! 3. Check that all files are there, write the manifest, tell the cluster, and release the
//!    barrier.
//! 4. A backup that was continued lacks the writes since its start. So make another one, with that
//!    one as its base.

pub(crate) mod assembly;
mod barrier;
mod base;
mod packer;
mod source;
mod writer;

use crate::configuration::Configuration;
use crate::format::manifest::{Manifest, Part, Record as _, Start};
use crate::format::names::{
    DATA_SUFFIX, DataFile, INDEX_SUFFIX, MANIFEST, PART_SUFFIX, START, TEMPORARY_SUFFIX,
};
use crate::history::History;
use crate::pace::Pace;
use crate::progress::Observer;
use crate::range::{KeyRange, border_in, gaps};
use crate::reader::Reader;
use crate::retry::patiently;
use crate::{BackupId, Destination, Error, Event, Summary, catalog};
use barrier::{Barrier, Owner, RENEW_EVERY_MS};
use base::Base;
use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{At, Cluster, Timestamp, Zone};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use pinion_types::time::Date;
use source::Source;
use std::collections::BTreeSet;
use std::io::ErrorKind::{AlreadyExists, NotFound};
use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

/// A backup to a stream cannot be continued, so its barrier outlives the process only so long.
const STREAM_HOLD_MAX: Duration = Duration::from_mins(2);

/// How [`create`] works.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct CreateOptions {
    incremental: bool,
    fresh: bool,
    bytes_per_second: u64,
    parallel: usize,
    hold: Duration,
}

impl Default for CreateOptions {
    fn default() -> Self {
        Self {
            incremental: false,
            fresh: false,
            bytes_per_second: 100 << 20,
            parallel: 4,
            hold: Duration::from_hours(1),
        }
    }
}

impl CreateOptions {
    /// Whether to store only what differs from the destination's newest backup. Default false.
    pub fn incremental(self, incremental: bool) -> Self {
        Self { incremental, ..self }
    }

    /// Whether to leave an interrupted backup unfinished, and not to build on it. Default false.
    pub fn fresh(self, fresh: bool) -> Self {
        Self { fresh, ..self }
    }

    /// Bytes of keys and values that are read in a second at most; 0 for no limit. Default 100 MiB.
    /// Too high: other callers wait longer. Too low: stores keep old versions for longer.
    pub fn bytes_per_second(self, bytes_per_second: u64) -> Self {
        Self { bytes_per_second, ..self }
    }

    /// Regions that are read at the same time. Default 4. Each takes about 9 MiB of memory.
    pub fn parallel(self, regions: NonZeroUsize) -> Self {
        Self { parallel: regions.get(), ..self }
    }

    /// How long an interrupted backup can be continued. Default 1 hour, and at least a second. The
    /// stores keep old versions for as long.
    pub fn hold(self, hold: Duration) -> Self {
        Self { hold: hold.max(Duration::from_secs(1)), ..self }
    }
}

/// Adds a backup that has every write which was acknowledged before the call.
///
/// It first finishes a backup that was interrupted, and then stores only what differs from that
/// one. It does not join a backup that still runs. It refuses a cluster with an unfinished restore.
pub async fn create(
    cluster: &Cluster,
    destination: &Destination,
    options: CreateOptions,
    observer: &dyn Fn(Event),
) -> Result<Summary, Error> {
    create_boxed(cluster, destination, options, observer).await
}

#[compiled_once(?Send)]
async fn create_boxed(
    cluster: &Cluster,
    destination: &Destination,
    mut options: CreateOptions,
    observer: &dyn Fn(Event),
) -> Result<Summary, Error> {
    if destination.is_stream() {
        options.hold = options.hold.min(STREAM_HOLD_MAX);
    }
    cluster.check_makes_backups()?;
    let cluster = &cluster.for_backup();
    let backup = Backup { cluster, destination, options, observer };
    crate::key_check::before_change(destination).await?;
    let unfinished = backup.survey().await?;
    crate::lineage::check_newest(cluster, destination).await?;
    let mut base = match options.incremental {
        true => Some(catalog::choose(destination, None, &drop).await?),
        false => None,
    };
    if let Some(manifest) = &base {
        if !destination.has_current_key(&manifest.id().path(MANIFEST)).await? {
            return Err(Error::NewKey { base: manifest.id() });
        }
        crate::unread::tell(destination, observer).await;
        Reader { destination, manifest }.check_files().await?;
    }
    check_is_whole(cluster).await?;
    if let Some(start) = unfinished.filter(|_| !options.fresh) {
        // A full backup that is interrupted twice may be in its incremental stage.
        let own_base = match start.base {
            Some(id) if base.is_none() => Box::pin(backup.usable_base(id)).await?,
            _ => None,
        };
        let its_base = base.as_ref().or(own_base.as_ref());
        if start.base == its_base.map(Manifest::id)
            && let Some(barrier) = backup.take_over(&start).await?
        {
            base = Some(backup.fill(start, barrier, its_base).await?);
        }
    }
    let (start, barrier) = backup.begin(base.as_ref().map(Manifest::id)).await?;
    Ok(Summary::of(&backup.fill(start, barrier, base.as_ref()).await?))
}

/// Refuses a cluster with an unfinished restore. Its backup would lack keys, and would displace the
/// complete ones.
async fn check_is_whole(cluster: &Cluster) -> Result<(), Error> {
    let restores = crate::restore::unfinished::read(cluster).await?;
    restores.first().map_or(Ok(()), |restore| Err(Error::HalfRestored(restore.to_string())))
}

struct Backup<'a> {
    cluster: &'a Cluster,
    destination: &'a Destination,
    options: CreateOptions,
    observer: Observer<'a>,
}

impl<'a> Backup<'a> {
    /// Refuses the destination of another cluster: an empty cluster's backups would displace the
    /// good ones. Returns the start of the newest backup, if that is unfinished.
    async fn survey(&self) -> Result<Option<Start>, Error> {
        let (mut unfinished, mut clusters) = (None::<Start>, Vec::new());
        for (age, id) in self.destination.backups().await?.into_iter().rev().enumerate() {
            match self.destination.record::<Manifest>(id, MANIFEST).await {
                Ok(Some(manifest)) => {
                    clusters.push(manifest.start.cluster);
                    break;
                }
                Ok(None) if age == 0 => {
                    unfinished = self.destination.record(id, START).await.ok().flatten();
                }
                Ok(None) | Err(Error::Format { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        clusters.extend(unfinished.as_ref().map(|start| start.cluster));
        let history = History::of(self.destination).await?;
        if let Some(last) = history.last() {
            // Damaged changes are no reason to make no backup.
            clusters.extend(history.read(last).await.ok().map(|file| file.cluster));
        }
        let (destination, ours) = (self.destination.locate(""), self.cluster.id());
        match clusters.into_iter().find(|theirs| *theirs != ours) {
            Some(theirs) => Err(Error::OtherCluster { destination, theirs, ours }),
            None => Ok(unfinished),
        }
    }

    /// The manifest of a backup, if that is complete, and has all its files and the first key.
    async fn usable_base(&self, id: BackupId) -> Result<Option<Manifest>, Error> {
        let destination = self.destination;
        let read = async {
            let Some(manifest) = destination.record(id, MANIFEST).await? else { return Ok(None) };
            Reader { destination, manifest: &manifest }.check_files().await?;
            let has_key = destination.has_current_key(&id.path(MANIFEST)).await?;
            Ok::<_, Error>(has_key.then_some(manifest))
        };
        match read.await {
            Err(error) if error.is_damage() || error.needs_key() => Ok(None),
            read => read,
        }
    }

    /// Reads the ranges that a backup lacks, and writes its manifest.
    async fn fill(
        &self,
        start: Start,
        barrier: Barrier<'_>,
        base: Option<&Manifest>,
    ) -> Result<Manifest, Error> {
        let Self { cluster, destination, observer, .. } = *self;
        let work = async {
            let configuration = Configuration::read(cluster).await?;
            let parts = self.read_all(&start, base).await?;
            // The cluster may have gone back while it was read, or a restore may have begun.
            crate::lineage::check(cluster, destination, Timestamp(start.timestamp)).await?;
            check_is_whole(cluster).await?;
            let manifest = Manifest { start: start.clone(), configuration, parts };
            self.finish(&manifest).await.map(|()| manifest)
        };
        let Either::Left((outcome, _)) = select(Box::pin(work), pin!(barrier.keep())).await;
        let outcome = match outcome {
            Err(error) => self.finished_by_another(start.id, error).await,
            made => made,
        };
        if outcome.is_ok() {
            self.tell_cluster(Timestamp(start.timestamp)).await;
        }
        let is_over = matches!(outcome, Ok(_) | Err(Error::HalfRestored(_)));
        if is_over || destination.is_stream() {
            barrier.release(observer).await;
        }
        outcome
    }

    /// Records a complete backup in the cluster, which has a metric of its age.
    async fn tell_cluster(&self, timestamp: Timestamp) {
        if let Err(error) = self.cluster.record_backup(timestamp).await {
            (self.observer)(Event::Notice(format!(
                "the backup is complete, but the cluster's metrics do not show it: {error}"
            )));
        }
    }

    /// Two commands may continue one backup at the same time. The first that finishes removes
    /// the other's files, so that one fails although the backup is there.
    async fn finished_by_another(&self, id: BackupId, error: Error) -> Result<Manifest, Error> {
        let may_have_lost = match &error {
            Error::Storage { error, .. } => matches!(error.kind(), NotFound | AlreadyExists),
            other => matches!(other, Error::Missing { .. }),
        };
        if may_have_lost
            && !self.destination.is_stream()
            && let Ok(Some(manifest)) = self.destination.record(id, MANIFEST).await
        {
            (self.observer)(Event::Notice(format!("another command has finished backup {id}")));
            return Ok(manifest);
        }
        Err(error)
    }

    /// Begins a backup of the present.
    async fn begin(&self, base: Option<BackupId>) -> Result<(Start, Barrier<'a>), Error> {
        let Self { cluster, destination, options, observer } = *self;
        let hold = async || -> Result<_, Error> {
            let start = self.start_now(base).await?;
            let barrier = Barrier::new(cluster, &start, options.hold).await?;
            Ok((start, barrier))
        };
        let (start, barrier) = match hold().await {
            // With a short retention, the timestamp may have become too old meanwhile.
            Err(Error::Cluster(_)) => hold().await?,
            first => first?,
        };
        if let Err(error) = destination.put(&start.id.path(START), start.encode()).await {
            barrier.release(observer).await;
            return Err(error);
        }
        Ok((start, barrier))
    }

    /// The start of a backup of the present, which is named after the cluster's time.
    #[compiled_once(?Send)]
    async fn start_now(&self, base: Option<BackupId>) -> Result<Start, Error> {
        let newest = self.destination.backups().await?.pop();
        let calendar = patiently(async || self.cluster.calendar().await).await?;
        // The cluster has issued the last timestamp for this call.
        let Some(&Date { ts, time, .. }) = calendar.dates().last() else {
            let why = "the cluster's calendar is empty".to_owned();
            return Err(
                pinion_client::Error::Failed(pinion_client::ClientError::Protocol(why)).into()
            );
        };
        Ok(Start {
            id: BackupId::new(ts, time.earliest, newest),
            cluster: self.cluster.id(),
            timestamp: ts.0,
            time_ms: Some(time.earliest.ms()),
            base,
            renew_every_ms: Some(RENEW_EVERY_MS),
        })
    }

    /// The barrier of an unfinished backup, if that is to be continued. One that still runs is not
    /// joined: it lacks what was written between its start and that of this command.
    async fn take_over(&self, start: &Start) -> Result<Option<Barrier<'a>>, Error> {
        let Self { cluster, destination, options, observer } = *self;
        let id = start.id;
        if !destination.has_current_key(&id.path(START)).await? {
            observer(Event::Notice(format!(
                "the unfinished backup {id} lacks the first key; making another one"
            )));
            return Ok(None);
        }
        let owner = Barrier::owner(cluster, start).await?;
        if owner == Owner::Running {
            observer(Event::Notice(format!("backup {id} is still running; making another one")));
            return Ok(None);
        }
        if owner == Owner::Interrupted {
            match destination.check_space(&id.to_string(), writer::DATA_BYTES_MAX).await {
                // Another command has finished this backup, and has removed the file.
                Err(error) if error.is_not_found() => {}
                checked => checked?,
            }
            if let Some(barrier) = Barrier::resume(cluster, start, options.hold).await? {
                observer(Event::Continued);
                observer(Event::Notice(format!(
                    "continuing the unfinished backup {id}; the new backup will have it as its base"
                )));
                return Ok(Some(barrier));
            }
        }
        observer(Event::Notice(format!("the hold of the unfinished backup {id} has ended")));
        Ok(None)
    }

    /// Reads all ranges that are not done yet. Returns all parts, in order.
    async fn read_all(&self, start: &Start, base: Option<&Manifest>) -> Result<Vec<Part>, Error> {
        let Self { cluster, destination, options, observer } = *self;
        let mut parts = self.finished_parts(start.id).await?;
        let ranges = self.unfinished_ranges(&parts).await?;
        let at = At::Timestamp(Timestamp(start.timestamp));
        let pace = Pace::new(options.bytes_per_second);
        let source = Source {
            cluster,
            snapshot: patiently(async || cluster.snapshot(at).await).await?,
            destination,
            backup: start.id,
            base: base.map(|manifest| Base::new(Reader { destination, manifest })),
            page_bytes: pace.page_bytes(options.parallel),
            pace,
            observer,
        };
        observer(Event::Planned((parts.len() + ranges.len()) as u64));
        observer(Event::Advanced(parts.len() as u64));
        let reads = stream::iter(ranges).map(|(zone, range)| source.read(zone, range));
        let mut reads = reads.cold_buffer_unordered(options.parallel);
        while let Some(read) = reads.try_next().await? {
            parts.extend(read);
            observer(Event::Advanced(1));
        }
        sort(&mut parts);
        Ok(parts)
    }

    /// The parts that earlier runs have finished, in order. If two ran at the same time, their
    /// parts may overlap, and only some of them count.
    async fn finished_parts(&self, id: BackupId) -> Result<Vec<Part>, Error> {
        let mut parts = Vec::new();
        for name in self.destination.list(id).await?.keys().filter(|it| it.ends_with(PART_SUFFIX)) {
            match self.destination.record::<Part>(id, name).await {
                // Its range is read again.
                Err(Error::Format { .. }) => {}
                part => parts.extend(part?),
            }
        }
        sort(&mut parts);
        parts.dedup_by(|next, last| !last.is_before(next));
        Ok(parts)
    }

    /// The keys that are in no part, by region. Regions may change at any time, so their borders
    /// only divide the work.
    async fn unfinished_ranges(&self, parts: &[Part]) -> Result<Vec<(Zone, KeyRange)>, Error> {
        let regions = patiently(async || self.cluster.regions().await).await?;
        let mut ranges = Vec::new();
        for zone in [Zone::Raw, Zone::Transactional] {
            let borders = regions.iter().filter_map(|info| border_in(zone, &info.region.start));
            let borders: Vec<_> = borders.cold_collect::<BTreeSet<_>>().into_iter().collect();
            let done = parts.iter().filter(|part| part.zone() == zone).map(|part| &part.range);
            let left = gaps(done).into_iter().flat_map(|gap| gap.cut_at(&borders));
            ranges.extend(left.map(|range| (zone, range)));
        }
        Ok(ranges)
    }

    async fn finish(&self, manifest: &Manifest) -> Result<(), Error> {
        let (destination, path) = (self.destination, manifest.id().path(MANIFEST));
        if destination.is_stream() {
            return destination.put(&path, manifest.encode()).await;
        }
        let files = Reader { destination, manifest }.check_files().await?;
        destination.put(&path, manifest.encode()).await?;
        if let Err(error) = self.remove_unused(manifest, &files).await {
            (self.observer)(Event::Notice(format!("some unused files stay: {error}")));
        }
        Ok(())
    }

    /// Removes the records of parts, and the files of reads that had to begin again.
    async fn remove_unused(&self, manifest: &Manifest, data: &[DataFile]) -> Result<(), Error> {
        let mut files = self.destination.list(manifest.id()).await?;
        let indexes = manifest.indexes().map(|index| index.file.to_string());
        for used in indexes.chain(data.iter().map(|file| file.name())) {
            files.remove(&used);
        }
        let suffixes = [DATA_SUFFIX, INDEX_SUFFIX, PART_SUFFIX, TEMPORARY_SUFFIX];
        let is_ours = |name: &String| suffixes.iter().any(|suffix| name.ends_with(suffix));
        let unused: Vec<_> = files.into_keys().filter(is_ours).collect();
        self.destination.delete(manifest.id(), &unused).await
    }
}

fn sort(parts: &mut [Part]) {
    parts.cold_sort_by(|a, b| {
        (a.transactional, &a.range.start).cmp(&(b.transactional, &b.range.start))
    });
}
