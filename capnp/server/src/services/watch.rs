//! The service of the interface `Watch`.

use super::service;
use pinion_capnp::watch;

pinion_capnp::watch_methods!(service, {
    /// The calls of watches, as a store serves them.
    pub trait WatchService by WatchCall in watch {}
});

/// The service of a server without watches.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoWatches;

impl WatchService for NoWatches {}
