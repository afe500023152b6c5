//! Keeping the commits of the transactional keys, so that a backup can be brought to a later time.
//!
//! The follower watches all those keys, and writes what the marks complete. A GC barrier stands at
//! the end of the last file, so that a follower which starts again finds the versions after it.
//! It also keeps the cluster's access table, so that a restore brings no right that was withdrawn
//! after its backup.

mod backlog;

use crate::dates::Dates;
use crate::format::access::AccessFile;
use crate::format::changes::{ChangeFile, FOLDER, Span};
use crate::format::manifest::Start;
use crate::format::names::START;
use crate::format::revocations::RevocationFile;
use crate::history::History;
use crate::lineage::BackupTimes;
use crate::progress::Observer;
use crate::retry::{is_outage, is_passing, patiently};
use crate::{Destination, Error, Event, followed};
use backlog::Backlog;
use futures_util::future::{Either, FutureExt as _, LocalBoxFuture, select};
use pinion_client::lease_record::Since;
use pinion_client::{
    Cluster, Error as ClientError, GcBarrier, Refusal, Timestamp, TxnRefusal, WatchBatch,
    WatchFrom, WatchRange,
};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, random_u64, sleep};
use pinion_security::Digest;
use pinion_security::table::Change;
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// A file ends with the commit timestamp at which its changes reach so many bytes.
const FILE_BYTES: usize = 8 << 20;
/// The end of the name of the empty file that tells destinations apart.
pub(crate) const ID_SUFFIX: &str = ".id";
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How often a follower says that its files do not get further.
const STALL_TELL: Duration = Duration::from_mins(1);
/// How long a follower that is told to stop waits for its last files.
const STOP_WAIT_MAX: Duration = Duration::from_secs(20);
/// How long it waits for the cluster's time then. A cluster that is lost has no more to give.
const STOP_TIME_WAIT_MAX: Duration = Duration::from_secs(3);

/// How long the changes wait for the cluster's access table.
const ACCESS_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long they wait for their dates.
const DATES_WAIT_MAX: Duration = Duration::from_secs(3);

/// How [`follow`] works.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct FollowOptions {
    every: Duration,
    hold: Duration,
}

impl Default for FollowOptions {
    fn default() -> Self {
        Self { every: Duration::from_secs(10), hold: Duration::from_hours(1) }
    }
}

impl FollowOptions {
    /// How often the changes are written. Default 10 s. Longer: more commits are lost with the
    /// cluster. Shorter: more files.
    pub fn every(self, every: Duration) -> Self {
        Self { every, ..self }
    }

    /// How long the follower may be away without a gap in the changes. Default 1 hour. The stores
    /// keep old versions for as long after it has stopped.
    pub fn hold(self, hold: Duration) -> Self {
        Self { hold, ..self }
    }
}

/// Adds the cluster's commits to a destination until `stop` ends. Returns the timestamp up to which
/// they are kept, which is after the stop if the cluster answers. It waits for a destination that
/// is out of reach as long as its hold lasts.
pub async fn follow(
    cluster: &Cluster,
    destination: &Destination,
    options: FollowOptions,
    observer: &dyn Fn(Event),
    stop: impl Future<Output = ()>,
) -> Result<Timestamp, Error> {
    let stop = stop.shared();
    let overdue = stop.clone().then(|()| sleep(STOP_WAIT_MAX));
    let following = follow_boxed(cluster, destination, options, observer, Box::pin(stop));
    if let Either::Left((ended, _)) = select(following, pin!(overdue)).await {
        return ended;
    }
    let why = format!("it was not done {} s after the stop", STOP_WAIT_MAX.as_secs());
    let error = std::io::Error::new(std::io::ErrorKind::TimedOut, why);
    Err(Error::Storage { action: "write the last changes to", file: destination.locate(""), error })
}

fn follow_boxed<'a>(
    cluster: &'a Cluster,
    destination: &'a Destination,
    options: FollowOptions,
    observer: Observer<'a>,
    stop: LocalBoxFuture<'a, ()>,
) -> LocalBoxFuture<'a, Result<Timestamp, Error>> {
    Box::pin(follow_until(cluster, destination, options, observer, stop))
}

async fn follow_until(
    cluster: &Cluster,
    destination: &Destination,
    options: FollowOptions,
    observer: Observer<'_>,
    stop: impl Future<Output = ()>,
) -> Result<Timestamp, Error> {
    if destination.is_stream() {
        return Err(Error::Destination("changes need a directory or S3".to_owned()));
    }
    cluster.check_makes_backups()?;
    let cluster = &cluster.for_backup();
    crate::key_check::before_change(destination).await?;
    let mut follower = Follower::begin(cluster, destination, options, observer).await?;
    let (range, from) = (WatchRange::txn(b"", b""), WatchFrom::After(follower.written));
    let mut watcher = patiently(async || cluster.watch(&range, from.clone()).await).await?;
    let mut backlog = Backlog::new(observer, destination.keys().clone());
    let (mut stop, mut last_write) = (pin!(stop), now());
    let mut progress = (follower.complete, now());
    let mut end = None;
    while end.is_none_or(|end| follower.complete < end) {
        let polled = if end.is_some() {
            watcher.poll(options.every).await
        } else if let Either::Right((polled, _)) =
            select(stop.as_mut(), pin!(watcher.poll(options.every))).await
        {
            polled
        } else {
            let Some(Ok(time)) = timeout(STOP_TIME_WAIT_MAX, cluster.timestamp()).await else {
                break;
            };
            end = Some(time);
            // The rest may not come in time.
            follower.write().await?;
            continue;
        };
        match polled {
            Ok(batch) => {
                backlog.push(&batch, leases_since(cluster, &batch, observer).await?);
                follower.take(&mut backlog).await?;
                follower.complete = watcher.mark();
            }
            Err(error) if is_passing(&error) => delay(&error, observer).await,
            Err(ClientError::Txn(TxnRefusal::TooOld(at))) if follower.skip_past(at).await? => {
                let from = WatchFrom::After(follower.written);
                watcher = patiently(async || cluster.watch(&range, from.clone()).await).await?;
                backlog = Backlog::new(observer, destination.keys().clone());
            }
            Err(error) => return Err(crate::lineage::explain(error, destination, watcher.mark())),
        }
        if follower.complete > progress.0 {
            progress = (follower.complete, now());
        } else if progress.1.elapsed() >= STALL_TELL.max(2 * options.every) {
            progress.1 = now();
            observer(Event::Notice(format!(
                "no commit after {} is kept yet, and later ones wait: the follower is catching \
                 up, a region has no leader, or a lock lives long (`pinion txn locks`)",
                follower.dates.text(follower.complete)
            )));
        }
        if last_write.elapsed() >= options.every {
            follower.write().await?;
            last_write = now();
        }
    }
    follower.write().await.map(|()| follower.written)
}

/// Tells the records of leases in a batch. Like the watch, it outlasts an outage of the cluster.
async fn leases_since(
    cluster: &Cluster,
    batch: &WatchBatch,
    observer: Observer<'_>,
) -> Result<Since, ClientError> {
    loop {
        match crate::leases::since(cluster, batch.events.iter().map(|it| &it.key[..])).await {
            Err(error) if is_passing(&error) => delay(&error, observer).await,
            answer => return answer,
        }
    }
}

async fn delay(error: &ClientError, observer: Observer<'_>) {
    observer(Event::Notice(format!("still following, but delayed: {error}")));
    sleep(AFTER_FAILURE).await;
}

struct Follower<'a> {
    cluster: &'a Cluster,
    destination: &'a Destination,
    observer: Observer<'a>,
    /// The name of its GC barrier.
    owner: String,
    hold: Duration,
    /// The files reach so far.
    written: Timestamp,
    /// `plain` has all commits from there up to here.
    complete: Timestamp,
    plain: Vec<u8>,
    /// The last file, if it has no changes.
    empty: Option<Span>,
    backups: BackupTimes,
    dates: Dates,
    /// The version of the access table that it has written, and that table's revocations.
    access_version: u64,
    revoked: BTreeSet<Digest>,
}

impl<'a> Follower<'a> {
    /// Begins at the end of the files. If the cluster does not have that time any more, it begins
    /// at the earliest backup whose time it has, or else now.
    async fn begin(
        cluster: &'a Cluster,
        destination: &'a Destination,
        options: FollowOptions,
        observer: Observer<'a>,
    ) -> Result<Self, Error> {
        let history = History::of(destination).await?;
        let mut times = Vec::new();
        if let Some(last) = history.last() {
            times.push((history.read(last).await?.cluster, last.through));
        }
        for id in destination.backups().await? {
            // A damaged backup is no reason to lose the changes after the others.
            let start = match destination.record::<Start>(id, START).await {
                Err(error) if is_outage(&error) => return Err(error),
                read => read.ok().flatten(),
            };
            times.extend(start.map(|start| (start.cluster, Timestamp(start.timestamp))));
        }
        if let Some(&(theirs, _)) = times.iter().find(|(theirs, _)| *theirs != cluster.id()) {
            let destination = destination.locate("");
            return Err(Error::OtherCluster { destination, theirs, ours: cluster.id() });
        }
        let end = history.last().map(|last| last.through);
        crate::lineage::check_newest(cluster, destination).await?;
        destination.check_space(FOLDER, FILE_BYTES).await?;
        let mut times = times.into_iter().map(|(_, time)| time).filter(|time| Some(*time) >= end);
        let hold = options.hold.max(3 * options.every).max(3 * AFTER_FAILURE);
        let (zero, plain) = (Timestamp::ZERO, Vec::new());
        let owner = barrier_name(destination).await?;
        let mut new = Self {
            cluster,
            destination,
            observer,
            owner,
            hold,
            written: zero,
            complete: zero,
            plain,
            empty: None,
            backups: BackupTimes::default(),
            dates: Box::pin(kept_dates(cluster, destination, observer)).await?,
            access_version: 0,
            revoked: BTreeSet::new(),
        };
        let is_known = loop {
            let known = times.next();
            new.written = match known {
                Some(time) => time,
                None => patiently(async || cluster.timestamp().await).await?,
            };
            match patiently(async || new.renew_barrier().await).await {
                Err(ClientError::Refused(Refusal::InvalidArgument(_))) if known.is_some() => {}
                renewed => break renewed.map(|()| known.is_some())?,
            }
        };
        new.complete = new.written;
        Box::pin(new.write_dates()).await?;
        if let Some(end) = end.filter(|end| *end < new.written) {
            let end = new.dates.text(end);
            observer(Event::Notice(format!("there is a gap after {end}: those changes are gone")));
        }
        let advice =
            if is_known { "" } else { "; make a backup now, since none reaches that time" };
        let from = new.dates.text(new.written);
        observer(Event::Notice(format!("following from {from}{advice}")));
        Ok(new)
    }

    /// Goes on from the first backup from `at` on, since the cluster lacks commits before that, as
    /// after damaged keys were given up. Returns `false` if there is no such backup.
    async fn skip_past(&mut self, at: Timestamp) -> Result<bool, Error> {
        self.write().await?;
        let end = self.dates.text(self.written);
        let gap = format!("there is a gap after {end}: the cluster no longer has all changes");
        for id in self.destination.backups().await? {
            let time = crate::lineage::time_of_backup(self.destination, id).await.ok().flatten();
            if let Some(time) = time.filter(|time| *time >= at && *time > self.written) {
                crate::lineage::check(self.cluster, self.destination, time).await?;
                let from = self.dates.text(time);
                (self.observer)(Event::Notice(format!("{gap}; following from {from}")));
                (self.written, self.complete, self.empty) = (time, time, None);
                return Ok(true);
            }
        }
        let advice = "make a backup with --fresh, and follow again";
        (self.observer)(Event::Notice(format!("{gap}; {advice}")));
        Ok(false)
    }

    /// Takes the commits that are complete. Those that share a timestamp stay in one file.
    async fn take(&mut self, backlog: &mut Backlog<'_>) -> Result<(), Error> {
        while let Some(commit_ts) = backlog.pop(&mut self.plain).await? {
            self.complete = commit_ts;
            if self.plain.len() >= FILE_BYTES {
                self.write().await?;
            }
        }
        Ok(())
    }

    /// Writes the commits that are complete, and moves the barrier behind them.
    async fn write(&mut self) -> Result<(), Error> {
        Box::pin(self.write_access()).await?;
        if self.complete > self.written {
            let new = (self.written, self.complete);
            self.outlast(async || {
                self.backups.check_span(self.cluster, self.destination, new).await
            })
            .await?;
            Box::pin(self.write_dates()).await?;
            let plain = std::mem::take(&mut self.plain);
            let replaced = self.empty.take().filter(|_| plain.is_empty());
            let after = replaced.map_or(self.written, |span| span.after);
            let span = Span { after, through: self.complete, is_empty: plain.is_empty() };
            let file = ChangeFile { cluster: self.cluster.id(), span, plain };
            let path = span.path();
            let bytes = self.destination.seal(&path, file.encode().into())?;
            // A buffer that grows anew for each file would leave its earlier sizes behind.
            self.plain = file.plain;
            self.plain.clear();
            self.plain.shrink_to(2 * FILE_BYTES);
            self.outlast(async || self.destination.put_sealed(&path, bytes.clone()).await).await?;
            if let Some(replaced) = replaced {
                self.outlast(async || self.destination.delete_path(&replaced.path()).await).await?;
            }
            (self.written, self.empty) = (span.through, span.is_empty.then_some(span));
        }
        // Without its barrier the watch still ends with an error before it loses a change.
        drop(self.renew_barrier().await);
        Ok(())
    }

    /// Writes the cluster's access table and its revocations, each if it has changed.
    async fn write_access(&mut self) -> Result<(), Error> {
        let read = async {
            let table = self.cluster.change_access(Change::None).await?;
            if table.version == self.access_version && table.revoked == self.revoked {
                return Ok(None);
            }
            self.cluster.timestamp().await.map(|now| Some((table, now)))
        };
        let (table, now) = match timeout(ACCESS_WAIT_MAX, read).await {
            Some(Ok(Some(changed))) => changed,
            Some(Err(error)) if !is_passing(&error) => return Err(error.into()),
            // The commits must be saved while the cluster is unhealthy. The next write asks again.
            _ => return Ok(()),
        };
        // The files replace the earlier ones, and a cluster that has gone back has an older table.
        self.outlast(async || crate::lineage::check_newest(self.cluster, self.destination).await)
            .await?;
        let (cluster, version) = (self.cluster.id(), table.version);
        if table.revoked != self.revoked {
            let file = RevocationFile { cluster, revoked: table.revoked.clone() };
            self.outlast(async || followed::save(self.destination, &file, now).await).await?;
            self.revoked = file.revoked;
        }
        let file = AccessFile::new(cluster, table);
        self.outlast(async || followed::save(self.destination, &file, now).await).await?;
        self.access_version = version;
        Ok(())
    }

    /// Writes the dates of the commits that are complete, unless they have some.
    async fn write_dates(&mut self) -> Result<(), Error> {
        if self.dates.end() >= Some(self.complete) {
            return Ok(());
        }
        match timeout(DATES_WAIT_MAX, self.cluster.calendar()).await {
            Some(Ok(calendar)) => self.dates.extend(self.cluster.id(), &calendar),
            Some(Err(error)) if !is_passing(&error) => return Err(error.into()),
            // The commits must be saved while the cluster is unhealthy. The next write asks again.
            _ => return Ok(()),
        }
        self.outlast(async || self.dates.save(self.destination).await).await
    }

    /// Repeats an operation during an outage of the destination. The barrier is not renewed
    /// meanwhile, so a destination that never comes back does not keep old versions for ever.
    async fn outlast(&self, operation: impl AsyncFn() -> Result<(), Error>) -> Result<(), Error> {
        let (begun, mut told) = (now(), None);
        loop {
            match operation().await {
                Err(error) if is_outage(&error) && begun.elapsed() < self.hold => {
                    if told.is_none_or(|told| begun.elapsed() >= told + STALL_TELL) {
                        told = Some(begun.elapsed());
                        let notice = format!("waiting for the destination: {error}");
                        (self.observer)(Event::Notice(notice));
                    }
                }
                done => return done,
            }
            sleep(AFTER_FAILURE).await;
        }
    }

    async fn renew_barrier(&self) -> Result<(), ClientError> {
        let owner = self.owner.clone();
        let ttl_ms = u64::try_from(self.hold.as_millis()).unwrap_or(u64::MAX);
        self.cluster.set_gc_barrier(GcBarrier { owner, ts: self.written, ttl_ms }).await.map(drop)
    }
}

/// The dates that earlier followers have kept. A damaged file is no reason to lose new commits.
async fn kept_dates(
    cluster: &Cluster,
    destination: &Destination,
    observer: Observer<'_>,
) -> Result<Dates, Error> {
    let dates = Dates::read(destination).await;
    match dates.and_then(|dates| dates.check_cluster(destination, cluster.id()).map(|()| dates)) {
        Err(error) if error.is_damage() || error.needs_key() => {
            let loss = "a restore until an earlier time needs a timestamp";
            observer(Event::Notice(format!("{error}; {loss}")));
            Ok(Dates::default())
        }
        dates => dates,
    }
}

/// A name that stays over restarts. Two machines may have destinations of the same path, so a
/// random id in the destination is part of it. A copy of a destination differs by its path.
async fn barrier_name(destination: &Destination) -> Result<String, Error> {
    let names = destination.list_folder(FOLDER).await?;
    let id = match names.into_iter().filter(|name| name.ends_with(ID_SUFFIX)).min() {
        Some(id) => id,
        None => {
            let id = format!("{:016x}{ID_SUFFIX}", random_u64());
            destination.put(&format!("{FOLDER}/{id}"), Vec::new()).await?;
            id
        }
    };
    Ok(format!("follow-{:08x}", crc32fast::hash(destination.locate(&id).as_bytes())))
}
