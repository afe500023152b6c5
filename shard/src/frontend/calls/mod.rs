//! What the calls of all kinds share.

mod drain;
pub(crate) mod patience;
