//! The ticket with which a caller asks for a slow part of a batch.

/// Names the result of a part on the connection of its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);
