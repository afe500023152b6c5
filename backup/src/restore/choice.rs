//! Choosing the backup from which a restore begins.

use super::Until;
use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::history::History;
use crate::progress::Observer;
use crate::reader::Reader;
use crate::{BackupId, Destination, Error, Event, catalog};
use pinion_types::Timestamp;

/// The manifest of the named backup, or else of the newest one that is not later than `until`. All
/// of its files are there.
pub(super) async fn choose(
    destination: &Destination,
    mut named: Option<BackupId>,
    until: Option<Until>,
    observer: Observer<'_>,
) -> Result<Manifest, Error> {
    if let (None, Some(until)) = (named, until) {
        let mut earlier = destination.backups().await?;
        let time = if let Until::Timestamp(time) = until { Some(BackupId::at(time)) } else { None };
        let later = earlier.split_off(earlier.partition_point(|id| time.is_none_or(|t| *id <= t)));
        if let Some(manifest) = newest_whole(destination, earlier, time, observer).await? {
            return Ok(manifest);
        }
        // The oldest backup says how far back the destination reaches.
        for id in later {
            if destination.record::<Manifest>(id, MANIFEST).await?.is_some() {
                named = Some(id);
                break;
            }
        }
        if named.is_none() {
            return Err(Error::NoBackup { destination: destination.locate("") });
        }
    }
    let manifest = catalog::choose(destination, named, observer).await?;
    Reader { destination, manifest: &manifest }.check_files().await?;
    Ok(manifest)
}

/// The newest of these backups. An older one takes the place of a broken one only if the changes
/// lead from it to `time`, or without a time past the broken one. Both then give the same
/// transactional keys.
async fn newest_whole(
    destination: &Destination,
    backups: Vec<BackupId>,
    time: Option<BackupId>,
    observer: Observer<'_>,
) -> Result<Option<Manifest>, Error> {
    let mut broken = None;
    for id in backups.into_iter().rev() {
        match whole(destination, id).await {
            Ok(None) => observer(catalog::does_not_count(id)),
            Ok(Some(manifest)) => {
                let Some((newer, error)) = broken else { return Ok(Some(manifest)) };
                let history = History::of(destination).await?;
                let reach = history.reach(Timestamp(manifest.start.timestamp));
                if BackupId::at(reach) < time.unwrap_or(newer) {
                    return Err(error);
                }
                observer(Event::Notice(format!("{error}; the older backup {id} takes its place")));
                return Ok(Some(manifest));
            }
            Err(error) if error.is_damage() => broken = broken.or(Some((id, error))),
            Err(error) => return Err(error),
        }
    }
    broken.map_or(Ok(None), |(_, error)| Err(error))
}

async fn whole(destination: &Destination, id: BackupId) -> Result<Option<Manifest>, Error> {
    let Some(manifest) = destination.record(id, MANIFEST).await? else { return Ok(None) };
    Reader { destination, manifest: &manifest }.check_files().await?;
    Ok(Some(manifest))
}
