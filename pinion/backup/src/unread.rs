//! Finding what looks like a backup or like changes in a destination, and is not read. It may be
//! newer than all that is read, so every command names it, and none takes another backup for the
//! newest one.

use crate::format::changes::{FOLDER, Span};
use crate::format::names::{MANIFEST, START, has_backup_name};
use crate::progress::Observer;
use crate::{BackupId, Destination, Error, Event};
use pinion_types::cold_sort::ColdSort as _;

/// Folders with other names into which a command looks, at most.
const FOLDERS_MAX: usize = 1000;
/// Sentences at most.
const TOLD_MAX: usize = 20;

/// A sentence for each thing that is not read. A folder that cannot be listed is passed over: a
/// destination may have folders of other owners, such as `lost+found`.
pub async fn unread(destination: &Destination) -> Vec<String> {
    let mut found = destination.passed_over().await;
    let mut name = |path: &str, why: &str| {
        found.push(format!("{} is not read: {why}", destination.locate(path)));
    };
    let mut folders = destination.folders().await.unwrap_or_default();
    folders.retain(|folder| folder != FOLDER && folder.parse::<BackupId>().is_err());
    folders.cold_sort();
    for folder in folders.iter().take(FOLDERS_MAX) {
        let files = destination.list_folder(folder).await.unwrap_or_default();
        if has_backup_name(folder) || files.iter().any(|it| it == MANIFEST || it == START) {
            name(folder, "it looks like a backup, but does not have the name that it was given");
        } else if files.iter().any(|file| Span::of_name(file).is_some()) {
            name(folder, "it has changes, which count only in the folder `changes`");
        }
    }
    let mut files = destination.list_folder("").await.unwrap_or_default();
    files.retain(|file| !file.contains('/') && !file.starts_with("._"));
    files.cold_sort();
    for file in files {
        if file == MANIFEST {
            name(&file, "a backup's files must be in a folder with its name");
        } else if has_backup_name(&file) || is_archive(&file) {
            name(&file, "it may be the archive of a backup, which must be given by itself");
        }
    }
    let mut changes = destination.list_folder(FOLDER).await.unwrap_or_default();
    changes.cold_sort();
    for file in changes.iter().filter(|file| Span::is_renamed(file)) {
        name(&format!("{FOLDER}/{file}"), "it looks like changes, but has another name");
    }
    if found.len() > TOLD_MAX {
        let more = found.drain(TOLD_MAX..).count();
        found.push(format!("{more} more files or folders like these are not read"));
    }
    found
}

/// Gives those sentences to an observer.
pub(crate) async fn tell(destination: &Destination, observer: Observer<'_>) {
    unread(destination).await.into_iter().map(Event::Notice).for_each(observer);
}

/// Fails if something is not read, unless the caller has chosen which files it wants.
pub(crate) async fn check(
    destination: &Destination,
    is_chosen: bool,
    observer: Observer<'_>,
) -> Result<(), Error> {
    let found = unread(destination).await;
    if !is_chosen && !found.is_empty() {
        return Err(Error::Unread(found));
    }
    found.into_iter().map(Event::Notice).for_each(observer);
    Ok(())
}

fn is_archive(file: &str) -> bool {
    file.split('.').skip(1).any(|extension| matches!(extension, "tar" | "tgz" | "zip"))
}
