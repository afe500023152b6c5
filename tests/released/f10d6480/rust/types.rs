//! The client's new public types, fields and variants.

use super::super::uses::{returns, some};
use pinion_client::{
    Error, Lease, LeaseError, LeaseId, LeaseInfo, Lock, LockOptions, MaintenanceState, ScrubState,
};
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::num::ParseIntError;
use std::str::FromStr;
use std::time::Duration;

fields! {
    LeaseInfo { id: LeaseId, ttl: Duration, left: Duration, owner: String, keys: Vec<Vec<u8>> }
    MaintenanceState { scrub: ScrubState, writers_slowed: Vec<String> }
    ScrubState {
        is_on: bool, is_running: bool, read_bytes: u64, last_ended: Option<Duration>,
        damaged_tables: u64,
    }
}

variants! {
    Error { Lease(LeaseError), LockHeld(Vec<u8>) }
}

variants! {
    LeaseError { Ended(LeaseId), Foreign(LeaseId) }
}

traits! {
    [Clone + Debug + Default + Eq + Send + Sync]
        LeaseId, LeaseInfo, LockOptions, MaintenanceState, ScrubState;
    [Copy] LeaseError, LeaseId, ScrubState;
    [Debug + Send + Sync] Lease, Lock;
    [Display + From<u64> + FromStr<Err = ParseIntError> + Hash + Into<u64> + Ord] LeaseId;
    [std::error::Error + Eq + Into<Error> + Send + Sync] LeaseError;
}
