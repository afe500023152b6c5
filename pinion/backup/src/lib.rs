//! Backups of a Pinion cluster while it serves.
//!
//! A [`Destination`] holds any number of backups, each in a folder of its own. [`create()`] adds
//! one, and [`restore()`] writes one into a cluster. [`list`], [`verify()`] and [`prune()`] need no
//! cluster. Everything runs on `pinion_runtime`, so the simulator can run it too.
//!
//! [`follow()`] keeps the commits after the backups, so that a restore can stop at any later time.
//! [`Destination::with_keys`] encrypts all files.
//!
//! Invariants:
//! - A file is written once, as a whole, and is never changed.
//! - A backup counts only once its manifest is written, which happens after all of its other files.
//! - Every byte is checked before it is used.
//! - Memory grows with the number of regions and files, not with the number of keys. Only the
//!   leases and the names of their keys are all in memory during a restore.
//!
//! docs/formats.md describes the files, and docs/design/operation.md gives the reasons.
//!
//! The entry points await boxed futures, so their work is compiled and optimised in this crate,
//! and not in the caller's.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

mod borders;
mod catalog;
mod configuration;
mod create;
mod dates;
mod destination;
mod encryption;
mod error;
mod follow;
mod followed;
mod format;
mod history;
mod key_check;
mod leases;
mod limits;
mod lineage;
mod pace;
mod plain_changes;
mod progress;
mod prune;
mod range;
mod reader;
mod restore;
mod retry;
mod revocations;
mod spool;
mod unread;
mod users;
mod verify;

pub use catalog::{Listed, State, Summary, list};
pub use configuration::ClusterRecords;
pub use create::assembly::{Assembly, OwnedPair};
pub use create::{CreateOptions, create};
pub use dates::{Dates, utc};
pub use destination::{Destination, S3Options, Storage};
pub use encryption::EncryptionKey;
pub use error::Error;
pub use follow::{FollowOptions, follow};
pub use format::{BackupId, FormatError};
pub use plain_changes::plain_changes;
pub use progress::Event;
pub use prune::{PruneOptions, prune, prune_observed};
pub use restore::{Omission, RestoreOptions, Restored, Until, restore};
pub use unread::unread;
pub use verify::verify;
