//! Connections that carry calls: their frames, the RPC protocol, and the asking end.

pub mod client;
#[doc(hidden)]
pub mod dial;
pub mod frame;
pub mod methods;
pub mod rpc;
#[doc(hidden)]
pub mod tunnel;
