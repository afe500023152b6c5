//! Choosing the backup from which a restore begins. A restore that would leave out something later
//! is refused, unless its caller has named a backup or a time.

use super::part::RestorePart;
use super::{RestoreOptions, Until};
use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::history::{History, time_of};
use crate::progress::Observer;
use crate::range::KeyRange;
use crate::reader::Reader;
use crate::{BackupId, Destination, Error, catalog};
use futures_util::StreamExt as _;
use pinion_client::Zone;
use pinion_types::Timestamp;

/// The manifest of the named backup, or else of the newest one that is not later than `until`. All
/// of its files are there.
pub(super) async fn choose(
    destination: &Destination,
    options: &RestoreOptions,
    observer: Observer<'_>,
) -> Result<Manifest, Error> {
    let RestoreOptions { backup: named, recorded_backup, until, zone, .. } = *options;
    let backup = named.or(recorded_backup);
    let is_chosen = match until {
        None => named.is_some(),
        Some(until) => backup.is_some() && until != Until::Latest,
    };
    crate::unread::check(destination, is_chosen, observer).await?;
    let manifest = match (backup, until) {
        (None, Some(Until::Timestamp(time))) => newest_until(destination, time, observer).await?,
        _ => catalog::choose(destination, backup, observer).await?,
    };
    Reader { destination, manifest: &manifest }.check_files().await?;
    if named.is_none() && until.is_none() && zone != Some(Zone::Raw) {
        let history = History::of(destination).await?;
        let made = Timestamp(manifest.start.timestamp);
        if let Some(end) = history.end_of_commits()
            && has_commit_after(&history, made, &RestorePart::keys(options.part.as_ref())).await?
        {
            let [time, end] = [made, end].map(time_of);
            return Err(Error::LaterCommits { backup: manifest.id(), time, end });
        }
    }
    Ok(manifest)
}

/// The newest backup that is not later than `time`. If there is none, it is the oldest backup,
/// which says how far back the destination reaches.
async fn newest_until(
    destination: &Destination,
    time: Timestamp,
    observer: Observer<'_>,
) -> Result<Manifest, Error> {
    let mut earlier = destination.backups().await?;
    let later = earlier.split_off(earlier.partition_point(|id| *id <= BackupId::at(time)));
    for id in earlier.into_iter().rev().chain(later) {
        if let Some(manifest) = destination.record(id, MANIFEST).await? {
            return Ok(manifest);
        }
        observer(catalog::does_not_count(id));
    }
    Err(Error::NoBackup { destination: destination.locate("") })
}

/// Whether the change files have a commit in a range after a timestamp, before or after a gap.
async fn has_commit_after(
    history: &History<'_>,
    after: Timestamp,
    range: &KeyRange,
) -> Result<bool, Error> {
    let spans = history.spans().iter().filter(|span| !span.is_empty && span.through > after);
    let mut files = history.read_ahead(spans.copied());
    while let Some((span, read)) = files.next().await {
        let file = match read.and_then(|bytes| history.decode(&bytes, span)) {
            // It has commits, and nobody can tell which.
            Err(error) if error.is_damage() => return Ok(true),
            file => file?,
        };
        let changes = file.changes().expect("the file was checked when it was read");
        if changes.iter().any(|change| change.commit_ts > after && range.contains(change.key)) {
            return Ok(true);
        }
    }
    Ok(false)
}
