//! Consensus: the Raft algorithm as a state machine. The caller feeds it messages and ticks, and it
//! answers with work to do.
//!
//! The crate does no input or output, reads no clock and draws no random numbers. Messages go in
//! through [`RawNode::step`], time through [`RawNode::tick`], and random election timeouts through
//! [`Config::timeout_source`]. What has to be written, sent and applied comes out in a [`Ready`].
//! The driver's loop is
//!
//! ```text
//! tick, step, propose → has_ready → ready → persist, send, apply → advance
//! ```
//!
//! With [`Config::async_storage_writes`], messages to an append thread and an apply thread take the
//! place of `advance`.
//!
//! The crate is built like etcd's Raft library. The algorithm is in `raft/`. Its pure parts are
//! beside it:
//! - [`quorum`]: what a majority has acknowledged or voted;
//! - [`tracker`]: what the leader knows of each follower;
//! - [`confchange`]: the step from one configuration to the next;
//! - `log`: the entries in a [`Storage`], and those that are not there yet;
//! - `lease`: until when no other leader can have been elected.
//!
//! Invariants:
//! - A vote or an acknowledgement leaves the node only when the write that it depends on is
//!   durable. This is also true of the node's own vote and its own acknowledgement.
//! - An entry of an earlier term is committed only together with an entry of the leader's own term.
//! - No message from the network causes a panic. The node refuses it with a [`RaftError`] or drops
//!   it, as documented.
//!
//! Papers: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014);
//! Ongaro's thesis "Consensus: Bridging Theory and Practice" (2014), §3 (core), §3.10 (leader
//! transfer), §4.3 (joint consensus), §6.4 (read index, leases), §9.6 (pre-vote), §10.2.1 (writing
//! to the leader's disk in parallel).
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

mod conf_change;
pub mod confchange;
mod config;
mod describe;
mod error;
mod lease;
mod log;
mod logger;
mod memory_storage;
mod message;
mod payload;
pub mod quorum;
mod raft;
mod raw_node;
mod read_only;
mod status;
mod storage;
pub mod tracker;

pub mod testing;

pub use conf_change::{
    ConfChange, ConfChangeError, ConfChangeKind, ConfChangeSingle, ConfChangeTransition,
};
pub use config::{ApplyAhead, Config, ReadOnlyOption, TimeoutSource};
pub use error::{DropReason, RaftError, StorageError};
pub use lease::{Clock, History, LeaseConfig};
pub use logger::{Level, Logger};
pub use memory_storage::MemoryStorage;
pub use message::{
    APPEND_THREAD, APPLY_THREAD, ConfState, Entry, EntryKind, HardState, INDEX_MAX, Message,
    MessageKind, NO_PEER, Snapshot, SnapshotMetadata,
};
pub use payload::copy_payload;
pub use raft::Handover;
pub use raw_node::{RawNode, ReadState, Ready, Role, SoftState, Work, Write};
pub use status::Status;
pub use storage::Storage;
