//! Removing old backups, but none that a remaining one needs.
//!
//! An old backup goes only if those that take its place can be restored. So a backup counts as
//! kept only after its data was read.

use crate::dates::Dates;
use crate::format::manifest::{Manifest, Start};
use crate::format::names::{MANIFEST, START};
use crate::history::History;
use crate::progress::Observer;
use crate::reader::Reader;
use crate::verify::Verified;
use crate::{BackupId, Destination, Error, Event, Listed, State, list};
use pinion_runtime::compiled_once;
use pinion_types::{ClusterTime, Timestamp, WallTime};
use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

/// An unfinished backup of this age is given up, if a later one is complete. A younger one may
/// still be running.
const ABANDONED_AFTER: Duration = Duration::from_hours(24);

/// Which backups [`prune`] keeps.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct PruneOptions {
    keep: NonZeroUsize,
    keep_within: Option<Duration>,
    dry_run: bool,
    verify: bool,
}

impl PruneOptions {
    /// Keeps so many of the newest backups that can be restored.
    pub fn keep(keep: NonZeroUsize) -> Self {
        Self { keep, keep_within: None, dry_run: false, verify: true }
    }

    /// Also keeps all backups that are at most so much older than the newest backup or change, and
    /// the older one from which the changes lead into that time.
    pub fn keep_within(self, age: Duration) -> Self {
        Self { keep_within: Some(age), ..self }
    }

    /// Whether only to say what would be removed.
    pub fn dry_run(self, dry_run: bool) -> Self {
        Self { dry_run, ..self }
    }

    /// Whether to read the data of the backups that take the place of older ones. Default true.
    /// Otherwise a backup counts if its files are there and are long enough.
    pub fn verify(self, verify: bool) -> Self {
        Self { verify, ..self }
    }
}

/// Removes the backups that are neither kept nor needed by a kept one. Returns their names, the
/// oldest first. It also removes the changes from before the oldest backup that stays.
///
/// # Errors
/// If a manifest is unreadable or lacks its key, nothing is removed: it may need any other backup.
pub async fn prune(
    destination: &Destination,
    options: PruneOptions,
) -> Result<Vec<BackupId>, Error> {
    prune_observed(destination, options, &drop).await
}

/// Does what [`prune`] does, and names the backups that do not count.
pub async fn prune_observed(
    destination: &Destination,
    options: PruneOptions,
    observer: &dyn Fn(Event),
) -> Result<Vec<BackupId>, Error> {
    prune_boxed(destination, options, observer).await
}

#[compiled_once(?Send)]
async fn prune_boxed(
    destination: &Destination,
    options: PruneOptions,
    observer: &dyn Fn(Event),
) -> Result<Vec<BackupId>, Error> {
    crate::unread::tell(destination, observer).await;
    crate::key_check::before_change(destination).await?;
    let mut listed = Vec::new();
    for backup in list(destination).await? {
        match backup.state {
            State::Unreadable(error) | State::NeedsKey(error) => return Err(error),
            _ => listed.push(backup),
        }
    }
    let history = History::of(destination).await?;
    let dates = Dates::for_messages(destination).await;
    let now = present(&listed, &dates);
    let planner = Planner { destination, listed: &listed, history: &history, dates, now, options };
    let mut plan = planner.plan(None, observer).await?;
    if options.verify && !plan.removed.is_empty() {
        plan = planner.plan(Some(Verified::default()), observer).await?;
    }
    if !options.dry_run {
        // The newest goes first, so that an interruption leaves no backup without its base.
        for id in &plan.removed {
            remove(destination, *id).await?;
        }
        history.remove_through(plan.oldest.unwrap_or_default()).await?;
    }
    plan.removed.reverse();
    Ok(plan.removed)
}

struct Planner<'a> {
    destination: &'a Destination,
    listed: &'a [Listed],
    history: &'a History<'a>,
    dates: Dates,
    now: ClusterTime,
    options: PruneOptions,
}

#[derive(Default)]
struct Plan {
    /// The newest first.
    removed: Vec<BackupId>,
    /// The timestamp of the oldest backup that stays.
    oldest: Option<Timestamp>,
}

impl Planner<'_> {
    /// With `verified`, it reads each backup before that counts, and tells only of what it finds
    /// there. Without, it tells of the backups that are listed as broken.
    async fn plan(
        &self,
        mut verified: Option<Verified>,
        observer: Observer<'_>,
    ) -> Result<Plan, Error> {
        let abandoned = BackupId::first_of(self.now.minus(ABANDONED_AFTER));
        let window = self.options.keep_within.map(|age| self.now.minus(age));
        let (mut needed, mut counted, mut plan) = (BTreeSet::new(), 0, Plan::default());
        // The start of the window, until a backup from before it is found that can be restored.
        let mut uncovered = window;
        // A backup needs only earlier ones, so one pass from the newest finds all that are needed.
        for Listed { id, state, .. } in self.listed.iter().rev() {
            let is_recent = window.is_some_and(|start| *id >= BackupId::first_of(start));
            let Some(summary) = state.summary() else {
                if counted == 0 || *id > abandoned || is_recent || needed.contains(id) {
                    let start = self.destination.record::<Start>(*id, START).await?;
                    needed.extend(start.as_ref().and_then(|it| it.base));
                    plan.oldest = plan
                        .oldest
                        .map(|later| start.map_or(later, |it| later.min(Timestamp(it.timestamp))));
                } else {
                    plan.removed.push(*id);
                }
                continue;
            };
            let reaches =
                |start| self.dates.time_of(self.history.reach(summary.timestamp)) >= start;
            let opens_window = !is_recent && uncovered.is_some_and(reaches);
            let is_wanted = counted < self.options.keep.get() || opens_window;
            let fault = match (state, &mut verified) {
                (State::Complete(_), Some(verified)) if is_wanted => {
                    self.damage(*id, verified).await?
                }
                (_, None) => state.fault(),
                _ => None,
            };
            if is_wanted && fault.is_none() && matches!(state, State::Complete(_)) {
                counted += 1;
                uncovered = uncovered.filter(|_| is_recent);
            }
            if is_wanted || is_recent || needed.contains(id) {
                plan.oldest = Some(summary.timestamp);
                needed.extend(&summary.needs);
                if let Some(fault) = fault {
                    observer(Event::Notice(format!("backup {id} does not count: {fault}")));
                }
            } else {
                plan.removed.push(*id);
            }
        }
        Ok(plan)
    }

    /// What is wrong with the data of a backup, if anything.
    async fn damage(&self, id: BackupId, verified: &mut Verified) -> Result<Option<String>, Error> {
        let destination = self.destination;
        let Some(manifest) = destination.record::<Manifest>(id, MANIFEST).await? else {
            return Ok(Some("its manifest has gone".to_owned()));
        };
        match verified.read_rest(Reader { destination, manifest: &manifest }).await {
            Ok(()) => Ok(None),
            Err(error) if error.is_damage() => Ok(Some(error.to_string())),
            Err(error) => Err(error),
        }
    }
}

async fn remove(destination: &Destination, id: BackupId) -> Result<(), Error> {
    destination.delete(id, &[MANIFEST.to_owned()]).await?;
    let files: Vec<_> = destination.list(id).await?.into_keys().collect();
    destination.delete(id, &files).await
}

/// The time from which ages count back: the cluster's last one that the destination has. This
/// machine's clock can only make it earlier, so no single wrong clock removes a backup.
fn present(listed: &[Listed], dates: &Dates) -> ClusterTime {
    let made = listed.iter().filter_map(|backup| Some(backup.state.summary()?.time));
    let newest = made.chain(dates.end().map(|end| dates.time_of(end))).max().unwrap_or_default();
    newest.min(WallTime::new(pinion_runtime::wall_clock()).as_only_clock())
}
