//! The reasons for which a call leaves the cheap route, on which it needs no future of its own.

/// Why a call has left the cheap route. The metrics count each reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FallbackReason {
    /// The connection's admission holds or refuses the call, or limits its answer.
    Admission,
    /// The core admits no further call, or its disk is full.
    Busy,
    /// A command of a transaction meets another one, or its rules let it write nothing.
    Conflict,
    /// A command of a transaction has to read from disk.
    Disk,
    /// The write or the value is large, or the connection has no space for the answer.
    Large,
    /// This core has no leader for the key that can serve the call at once.
    Leader,
    /// An earlier write or batch of the connection has yet to start, and must not be overtaken.
    Order,
    /// The call is for another core or store, and no batch has brought its answer.
    Remote,
    /// The answer to a batch leaves the operation out, so that its caller sends it again.
    Skipped,
    /// The write has to wait for flushes or compactions.
    Slowed,
    /// A transaction's get of one key has to wait, or to read from disk.
    TxnRead,
}

impl FallbackReason {
    /// All reasons in their order, each with its label.
    pub const ALL: [(Self, &str); 11] = [
        (Self::Admission, "admission"),
        (Self::Busy, "busy"),
        (Self::Conflict, "conflict"),
        (Self::Disk, "disk"),
        (Self::Large, "large"),
        (Self::Leader, "leader"),
        (Self::Order, "order"),
        (Self::Remote, "remote"),
        (Self::Skipped, "skipped"),
        (Self::Slowed, "slowed"),
        (Self::TxnRead, "txn_read"),
    ];
}
