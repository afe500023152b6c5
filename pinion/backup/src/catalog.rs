//! Finding the backups of a destination.

use crate::format::manifest::Manifest;
use crate::format::names::{MANIFEST, START};
use crate::history::History;
use crate::progress::Observer;
use crate::reader::Reader;
use crate::{BackupId, Destination, Error, Event};
use pinion_runtime::compiled_once;
use pinion_types::{ClusterTime, Timestamp};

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
    /// Whether it is known to be encrypted.
    pub is_encrypted: bool,
}

/// Whether a backup counts. Only [`verify`](crate::verify()) reads its data.
#[derive(Debug)]
#[non_exhaustive]
pub enum State {
    /// It has a manifest, and all files that it needs are there.
    Complete(Summary),
    /// It has a manifest, but needs this backup, which has none.
    WithoutBase(Summary, BackupId),
    /// It is being written, or was interrupted.
    Unfinished,
    /// Its manifest is damaged, or has a newer format.
    Unreadable(Error),
    /// It has a manifest, but a file that it needs is missing or cut short, or an index is damaged.
    Broken(Summary, Error),
    /// It is encrypted with a key that the destination does not have. It may be sound.
    NeedsKey(Error),
}

impl State {
    /// What the manifest says, if there is one that can be read.
    pub fn summary(&self) -> Option<&Summary> {
        match self {
            Self::Complete(it) | Self::WithoutBase(it, _) | Self::Broken(it, _) => Some(it),
            Self::Unfinished | Self::Unreadable(_) | Self::NeedsKey(_) => None,
        }
    }

    /// Why a backup that has a manifest cannot be restored.
    pub fn fault(&self) -> Option<String> {
        match self {
            Self::Complete(_) | Self::Unfinished => None,
            Self::WithoutBase(it, base) => Some(format!("{} needs the missing {base}", it.id)),
            Self::Unreadable(error) | Self::Broken(_, error) | Self::NeedsKey(error) => {
                Some(error.to_string())
            }
        }
    }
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
    /// The cluster's time at that timestamp.
    pub time: ClusterTime,
    /// The backup with which it was compared, if it is incremental.
    pub base: Option<BackupId>,
    /// The backups whose data files it uses.
    pub needs: Vec<BackupId>,
    /// The number of its raw and transactional keys, without the records of leases.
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
            time: manifest.start.time(),
            base: manifest.start.base,
            needs: manifest.needs().into_iter().collect(),
            keys: sum(manifest.indexes().map(|index| index.keys))
                .saturating_sub(manifest.lease_records()),
            bytes: sum(manifest.indexes().map(|index| index.bytes)),
            stored_bytes: sum(manifest.parts.iter().map(|part| part.stored_bytes)),
        }
    }
}

/// The backups of a destination, the oldest first.
pub async fn list(destination: &Destination) -> Result<Vec<Listed>, Error> {
    list_boxed(destination).await
}

#[compiled_once(?Send)]
async fn list_boxed(destination: &Destination) -> Result<Vec<Listed>, Error> {
    let (mut listed, history) = (Vec::<Listed>::new(), History::of(destination).await?);
    for id in destination.backups().await? {
        let state = match destination.record::<Manifest>(id, MANIFEST).await {
            Ok(Some(manifest)) => {
                let has_manifest = |id: &BackupId| {
                    listed.iter().any(|it| it.id == *id && !matches!(it.state, State::Unfinished))
                };
                match manifest.needs().into_iter().find(|base| !has_manifest(base)) {
                    Some(base) => State::WithoutBase(Summary::of(&manifest), base),
                    None => state_of(Reader { destination, manifest: &manifest }).await?,
                }
            }
            // Some servers list a folder for a while after its last file is removed.
            Ok(None) if destination.list(id).await?.is_empty() => continue,
            Ok(None) => match destination.get(&id.path(START), None).await {
                Err(error) if error.needs_key() => State::NeedsKey(error),
                _ => State::Unfinished,
            },
            Err(error) if error.needs_key() => State::NeedsKey(error),
            Err(error @ Error::Format { .. }) => State::Unreadable(error),
            Err(error) => return Err(error),
        };
        let from = if let State::Complete(it) = &state { Some(it.timestamp) } else { None };
        let until = from.map(|from| history.reach(from)).filter(|until| Some(*until) > from);
        let record = id.path(if state.summary().is_some() { MANIFEST } else { START });
        let is_encrypted = matches!(state, State::NeedsKey(_))
            || matches!(destination.key_of(&record).await, Ok(Some(_)));
        listed.push(Listed { id, state, until, is_encrypted });
    }
    Ok(listed)
}

async fn state_of(reader: Reader<'_>) -> Result<State, Error> {
    let summary = Summary::of(reader.manifest);
    match reader.check_files().await {
        Ok(_) => Ok(State::Complete(summary)),
        Err(error) if error.needs_key() => Ok(State::NeedsKey(error)),
        Err(error) if !error.is_damage() => Err(error),
        Err(error) => match reader.destination.record::<Manifest>(summary.id, MANIFEST).await? {
            Some(_) => Ok(State::Broken(summary, error)),
            // Another command is pruning it.
            None => Ok(State::Unfinished),
        },
    }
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
        observer(does_not_count(id));
    }
    Err(Error::NoBackup { destination: destination.locate("") })
}

pub(crate) fn does_not_count(id: BackupId) -> Event {
    Event::Notice(format!("backup {id} is unfinished, and does not count"))
}

/// Adds numbers from a file, which may be anything.
pub(crate) fn sum(numbers: impl Iterator<Item = u64>) -> u64 {
    numbers.fold(0, u64::saturating_add)
}
