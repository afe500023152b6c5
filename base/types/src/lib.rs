//! What several of Pinion's crates must agree on, and nothing else: ids, positions, key ranges, key
//! zones.
//!
//! This crate is at the bottom: it imports none of the others, does no input or output, and knows
//! no clock.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release. Only
//! the items that `pinion-client` re-exports are stable.

pub mod cold_sort;
mod error_code;
mod family;
pub mod health;
mod id;
pub mod incarnation;
pub mod key;
pub mod map;
pub mod memcomparable;
mod outcome;
mod oversized;
mod owner;
mod refusal;
pub mod region;
mod region_map;
pub mod small_map;
mod store_record;
pub mod text;
pub mod time;
mod timestamp;
pub mod txn_refusal;

pub use error_code::ErrorCode;
pub use family::ColumnFamily;
pub use id::{CoreId, LogIndex, PeerId, RegionId, StoreId, Term};
pub use outcome::Outcome;
pub use oversized::Oversized;
pub use owner::Owner;
pub use refusal::Refusal;
pub use region::{Epoch, EpochCheck, Peer, PeerChange, PeerChangeKind, PeerRole, Region};
pub use region_map::{HasRegion, RegionMap};
pub use store_record::StoreRecord;
pub use time::{ClusterTime, RegionStamp, TimeBounds, Uptime, WallTime};
pub use timestamp::{Issued, Timestamp};
pub use txn_refusal::{LockInfo, TxnRefusal};
