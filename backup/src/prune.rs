//! Removing old backups, but none that a remaining one needs.

use crate::format::manifest::Start;
use crate::format::names::{MANIFEST, START};
use crate::history::History;
use crate::{BackupId, Destination, Error, Listed, State, list};
use pinion_types::Timestamp;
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
}

impl PruneOptions {
    /// Keeps so many of the newest complete backups.
    pub fn keep(keep: NonZeroUsize) -> Self {
        Self { keep, keep_within: None, dry_run: false }
    }

    /// Also keeps all backups that are at most so old, by this machine's clock.
    pub fn keep_within(self, age: Duration) -> Self {
        Self { keep_within: Some(age), ..self }
    }

    /// Whether only to say what would be removed.
    pub fn dry_run(self, dry_run: bool) -> Self {
        Self { dry_run, ..self }
    }
}

/// Removes the backups that are neither kept nor needed by a kept one. Returns their names, the
/// oldest first. It also removes the changes from before the oldest backup that stays.
///
/// # Errors
/// If a manifest is unreadable, nothing is removed: it may need any other backup.
pub async fn prune(
    destination: &Destination,
    options: PruneOptions,
) -> Result<Vec<BackupId>, Error> {
    let (abandoned, recent) = (id_ago(ABANDONED_AFTER), options.keep_within.map(id_ago));
    let (mut needed, mut complete, mut removed) = (BTreeSet::new(), 0, Vec::new());
    let mut oldest = None;
    // A backup needs only earlier ones, so one pass from the newest finds all that are needed.
    for Listed { id, state, .. } in list(destination).await?.into_iter().rev() {
        let is_wanted = complete < options.keep.get() || recent.is_some_and(|first| id >= first);
        complete += usize::from(matches!(state, State::Complete(_)));
        match state {
            State::Unreadable(error) => return Err(error),
            State::Complete(summary) | State::WithoutBase(summary, _)
                if is_wanted || needed.contains(&id) =>
            {
                oldest = Some(summary.timestamp);
                needed.extend(summary.needs);
            }
            State::Unfinished if complete == 0 || id > abandoned || needed.contains(&id) => {
                needed.extend(destination.record::<Start>(id, START).await?.and_then(|it| it.base));
            }
            _ => removed.push(id),
        }
    }
    if !options.dry_run {
        // The newest goes first, so that an interruption leaves no backup without its base.
        for id in &removed {
            remove(destination, *id).await?;
        }
        History::of(destination).await?.remove_through(oldest.unwrap_or_default()).await?;
    }
    removed.reverse();
    Ok(removed)
}

async fn remove(destination: &Destination, id: BackupId) -> Result<(), Error> {
    destination.delete(id, &[MANIFEST.to_owned()]).await?;
    let files: Vec<_> = destination.list(id).await?.into_keys().collect();
    destination.delete(id, &files).await
}

/// The name of a backup of this age.
fn id_ago(age: Duration) -> BackupId {
    let ms = pinion_runtime::wall_clock().saturating_sub(age).as_millis();
    BackupId::at(Timestamp::from_ms(u64::try_from(ms).unwrap_or(u64::MAX)))
}
