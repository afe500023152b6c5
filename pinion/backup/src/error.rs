//! Why a backup was not made, read or restored.

use crate::{BackupId, FormatError};
use pinion_types::key::Escaped;
use std::io;

/// A failure. Its message names the file or the key, and never has a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the message of each variant explains its fields")]
pub enum Error {
    /// The destination cannot be used in this way.
    #[error("{0}")]
    Destination(String),
    #[error("cannot {action} {file}: {error}")]
    Storage { action: &'static str, file: String, error: io::Error },
    #[error("{file} {error}")]
    Format { file: String, error: FormatError },
    /// The message never quotes the key file.
    #[error("{0}")]
    KeyFile(String),
    #[error("{file} is encrypted, and no key was given")]
    MissingKey { file: String },
    #[error("wrong key: {file} is encrypted with a key that was not given")]
    WrongKey { file: String },
    #[error("{file} is not encrypted, so anyone with write access may have written it")]
    NotEncrypted { file: String },
    #[error("backup {base} is not encrypted with the first key: a new key needs a full backup")]
    NewKey { base: BackupId },
    #[error("{file} is missing, so backup {backup} cannot be restored")]
    Missing { file: String, backup: BackupId },
    #[error("{file} is missing: backup {backup} is incremental, and needs its base {base}")]
    MissingBase { file: String, backup: BackupId, base: BackupId },
    #[error("{destination} has no complete backup")]
    NoBackup { destination: String },
    #[error("{file} is missing: there is no such backup, or it is unfinished")]
    NoSuchBackup { file: String },
    #[error(
        "{destination} has backups of cluster {theirs:016x}, and this is cluster {ours:016x}: \
         give each cluster a destination of its own"
    )]
    OtherCluster { destination: String, theirs: u64, ours: u64 },
    #[error(
        "backup {backup} and the changes after it reach from {from} to {reach}, and not to {wanted}"
    )]
    OutOfReach { backup: BackupId, wanted: String, from: String, reach: String },
    #[error(
        "the destination cannot tell which commits came before {wanted}: it has no dates of that \
         time, or the clocks were in doubt. Nothing was written. Choose a timestamp: {}",
        .choices.join("; ")
    )]
    Undated { wanted: String, choices: Vec<String> },
    #[error(
        "the changes from {from} to {to} are missing, before {file}: this backup reaches only the \
         first of these times, and later ones need a new backup"
    )]
    Gap { from: String, to: String, file: String },
    #[error(
        "{destination} reaches until {end}, and that is not of this cluster's history: a cluster \
         that has gone back to copies of its directories needs a new destination"
    )]
    WentBack { destination: String, end: String },
    #[error("backup {backup} is of {time}, and the destination has later commits, until {end}")]
    LaterCommits { backup: BackupId, time: String, end: String },
    #[error("the destination may have later backups or changes: {}", .0.join("; "))]
    Unread(Vec<String>),
    #[error("{0} is unfinished, so a backup of this cluster would lack keys")]
    HalfRestored(String),
    #[error("the cluster has {keys} already, such as {:?}; nothing was written", Escaped(.key))]
    Occupied { keys: &'static str, key: Vec<u8> },
    #[error(
        "the cluster has {keys} that differ from the backup's, such as {:?}; none was overwritten",
        Escaped(.key)
    )]
    Differs { keys: &'static str, key: Vec<u8> },
    #[error("the cluster has {what} with other rights than the backup; nothing was written")]
    OtherRights { what: String },
    #[error("the cluster has the {kind} {name:?}, which conflicts with one of the backup's")]
    OtherLimit { kind: &'static str, name: String },
    #[error("the cluster refuses the {kind} {name:?}: {why}")]
    LimitRefused { kind: &'static str, name: String, why: String },
    #[error("the restore is refused: {0}")]
    KeyRights(Box<pinion_client::Error>),
    #[error("some keys belong to leases, which only an administrator may restore")]
    LeaseRights,
    #[error(
        "a lease has more than 1,024 keys, but a store is too old for that or has never answered"
    )]
    LargeLease,
    #[error("cannot restore the users, limits or quotas: {0}")]
    UserRights(Box<pinion_client::Error>),
    #[error("the unfinished restore has left out users, roles or limits of the backup")]
    WhetherUsers,
    #[error("backup {0} has no users and roles: an earlier release has made it")]
    NoUsers(BackupId),
    #[error("it is not clear which unfinished restore to continue: {}", .0.join(", "))]
    WhichRestore(Vec<String>),
    #[error("the cluster refuses {:?} of the {keys}: {why}", Escaped(.key))]
    TooLarge { keys: &'static str, key: Vec<u8>, why: String },
    #[error(
        "the backup's key {:?} has the form of a lease's record: only a cluster that has never had \
         a lease takes it",
        Escaped(.key)
    )]
    LeaseRecord { key: Vec<u8> },
    #[error(
        "the leases cannot be restored, because the cluster's key {:?} has the form of a lease's \
         record: rename it, and continue the restore",
        Escaped(.key)
    )]
    FirstLease { key: Vec<u8> },
    #[error("cannot restore {what}: {error}")]
    Configuration { what: String, error: Box<pinion_client::Error> },
    #[error("cannot restore the revocations of certificates: {0}")]
    Revocations(Box<pinion_client::Error>),
    #[error("cannot read the revocations that `follow` has saved: {0}")]
    RevocationFile(Box<Self>),
    #[error("cannot read the revocations of the later backup {backup}: {error}")]
    LaterRevocations { backup: BackupId, error: Box<Self> },
    #[error("cannot read the newest users and roles, which may have lost rights: {0}")]
    NewestAccess(Box<Self>),
    #[error("the old cluster has revoked this command's certificate, and so would the restore")]
    CallerRevoked,
    #[error(transparent)]
    Cluster(Box<pinion_client::Error>),
}

impl From<pinion_client::Error> for Error {
    fn from(error: pinion_client::Error) -> Self {
        Self::Cluster(Box::new(error))
    }
}

impl Error {
    /// Whether a file is lost or wrong, so that another try fails too.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self, Self::Format { .. } | Self::Missing { .. } | Self::MissingBase { .. })
            || self.is_not_found()
    }

    /// Whether a file may be sound, and needs a key that the destination does not have.
    pub(crate) fn needs_key(&self) -> bool {
        matches!(self, Self::MissingKey { .. } | Self::WrongKey { .. })
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Storage { error, .. } if error.kind() == io::ErrorKind::NotFound)
    }
}
