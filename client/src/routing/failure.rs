//! Why a try has failed, and what the call waits for before its next one.

use super::elections::Election;
use super::unlocated_calls::UnlocatedKey;
use crate::{ClientError, Error};
use std::time::Duration;

/// The longest pause between two tries, unless a store or a search asks for a longer one.
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Why a try has failed.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// Another try is no use, or must not be.
    Final(Error),
    /// Nothing was done; another try may succeed.
    Again(ClientError, Pause),
}

/// How long to wait before the next try.
#[derive(Clone, Debug)]
pub(crate) enum Pause {
    /// No pause, because the refusal has corrected the cache.
    None,
    /// A little, and longer each time.
    Growing,
    /// Until the region has a leader.
    ForLeader(Box<Election>),
    /// Until a store that answers has the key.
    ForRegion(Box<UnlocatedKey>),
    /// At least so long: the store asked for it.
    AtLeast(Duration),
    /// The same, and the call's time begins anew afterwards.
    ForLimit(Duration),
    /// There is no next try: the client runs in a store that is cut off.
    GiveUp,
}
