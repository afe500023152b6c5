//! The calls that a store serves: raw keys, transactions, watches, administration, and the
//! calls of other stores.

mod accept;
pub mod admin;

mod enroll;
mod forward;
mod handshakes;
mod link;
mod maintenance;
pub mod raw;
mod raw_batch;
mod raw_cursor;
mod raw_each;
mod raw_lookup;
mod raw_queue;
mod raw_relay;
mod raw_swap;
mod raw_writes;
pub(crate) mod route;
pub(crate) mod server;
mod spread;
mod tasks;
mod tunnel;
mod txn;
mod watch;

pub use crate::core::checks;
