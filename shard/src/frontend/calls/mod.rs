//! What the calls of all kinds share.

mod drain;
pub(crate) mod patience;
pub(crate) mod raw_requests;
pub(crate) mod routing;

/// Budget for an answer of unknown size that is taken if it is spare.
pub(crate) const INITIAL_BUDGET_BYTES: usize = 64 << 10;
