//! The wire: schemas, generated code, the calls as plain types, and the connections that carry
//! them.
//!
//! - [`generated`]: what the Cap'n Proto compiler makes of `schema/`, checked in;
//! - [`calls`]: for each interface its calls, answers and the trait that a store implements to
//!   serve them; owned and `Send`, because a call may be answered by another core;
//! - [`interface`]: how a call is declared;
//! - [`connection`]: frames, the RPC protocol, the serving end and the asking end;
//! - [`link_sender`]: what a core sends to another store, gathered and sent again after a failure;
//! - [`system_records`]: the scheduler's records in the system region.
//!
//! This crate knows the wire and nothing of storage. Of consensus it knows the messages, which it
//! carries.

pub mod calls;
pub mod connection;
mod convert;
pub mod interface;
pub mod limits;
pub mod link_sender;
#[doc(hidden)]
pub mod overload;
pub mod system_records;

#[expect(
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    missing_docs,
    reason = "the compiler's output"
)]
#[rustfmt::skip]
pub mod generated {
    //! What the Cap'n Proto compiler makes of `schema/`.
    pub mod admin_capnp;
    pub mod common_capnp;
    pub mod link_capnp;
    pub mod pinion_capnp;
    pub mod raw_capnp;
    pub mod system_capnp;
    pub mod txn_capnp;
    pub mod watch_capnp;
}

/// The earlier name and path of [`Refusal`].
pub mod error {
    pub use pinion_types::Refusal as WireError;
}

pub use calls::admin::{AdminService, JoinRequest, Joined, RegionInfo, RegionPage, StoreInfo};
pub use calls::link::{
    LinkHello, LinkService, NoLinks, RegionMessage, SnapshotChunk, SnapshotKey, SnapshotOffer,
};
pub use calls::raw::{
    Atomicity, Context, Operation, OperationKind, OperationResult, Operations, Page, Pairs,
    RawAnswer, RawCall, RawReply, RawRequest, RawService, ReadFrom, Remaining, Results, Scan,
};
pub use calls::txn::{NoTxns, TxnAnswer, TxnService};
pub use calls::{admin, identity, link, raw, txn, watch};
pub use connection::client::{Client, ClientError, LinkClient};
pub use connection::{client, frame, server};
#[doc(hidden)]
pub use connection::{dial, tunnel};
pub use convert::exception::no_authority_key;
pub use error::WireError;
pub use limits::{
    ENTRY_BYTES_MAX, Limits, RequestLimits, SMALL_TXN_VALUE_BYTES_MAX, TXN_VALUE_BYTES_MAX,
};
pub use link_sender::{LinkBudget, LinkLimits, LinkSender, LinkStatistics};
pub use pinion_types::{ErrorCode, Oversized, PeerChange, PeerChangeKind, Refusal, StoreRecord};
