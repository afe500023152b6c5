//! Writing a backup into a cluster.
//!
//! 1. Check that the caller may write the keys. Choose the backup, and check that all files are
//!    there. If the destination has later commits, the caller must have chosen the time.
//! 2. Check that the cluster has no keys in the range. A restore that is continued accepts keys
//!    that equal the backup's, and so learns where to go on. Check that the caller may write
//!    the leases, and that no user, limit or quota conflicts with the backup's.
//! 3. Add the revocations. Set rules, settings, and the users and limits that `access` chooses.
//!    Record in the cluster which restore this is. Split at the borders of the backup's regions,
//!    and scatter.
//! 4. Write the pairs, several regions at a time, and those of a region in their order.
//! 5. For a later time, write the changes since the backup.
//! 6. Let the borders go that could go in the old cluster.
//! 7. Write the leases, set the quotas, and remove the record.

mod access;
mod choice;
mod existing;
mod layout;
mod leases;
mod lookalikes;
mod moment;
mod omissions;
mod owners;
mod pairs;
mod part;
mod replay;
mod target;
pub(crate) mod unfinished;

pub use omissions::Omission;
pub use replay::Until;

use crate::format::Keyspace;
use crate::format::index::Chunk;
use crate::format::manifest::Segment;
use crate::limits::Limits;
use crate::pace::Pace;
use crate::progress::Observer;
use crate::range::KeyRange;
use crate::reader::{Reader, windows};
use crate::revocations::Revocations;
use crate::users::Users;
use crate::{BackupId, Destination, Error, Event, Summary, catalog};
use access::RestoredAccess;
use existing::Existing;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use leases::Leases;
use part::RestorePart;
use pinion_client::lease_record::has_form;
use pinion_client::{Cluster, Timestamp, Zone};
use pinion_runtime::compiled_once;
use pinion_security::Access;
use pinion_types::ClusterTime;
use replay::{Changed, Replay};
use std::cell::{Cell, RefCell};
use std::num::NonZeroUsize;
use target::Target;
use unfinished::UnfinishedRestore;

/// What [`restore`] writes, and how.
#[derive(Clone, Debug)]
#[must_use]
pub struct RestoreOptions {
    backup: Option<BackupId>,
    /// The backup of the unfinished restore that is continued. Nobody may have chosen it.
    recorded_backup: Option<BackupId>,
    until: Option<Until>,
    part: Option<RestorePart>,
    zone: Option<Zone>,
    settings: bool,
    /// `None` leaves it to [`Self::has_all_keys`].
    users: Option<bool>,
    continues: bool,
    bytes_per_second: u64,
    parallel: usize,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        Self {
            backup: None,
            recorded_backup: None,
            until: None,
            part: None,
            zone: None,
            settings: true,
            users: None,
            continues: false,
            bytes_per_second: 0,
            parallel: 4,
        }
    }
}

impl RestoreOptions {
    /// The backup to restore. By default it is the newest complete one, and the restore fails with
    /// [`Error::LaterCommits`] if that would leave out saved commits.
    pub fn backup(self, backup: BackupId) -> Self {
        Self { backup: Some(backup), ..self }
    }

    /// Brings the transactional keys to a time, by the changes that [`follow`](crate::follow()) has
    /// kept. By default the backup is then the newest one before that time.
    pub fn until(self, until: Until) -> Self {
        Self { until: Some(until), ..self }
    }

    /// Restores only the keys with this prefix, and leaves rules and settings alone.
    pub fn prefix(self, prefix: &[u8]) -> Self {
        Self { part: Some(RestorePart::Prefix(prefix.to_vec())), ..self }
    }

    /// Restores only the keys from `start` and before `end`, and leaves rules and settings alone.
    /// An empty `end` is no end. This takes the place of a [prefix](Self::prefix).
    pub fn range(self, start: &[u8], end: &[u8]) -> Self {
        Self { part: Some(RestorePart::Range(KeyRange::new(start, end))), ..self }
    }

    /// Restores only raw or only transactional keys, and leaves rules and settings alone.
    pub fn only(self, zone: Zone) -> Self {
        Self { zone: Some(zone), ..self }
    }

    /// Whether a restore of all keys also sets rules, settings and quotas. Default true.
    pub fn settings(self, settings: bool) -> Self {
        Self { settings, ..self }
    }

    /// Whether to add the backup's users, roles and limits. By default a restore of all keys does.
    /// `true` also adds the quotas. Revocations are always added. No user gets a right that the
    /// destination's newest access table denies.
    pub fn users(self, users: bool) -> Self {
        Self { users: Some(users), ..self }
    }

    /// Whether the cluster may have keys already, if they equal those of the backup. Default false.
    /// The backup, the time and the keys are then by default those of the unfinished restore.
    pub fn continues(self, continues: bool) -> Self {
        Self { continues, ..self }
    }

    /// Bytes of keys and values that are written in a second at most. The default, 0, is no limit.
    pub fn bytes_per_second(self, bytes_per_second: u64) -> Self {
        Self { bytes_per_second, ..self }
    }

    /// Batches that are written at the same time, each to another region while there are enough.
    /// Default 4. Each takes about 8 MiB of memory.
    pub fn parallel(self, regions: NonZeroUsize) -> Self {
        Self { parallel: regions.get(), ..self }
    }

    /// Puts a timestamp in the place of a time. Returns that time, if one was given.
    async fn resolve_time(
        &mut self,
        destination: &Destination,
    ) -> Result<Option<ClusterTime>, Error> {
        let Some(Until::Time(time)) = self.until else { return Ok(None) };
        let keys = RestorePart::keys(self.part.as_ref());
        self.until = Some(Until::Timestamp(moment::timestamp_of(destination, time, &keys).await?));
        Ok(Some(time))
    }

    fn has_all_keys(&self) -> bool {
        self.part.is_none() && self.zone.is_none()
    }

    fn has_settings(&self) -> bool {
        self.settings && self.has_all_keys()
    }

    fn has_users(&self) -> bool {
        self.users.unwrap_or(self.has_all_keys())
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
    /// The transactional keys are those that the old cluster had at this timestamp.
    pub timestamp: Timestamp,
    /// The changes after the backup that it has written.
    pub changes: u64,
    /// The time that was asked for, in this run or in the one that it has continued.
    pub until: Option<Until>,
    /// What it has left out, though the old cluster had it.
    pub left_out: Vec<Omission>,
}

/// Writes a backup into a cluster that has no keys in the restored range. The restore of a part
/// of the keys fails at a key that somebody writes meanwhile; during one of all keys, nobody may
/// write. Transactional keys get new commit timestamps, and leases their whole time to live. Before
/// the first key it adds all revocations that the destination knows, which needs an administrator.
pub async fn restore(
    cluster: &Cluster,
    destination: &Destination,
    options: &RestoreOptions,
    observer: &dyn Fn(Event),
) -> Result<Restored, Error> {
    restore_boxed(cluster, destination, options, observer).await
}

#[compiled_once(?Send)]
async fn restore_boxed(
    cluster: &Cluster,
    destination: &Destination,
    options: &RestoreOptions,
    observer: &dyn Fn(Event),
) -> Result<Restored, Error> {
    let earlier = unfinished::read(cluster).await?;
    let mut options = unfinished::complete(options, &earlier, observer)?;
    let range = RestorePart::keys(options.part.as_ref());
    check_may_write(cluster, &range).await?;
    let asked = Box::pin(options.resolve_time(destination)).await?;
    let options = &options;
    let manifest = Box::pin(choice::choose(destination, options, observer)).await?;
    let reader = Reader { destination, manifest: &manifest };
    let is_shared = !options.has_all_keys();
    let target = Target::new(cluster, Pace::new(options.bytes_per_second), is_shared).await?;
    let replay = match options.until.filter(|_| options.zone != Some(Zone::Raw)) {
        Some(until) => Some(Replay::plan(destination, &manifest, (until, asked), &range).await?),
        None => None,
    };
    let (changed, expected) = Box::pin(changed_keys(replay.as_ref(), options)).await?;
    let until = replay.as_ref().map(|it| it.until);
    let access = &Box::pin(RestoredAccess::plan(reader, options, until, observer)).await?;
    let has_met_leases = Cell::new(false);
    let restore = Restore {
        cluster,
        reader,
        target,
        options,
        access,
        observer,
        changed,
        expected,
        has_met_leases,
    };
    let segments = restore.plan(&range).await?;
    let mut leases = Box::pin(Leases::plan(&restore, &range)).await?;
    Box::pin(leases.check_rights(cluster, replay.as_ref())).await?;
    let record = restore.record(replay.as_ref());
    let mut left_out = omissions::find(reader, options, access).await?;
    Box::pin(restore.configure()).await?;
    let is_repeated = record.begin(cluster, &earlier).await? || options.continues;
    observer(Event::Planned(catalog::sum(segments.iter().map(|it| it.index.bytes))));
    let mut made = Vec::new();
    for zone in options.zones() {
        let mut borders = layout::borders(&manifest, zone, &range, options.has_settings());
        let new = layout::prepare(cluster, zone, &range, &borders, observer).await?;
        // A border that the cluster had before the restore stays as it is.
        borders.retain(|key, _| is_repeated || new.binary_search(key).is_ok());
        made.push((zone, borders));
    }
    Box::pin(pairs::write(&restore, &segments)).await?;
    if restore.has_met_leases.get() {
        leases.read(reader).await?;
    }
    let (mut timestamp, mut replayed) = (Timestamp(manifest.start.timestamp), 0);
    if let Some(replay) = replay {
        replayed = replay.apply(&restore, &mut leases).await?;
        timestamp = replay.until;
    }
    cluster.finish_cleanups().await?;
    // Any earlier, the scheduler would merge the regions that are still empty.
    for (zone, borders) in &made {
        layout::release(cluster, *zone, borders).await?;
    }
    left_out.extend(Box::pin(leases.restore(&restore, &segments, &record)).await?);
    Box::pin(restore.quotas().apply(cluster)).await.map_err(name_rights)?;
    record.end(cluster).await?;
    let ((keys, expired), backup) = (restore.target.counts(), Summary::of(&manifest));
    let until = options.until;
    Ok(Restored { backup, keys, expired, timestamp, changes: replayed, until, left_out })
}

/// The fields `changed` and `expected` of a [`Restore`].
async fn changed_keys(
    replay: Option<&Replay<'_>>,
    options: &RestoreOptions,
) -> Result<(Changed, Option<RefCell<Changed>>), Error> {
    let is_shared = !options.has_all_keys();
    let Some(replay) = replay.filter(|_| options.continues || is_shared) else {
        return Ok((Changed::default(), None));
    };
    let changed = replay.changed().await?;
    let expected = is_shared.then(|| RefCell::new(changed.clone()));
    Ok((if options.continues { changed } else { Changed::default() }, expected))
}

struct Restore<'a> {
    cluster: &'a Cluster,
    reader: Reader<'a>,
    target: Target<'a>,
    options: &'a RestoreOptions,
    access: &'a RestoredAccess,
    observer: Observer<'a>,
    /// The transactional keys that a continued restore leaves to the changes.
    changed: Changed,
    /// The values that the restore itself gives to the keys of the changes. The changes replace no
    /// other value. Only the restore of a part has them, because its cluster may be serving.
    expected: Option<RefCell<Changed>>,
    /// Whether a pair had the form of a lease's record.
    has_met_leases: Cell<bool>,
}

impl<'a> Restore<'a> {
    /// Adds the revocations, and the rules, settings and users that are to be restored. It checks
    /// for conflicts first.
    async fn configure(&self) -> Result<(), Error> {
        let (cluster, manifest) = (self.cluster, self.reader.manifest);
        if self.options.users == Some(true) && manifest.configuration.access.is_none() {
            return Err(Error::NoUsers(manifest.id()));
        }
        let users = self.users();
        self.check_access().await.map_err(name_rights)?;
        let revocations = Revocations::plan(cluster, &self.access.revoked).await?;
        revocations.add(cluster).await?;
        if self.options.has_settings() {
            manifest.configuration.apply(cluster).await?;
        }
        if let Some(users) = users {
            users.apply(cluster).await.map_err(name_rights)?;
        }
        revocations.add_floor(cluster).await?;
        self.limits().apply(cluster).await.map_err(name_rights)
    }

    /// Fails if the users, limits or quotas conflict with those of the cluster.
    ///
    /// The record of a restore does not say whether it has the users. But they are set before the
    /// record, so if any are missing, the first run has left them out, and the caller must choose.
    async fn check_access(&self) -> Result<(), Error> {
        let Self { cluster, options, .. } = *self;
        let is_open = options.recorded_backup.is_some() && options.users.is_none();
        if let Some(users) = self.users() {
            let has_users = users.check(cluster).await?;
            let has_limits = self.limits().check(cluster).await?;
            if is_open && !(has_users && has_limits) {
                return Err(Error::WhetherUsers);
            }
        }
        let has_quotas = !self.access.quotas.is_empty();
        if is_open && has_quotas && !options.has_settings() {
            let text = "the backup's quotas are left out; --continue --users adds them";
            (self.observer)(Event::Notice(text.to_owned()));
        }
        self.quotas().check(cluster).await.map(drop)
    }

    fn record(&self, replay: Option<&Replay<'_>>) -> UnfinishedRestore {
        let Self { reader: Reader { manifest, .. }, options, .. } = *self;
        let is_named = options.backup.is_some() && options.zone != Some(Zone::Raw);
        let named = is_named.then_some(Timestamp(manifest.start.timestamp));
        UnfinishedRestore::new(manifest.id(), replay.map(|it| it.until).or(named), options)
    }

    /// The users and roles to restore, if there are any.
    fn users(&self) -> Option<&'a Users> {
        Some(&self.access.users).filter(|users| self.options.has_users() && !users.is_empty())
    }

    /// Limits come with the users.
    fn limits(&self) -> Limits<'a> {
        Limits { of_users: self.users().map(|users| &users.limits), quotas: None }
    }

    /// Quotas come with the settings, or if the users were asked for.
    fn quotas(&self) -> Limits<'a> {
        let has_quotas = self.options.has_settings() || self.options.users == Some(true);
        Limits { of_users: None, quotas: has_quotas.then_some(&self.access.quotas) }
    }

    /// Notes a pair of the backup that the cluster has or gets, so that a change may replace it.
    fn note_value(&self, keyspace: Keyspace, key: &[u8], value: &[u8]) {
        if let Some(expected) = &self.expected
            && keyspace == Keyspace::Transactional
        {
            expected.borrow_mut().add_value(key, value);
        }
    }

    /// Whether a pair of the backup is left to the changes, or to the step that writes the leases.
    fn is_deferred(&self, keyspace: Keyspace, key: &[u8]) -> bool {
        if keyspace != Keyspace::Transactional {
            return false;
        }
        let is_record = has_form(key);
        self.has_met_leases.update(|has_met| has_met || is_record);
        is_record || self.changed.has_key(key)
    }

    /// The cluster's next pair that the changes cannot have written.
    async fn next_of(&self, existing: &mut Existing<'_>) -> Result<Option<existing::Found>, Error> {
        let has_changes = existing.keyspace == Keyspace::Transactional;
        loop {
            match existing.next().await? {
                Some((key, value)) if has_changes && self.changed.has_pair(&key, &value) => {}
                // The step that writes these keys compares them.
                Some((key, _)) if has_changes && self.options.continues && has_form(&key) => {}
                other => return Ok(other),
            }
        }
    }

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
            match self.next_of(&mut Existing::new(self.cluster, keyspace, range)).await? {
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
        let (mut there, mut missing) = (self.next_of(&mut existing).await?, None);
        let chunks = self.reader.index(segment.index).await?;
        for chunks in windows(within(&chunks, &segment.range)) {
            if there.is_none() && missing.is_some() {
                break;
            }
            let (window, now) = (self.reader.window(chunks).await?, self.target.now());
            for pair in window.pairs()?.iter().filter(|pair| segment.range.contains(pair.key)) {
                match there.take_if(|(key, _)| key.as_slice() <= pair.key) {
                    Some((key, value)) if key == pair.key && value == pair.value => {
                        self.note_value(keyspace, &key, &value);
                        there = self.next_of(&mut existing).await?;
                    }
                    Some((key, _)) => return Err(differs(key)),
                    None if missing.is_some() || pair.is_expired(now) => {}
                    None if self.is_deferred(keyspace, pair.key) => {}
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
}

/// Refuses a caller who may not write all keys of the range, before anything is changed.
async fn check_may_write(cluster: &Cluster, range: &KeyRange) -> Result<(), Error> {
    match cluster.check_permitted(Access::Write, &range.start, &range.end).await {
        Err(denied @ pinion_client::Error::Denied(_)) => Err(Error::KeyRights(Box::new(denied))),
        checked => Ok(checked?),
    }
}

/// Says that a denied call was one for users, limits or quotas.
fn name_rights(error: Error) -> Error {
    match error {
        Error::Cluster(cause) if matches!(*cause, pinion_client::Error::Denied(_)) => {
            Error::UserRights(cause)
        }
        other => other,
    }
}

/// The chunks that may have keys of a range.
fn within<'c>(chunks: &'c [Chunk], range: &KeyRange) -> &'c [Chunk] {
    let chunks = &chunks[..chunks.partition_point(|chunk| range.ends_after(&chunk.first_key))];
    &chunks[chunks.partition_point(|chunk| chunk.first_key <= range.start).saturating_sub(1)..]
}
