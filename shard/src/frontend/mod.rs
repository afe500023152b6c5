//! The side of a core that callers see: connections, the RPC interfaces, and the routes of calls.

pub mod forwarding;
pub(crate) mod gateway;
pub mod request;
pub mod services;
