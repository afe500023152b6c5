//! The calls of each interface of the schema as plain types.

pub mod admin;
pub mod hello;
pub mod identity;
pub mod raw;
pub(crate) mod ticket;
pub mod txn;
pub mod watch;
