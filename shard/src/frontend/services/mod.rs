//! The calls that a store serves: raw keys, transactions, watches, administration, and the
//! calls of other stores.

pub(crate) mod admin;
mod link;
mod raw;
