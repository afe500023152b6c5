//! Limits, quotas, and the names and priorities of clients.

use super::super::uses::{returns, some};
use pinion_client::security::table::Change;
use pinion_client::security::{Quota, Table, UserLimit};
use pinion_client::{Credentials, SecurityState};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

variants! { Change {
    SetLimit(String, UserLimit), RemoveLimit(String), SetQuota(String, Quota), RemoveQuota(String),
}}

fields! {
    Quota { prefix: Vec<u8>, bytes_max: u64 }
    SecurityState { exceeded_quotas: BTreeSet<String> }
    Table {
        limits: BTreeMap<String, UserLimit>, quotas: BTreeMap<String, Quota>,
        exceeded: BTreeSet<String>,
    }
    UserLimit {
        calls_per_second: Option<u64>, bytes_per_second: Option<u64>, is_low_priority: bool,
    }
}

traits! {
    [Clone + Debug + Default + Eq + Send + Sync] Quota, UserLimit;
    [Copy] UserLimit;
}

functions! { returns, Credentials {
    with_name(Credentials, &str) -> Credentials;
    with_low_priority(Credentials, bool) -> Credentials;
}}

functions! { returns, Quota {
    new(&str, u64) -> Quota;
    new(Vec<u8>, u64) -> Quota;
}}

functions! { returns, Table {
    limit_of(&Table, &str) -> Option<UserLimit>;
}}

functions! { returns, UserLimit {
    new(Option<u64>, Option<u64>, bool) -> UserLimit;
}}
