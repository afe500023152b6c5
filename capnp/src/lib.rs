//! The parts of the wire that a client needs: the schemas' generated code, the calls as plain
//! types, and the asking end of a connection. `pinion-capnp-server` has the parts that only stores
//! need.
//!
//! - [`generated`]: the output of the Cap'n Proto compiler for `schema/`, checked in;
//! - [`raw`], [`txn`], [`watch`], [`admin`], [`identity`]: the calls and answers of each interface.
//!   They are owned and `Send`, because another core may answer a call;
//! - [`interface`]: how a call is declared; [`convert`]: the types that several calls share;
//! - [`frame`], [`rpc`]: the messages of a connection; [`client`]: its asking end.
//!
//! The crate's interface is unstable, apart from the items that `pinion-client` re-exports.

mod calls;
mod connection;
pub mod convert;
pub mod interface;
pub mod limits;
pub mod overload;
pub mod prefixes;

#[expect(
    clippy::pedantic,
    clippy::unwrap_used,
    clippy::allow_attributes_without_reason,
    missing_docs,
    reason = "the compiler's output"
)]
#[rustfmt::skip]
pub mod generated {
    //! The output of the Cap'n Proto compiler for the schemas that clients use.
    pub mod admin_capnp;
    pub mod common_capnp;
    pub mod pinion_capnp;
    pub mod raw_capnp;
    pub mod txn_capnp;
    pub mod watch_capnp;
}

pub use calls::admin::{JoinRequest, Joined, RegionInfo, RegionPage, StoreInfo};
pub use calls::hello::{KNOWN_FORMATS, LinkHello};
pub use calls::raw::{
    Atomicity, Context, Operation, OperationKind, OperationResult, Operations, Page, Pairs,
    RawAnswer, RawCall, RawReply, RawRequest, ReadFrom, Remaining, Results, Scan,
};
pub use calls::ticket::Ticket;
pub use calls::txn::TxnAnswer;
pub use calls::{admin, hello, identity, raw, txn, watch};
pub use connection::client::{Client, ClientError};
pub use connection::{client, dial, frame, methods, rpc, tunnel};
pub use convert::exception::no_authority_key;
pub use limits::{
    ENTRY_BYTES_MAX, Limits, RequestLimits, SMALL_TXN_VALUE_BYTES_MAX, TXN_VALUE_BYTES_MAX,
};
pub use pinion_types::{ErrorCode, PeerChange, PeerChangeKind, Refusal, StoreRecord};
