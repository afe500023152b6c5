//! The calls of each interface of the schema as plain types, and what a store implements to serve
//! them.

pub mod admin;
pub mod identity;
pub mod link;
pub mod raw;
pub mod txn;
pub mod watch;
