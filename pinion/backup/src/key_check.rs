//! Whether a command has the keys that its destination needs.

use crate::follow::ID_SUFFIX;
use crate::format::changes::FOLDER;
use crate::format::names::{MANIFEST, START};
use crate::history::History;
use crate::retry::is_outage;
use crate::{Destination, Error};

/// Refuses to change a destination with a forgotten or a wrong key.
///
/// Without keys, no backup may be encrypted. With keys, the newest backup must open, and so must
/// the last changes unless an encrypted backup is later. Older keys may have been put away.
pub(crate) async fn before_change(destination: &Destination) -> Result<(), Error> {
    let has_keys = !destination.keys().is_empty();
    let backups = destination.backups().await?;
    let last = History::of(destination).await?.last();
    for id in backups.into_iter().rev() {
        let is_open = opens(destination, &id.path(START)).await?
            || opens(destination, &id.path(MANIFEST)).await?;
        if is_open && has_keys {
            // The last files of a follower that has ended are never pruned.
            let made = crate::lineage::time_of_backup(destination, id).await?;
            if last.is_none_or(|last| Some(last.through) < made)
                && matches!(destination.key_of(&id.path(START)).await, Ok(Some(_)))
            {
                return Ok(());
            }
            break;
        }
    }
    if let Some(last) = last
        && (opens(destination, &last.path()).await? || has_keys)
    {
        return Ok(());
    }
    // A follower that has just begun has written only this file.
    for name in destination.list_folder(FOLDER).await?.iter().filter(|it| it.ends_with(ID_SUFFIX)) {
        opens(destination, &format!("{FOLDER}/{name}")).await?;
    }
    Ok(())
}

/// False for a file that is missing or damaged, and so says nothing about keys.
async fn opens(destination: &Destination, path: &str) -> Result<bool, Error> {
    match destination.get(path, None).await {
        Err(error) if error.needs_key() || is_outage(&error) => Err(error),
        read => Ok(read.is_ok_and(|file| file.starts_with(crate::format::MAGIC))),
    }
}
