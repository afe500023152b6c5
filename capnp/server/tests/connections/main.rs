//! A server and its clients, with a store in memory behind them.
//!
//! - [`calls`], [`admin`]: calls over real sockets;
//! - [`capnp_rpc`]: the same from capnp-rpc, the Rust library that others write clients with;
//! - [`finish`]: calls that nobody awaits, and calls pipelined on answers that fail;
//! - [`crowds`]: connections that together hold more memory than their core has;
//! - [`closing`]: connections of a store that stops;
//! - [`link`], [`link_sender`]: the calls between two stores, and the end that sends them;
//! - [`garbage`]: what an adversary may send.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admin;
mod calls;
mod capnp_rpc;
mod closing;
mod crowds;
mod finish;
mod garbage;
mod link;
mod link_sender;
mod login;
mod memory;
mod receiver;
