//! The calls that a store serves: raw keys, transactions, watches, administration, and the
//! calls of other stores.

mod accept;
pub(crate) mod admin;

mod clients;
mod enroll;
mod handshakes;
mod link;
mod maintenance;
pub(crate) mod raw;
mod raw_cursor;
pub(crate) mod server;
mod spread;
mod tunnel;
mod txn;
mod txn_load;
mod usage;
mod watch;
