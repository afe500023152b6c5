//! The errors of embedded stores.

use std::time::Duration;

/// Why embedded stores did not start, or did not stop cleanly.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is out of range.
    #[error("these settings can't be used: {0}")]
    Settings(String),
    /// A store could not start, or has failed.
    #[error("an embedded store has failed: {0}")]
    Store(String),
    /// The cluster was not ready after this time.
    #[error("the embedded stores were not ready within {0:?}")]
    NotReady(Duration),
    /// The client could not start or connect.
    #[error(transparent)]
    Client(#[from] pinion_client::Error),
}

impl Error {
    pub(super) fn of_store(error: impl Into<anyhow::Error>) -> Self {
        Self::Store(format!("{:#}", error.into()))
    }
}
