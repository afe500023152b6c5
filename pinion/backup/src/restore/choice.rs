//! Choosing the backup from which a restore begins. A restore that would leave out something later
//! is refused, unless its caller has named a backup or a time.

use super::part::RestorePart;
use super::{RestoreOptions, Until};
use crate::dates::{Dates, utc};
use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::history::History;
use crate::lineage::time_of_backup;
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
            && has_commit_in(
                &history,
                (made, Timestamp::MAX),
                &RestorePart::keys(options.part.as_ref()),
            )
            .await?
        {
            let time = utc(manifest.start.time());
            let end = Dates::for_messages(destination).await.text(end);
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
    let mut later = Vec::new();
    while let Some(&id) = earlier.last() {
        // A name has only the time, so it decides only where the start cannot be read.
        let made = match time_of_backup(destination, id).await {
            Err(error) if error.needs_key() => None,
            made => made?,
        };
        if made.map_or(id <= BackupId::at(time), |made| made <= time) {
            break;
        }
        later.extend(earlier.pop());
    }
    later.reverse();
    for id in earlier.into_iter().rev().chain(later) {
        if let Some(manifest) = destination.record(id, MANIFEST).await? {
            return Ok(manifest);
        }
        observer(catalog::does_not_count(id));
    }
    Err(Error::NoBackup { destination: destination.locate("") })
}

/// Whether the change files have a commit of `(after, through]` in a range, before or after a gap.
pub(super) async fn has_commit_in(
    history: &History<'_>,
    (after, through): (Timestamp, Timestamp),
    range: &KeyRange,
) -> Result<bool, Error> {
    let spans = history.spans().iter();
    let spans = spans.filter(|span| !span.is_empty && span.through > after && span.after < through);
    let mut files = history.read_ahead(spans.copied());
    while let Some((span, read)) = files.next().await {
        let file = match read.and_then(|bytes| history.decode(&bytes, span)) {
            // It has commits, and nobody can tell which.
            Err(error) if error.is_damage() => return Ok(true),
            file => file?,
        };
        let changes = file.changes().expect("the file was checked when it was read");
        let is_within = |commit_ts| after < commit_ts && commit_ts <= through;
        if changes.iter().any(|change| is_within(change.commit_ts) && range.contains(change.key)) {
            return Ok(true);
        }
    }
    Ok(false)
}
