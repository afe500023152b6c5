//! The limits of users and the quotas, as a backup keeps them.
//!
//! A restore sets the quotas after the keys, because the keys may exceed their own quota. It
//! replaces none that the cluster has, and looks for conflicts before the first key.

use crate::format::base64_bytes;
use crate::retry::patiently;
use crate::{Error, users};
use pinion_client::{Cluster, Refusal};
use pinion_security::table::Change;
use pinion_security::{Quota, Table, UserLimit};
use pinion_types::cold_sort::ColdCollect as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A [`UserLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedLimit {
    calls_per_second: Option<u64>,
    bytes_per_second: Option<u64>,
    low_priority: bool,
}

/// A [`Quota`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedQuota {
    #[serde(with = "base64_bytes")]
    prefix: Vec<u8>,
    bytes_max: u64,
}

impl SavedLimit {
    pub(crate) fn of(limit: &UserLimit) -> Self {
        let UserLimit { calls_per_second, bytes_per_second, is_low_priority, .. } = *limit;
        Self { calls_per_second, bytes_per_second, low_priority: is_low_priority }
    }

    pub(crate) fn limit(&self) -> UserLimit {
        UserLimit::new(self.calls_per_second, self.bytes_per_second, self.low_priority)
    }
}

impl SavedQuota {
    pub(crate) fn quota(&self) -> Quota {
        Quota::new(self.prefix.clone(), self.bytes_max)
    }
}

pub(crate) fn quotas_of(table: &Table) -> BTreeMap<String, SavedQuota> {
    let save = |it: &Quota| SavedQuota { prefix: it.prefix.clone(), bytes_max: it.bytes_max };
    table.quotas.iter().map(|(name, quota)| (name.clone(), save(quota))).cold_collect()
}

/// The limits and quotas that a restore sets.
pub(crate) struct Limits<'a> {
    pub(crate) of_users: Option<&'a BTreeMap<String, SavedLimit>>,
    pub(crate) quotas: Option<&'a BTreeMap<String, SavedQuota>>,
}

/// A limit or a quota that the cluster lacks.
struct Missing {
    kind: &'static str,
    name: String,
    change: Change,
}

impl Limits<'_> {
    /// Fails if the cluster has another limit for a user, or another quota of a name or prefix.
    /// Returns whether it has them all.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Result<bool, Error> {
        Ok(self.missing(cluster).await?.is_empty())
    }

    /// Adds those that the cluster lacks.
    pub(crate) async fn apply(&self, cluster: &Cluster) -> Result<(), Error> {
        for Missing { kind, name, change } in self.missing(cluster).await? {
            match patiently(async || cluster.change_access(change.clone()).await).await {
                Err(pinion_client::Error::Refused(Refusal::InvalidArgument(why))) => {
                    return Err(Error::LimitRefused { kind, name, why });
                }
                changed => drop(changed?),
            }
        }
        Ok(())
    }

    async fn missing(&self, cluster: &Cluster) -> Result<Vec<Missing>, Error> {
        // Reading the table needs rights that a restore without limits may not have.
        if self.of_users.is_none_or(BTreeMap::is_empty)
            && self.quotas.is_none_or(BTreeMap::is_empty)
        {
            return Ok(Vec::new());
        }
        self.missing_in(&users::read_table(cluster).await?)
    }

    fn missing_in(&self, there: &Table) -> Result<Vec<Missing>, Error> {
        let mut missing = Vec::new();
        for (user, it) in self.of_users.into_iter().flatten() {
            let kind = "limit of the user";
            let limit = it.limit();
            match there.limits.get(user) {
                Some(other) if *other == limit => {}
                Some(_) => return Err(Error::OtherLimit { kind, name: user.clone() }),
                None => {
                    let change = Change::SetLimit(user.clone(), limit);
                    missing.push(Missing { kind, name: user.clone(), change });
                }
            }
        }
        for (name, it) in self.quotas.into_iter().flatten() {
            let kind = "quota";
            let quota = it.quota();
            let mut all = there.quotas.iter();
            match all.find(|(other, theirs)| *other == name || theirs.prefix == quota.prefix) {
                Some(other) if other == (name, &quota) => {}
                Some((other, _)) => return Err(Error::OtherLimit { kind, name: other.clone() }),
                None => {
                    let change = Change::SetQuota(name.clone(), quota);
                    missing.push(Missing { kind, name: name.clone(), change });
                }
            }
        }
        Ok(missing)
    }
}
