//! Finding the backups of a destination.

use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::history::History;
use crate::progress::Observer;
use crate::{BackupId, Destination, Error, Event};
use pinion_types::Timestamp;

/// A folder of a destination.
#[derive(Debug)]
#[non_exhaustive]
pub struct Listed {
    /// The backup's name.
    pub id: BackupId,
    /// What the folder has.
    pub state: State,
    /// The latest time to which the kept changes can bring it, if there are any after it.
    pub until: Option<Timestamp>,
}

/// Whether a backup counts. Only [`verify`](crate::verify()) reads its data.
#[derive(Debug)]
#[non_exhaustive]
pub enum State {
    /// It has a manifest, and so have the backups that it needs.
    Complete(Summary),
    /// It has a manifest, but needs this backup, which has none.
    WithoutBase(Summary, BackupId),
    /// It is being written, or was interrupted.
    Unfinished,
    /// Its manifest is damaged, or has a newer format.
    Unreadable(Error),
}

/// What a manifest says.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The backup's name.
    pub id: BackupId,
    /// The id of the cluster that it was made of.
    pub cluster: u64,
    /// The transactional keys are those of this timestamp.
    pub timestamp: Timestamp,
    /// The backup with which it was compared, if it is incremental.
    pub base: Option<BackupId>,
    /// The backups whose data files it uses.
    pub needs: Vec<BackupId>,
    /// The number of its raw and transactional keys.
    pub keys: u64,
    /// The size of all its pairs before compression, shared ones included.
    pub bytes: u64,
    /// The size of its own data files and indexes.
    pub stored_bytes: u64,
}

impl Summary {
    pub(crate) fn of(manifest: &Manifest) -> Self {
        Self {
            id: manifest.id(),
            cluster: manifest.start.cluster,
            timestamp: Timestamp(manifest.start.timestamp),
            base: manifest.start.base,
            needs: manifest.needs().into_iter().collect(),
            keys: sum(manifest.indexes().map(|index| index.keys)),
            bytes: sum(manifest.indexes().map(|index| index.bytes)),
            stored_bytes: sum(manifest.parts.iter().map(|part| part.stored_bytes)),
        }
    }
}

/// The backups of a destination, the oldest first.
pub async fn list(destination: &Destination) -> Result<Vec<Listed>, Error> {
    let (mut listed, history) = (Vec::<Listed>::new(), History::of(destination).await?);
    for id in destination.backups().await? {
        let state = match destination.record::<Manifest>(id, MANIFEST).await {
            Ok(Some(manifest)) => {
                let has_manifest = |id: &BackupId| {
                    listed.iter().any(|it| it.id == *id && !matches!(it.state, State::Unfinished))
                };
                match manifest.needs().into_iter().find(|base| !has_manifest(base)) {
                    Some(base) => State::WithoutBase(Summary::of(&manifest), base),
                    None => State::Complete(Summary::of(&manifest)),
                }
            }
            // Some servers list a folder for a while after its last file is removed.
            Ok(None) if destination.list(id).await?.is_empty() => continue,
            Ok(None) => State::Unfinished,
            Err(error @ Error::Format { .. }) => State::Unreadable(error),
            Err(error) => return Err(error),
        };
        let from = if let State::Complete(it) = &state { Some(it.timestamp) } else { None };
        let until = from.map(|from| history.reach(from)).filter(|until| Some(*until) > from);
        listed.push(Listed { id, state, until });
    }
    Ok(listed)
}

/// The manifest of the named backup, or else the newest one. A damaged manifest is an error: an
/// older backup never takes its place in silence.
pub(crate) async fn choose(
    destination: &Destination,
    named: Option<BackupId>,
    observer: Observer<'_>,
) -> Result<Manifest, Error> {
    if let Some(id) = named {
        let missing = || Error::NoSuchBackup { file: destination.locate(&id.path(MANIFEST)) };
        return destination.record(id, MANIFEST).await?.ok_or_else(missing);
    }
    for id in destination.backups().await?.into_iter().rev() {
        if let Some(manifest) = destination.record(id, MANIFEST).await? {
            return Ok(manifest);
        }
        observer(Event::Notice(format!("backup {id} is unfinished, and does not count")));
    }
    Err(Error::NoBackup { destination: destination.locate("") })
}

/// Adds numbers from a file, which may be anything.
pub(crate) fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}
