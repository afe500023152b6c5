//! How a proposal to a region's log ended.

use crate::Refusal;
use bytes::Bytes;

/// How a proposal ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It was applied.
    Done,
    /// A compare-and-swap was applied.
    Swapped {
        /// Whether the expected value was there.
        swapped: bool,
        /// The caller's value that was there.
        previous: Option<Bytes>,
    },
    /// It was refused, and changed nothing.
    Refused(Refusal),
}
