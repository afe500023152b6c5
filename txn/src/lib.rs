//! Transactions after Percolator: the records in a region's tree, what a reader sees of them, and
//! the commands that change them.
//!
//! The crate does no input or output and reads no clock. A [`Command`](command::Command) has two
//! phases: `read` collects facts from a [`Reader`], and may wait for the disk; `decide` chooses the
//! timestamps and makes the writes, and cannot wait. The driver, a store, keeps the command's keys
//! latched from before `read` until the writes are applied, so that the facts stay true.
//! One-phase commits share latches, and also see each other's versions in flight.
//!
//! - [`record`]: versions, locks and outcome records as bytes, and [`Key`], where they are stored;
//! - `value`: large values, which have records of their own;
//! - [`read`] and [`scan`]: what a reader at a timestamp sees;
//! - [`Clock`]: what a region's leader knows about timestamps; it alone chooses new ones;
//! - [`LockTable`]: the locks of a region in memory;
//! - [`latches`]: which keys are being decided about, and which writes are not applied yet;
//! - [`recent_commits`]: which transactions have committed on busy keys;
//! - [`command`]: prewrite, commit, rollback, and what others do about a transaction's locks;
//! - [`compute`]: changes that follow from a key's newest value;
//! - [`lock_queue`]: pessimistic locks, and [`deadlock`], who waits for whom;
//! - `lease`: the records of leases, and the count of their time;
//! - [`grace`]: time for a commit that readers keep pushing;
//! - [`garbage`]: what compaction may remove.
//!
//! Invariants:
//! - The versions of a key are committed in the order of their timestamps.
//! - No commit is at or below a timestamp at which its region was read.
//! - No commit is more than one above the latest timestamp that was issued.
//!
//! Papers: Peng and Dabek, "Large-scale Incremental Processing Using Distributed Transactions and
//! Notifications" (2010), §2.2, for locks with a primary key; Taft et al., "CockroachDB: The
//! Resilient Geo-Distributed SQL Database" (2020), §3.2, for the commit in one round trip.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release. Only
//! the items that `pinion-client` re-exports are stable.

mod change;
mod clock;
pub mod command;
pub mod compute;
pub mod deadlock;
pub mod garbage;
pub mod grace;
mod key;
pub mod latches;
pub mod lease;
pub mod lock_queue;
mod lock_table;
pub mod read;
pub mod reader;
pub mod recent_commits;
pub mod record;
pub mod scan;
pub mod value;

pub mod testing;

pub use change::{Change, Condition, Mutation, ValueBuffer};
pub use clock::Clock;
pub use key::Key;
pub use lock_table::LockTable;
pub use reader::{Cursor, DamagedRecord, Reader, WriteSink};
