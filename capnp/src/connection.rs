//! Connections that carry calls: their frames, the RPC protocol, and both ends.

pub mod client;
#[doc(hidden)]
pub mod dial;
pub mod frame;
pub(crate) mod methods;
pub(crate) mod rpc;
pub mod server;
#[doc(hidden)]
pub mod tunnel;
