//! What a set of voters has decided: which index is committed, and who won an election.
//!
//! These are pure functions over sorted lists of ids. A joint configuration decides only what both
//! of its halves decide; see §4.3 of Ongaro's thesis. Cost: one lookup for each voter, and a sort
//! of at most `STACK_VOTERS_MAX` numbers on the stack.

mod joint;
mod majority;

use pinion_types::LogIndex;

pub use joint::JointConfig;
pub use majority::MajorityConfig;

/// The committed index of an empty configuration. It agrees with everything, so that in a joint
/// configuration the other half decides.
pub const EVERYTHING: LogIndex = LogIndex(u64::MAX);

/// The result of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// The missing votes will decide.
    Pending,
    /// A majority has refused, or can no longer be reached.
    Lost,
    /// A majority has voted yes.
    Won,
}
