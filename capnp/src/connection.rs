//! Connections that carry calls: their frames, the RPC protocol, and the asking end.

pub mod client;
pub mod dial;
pub mod frame;
pub mod methods;
pub mod rpc;
pub mod tunnel;
