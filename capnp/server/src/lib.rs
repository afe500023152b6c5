//! The parts of the wire that only stores need. A user's client does not compile them.
//!
//! - [`serve()`]: the serving end of a connection, with its admission control;
//! - [`Services`] and [`server_txn`]: the traits that a store implements to answer calls;
//! - [`link`]: the calls between stores; [`LinkSender`]: their sending end;
//! - [`system_records`]: the scheduler's records in the system region.
//!
//! This crate knows nothing of storage. It carries the messages of Raft, and does not act on them.
//! Its interface is unstable.

pub mod link;
mod link_sender;
mod serve;
pub mod server_txn;
mod services;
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
    //! The output of the Cap'n Proto compiler for the schemas that only stores use.
    use pinion_capnp::generated::{admin_capnp, common_capnp, raw_capnp, txn_capnp};
    pub mod link_capnp;
    pub mod system_capnp;
}

pub use link::{LinkService, NoLinks};
pub use link_sender::{LinkBudget, LinkLimits, LinkSender, LinkStatistics};
pub use serve::{
    Activity, AnswerBudget, AnswerPermit, CallContext, Caller, CallerId, ConnectionError, Crowded,
    FallbackReason, HeldBack, Need, Origin, PointGet, PointQueue, PointRequests, Pool, Presence,
    Room, Services, Tickets, Traffic, Weight, reject_connection, serve,
};
pub use services::{AdminService, NoTxns, NoWatches, RawService, TxnService, WatchService};
