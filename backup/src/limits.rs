//! The limits of users and the quotas, as a backup keeps them.
//!
//! A restore sets them after the keys, because the keys may exceed their own quota. It replaces
//! none that the cluster has.

use crate::format::base64_bytes;
use crate::restore::Omission;
use crate::retry::patiently;
use crate::{Error, users};
use pinion_client::security::table::Change;
use pinion_client::security::{Quota, UserLimit};
use pinion_client::{Cluster, Refusal};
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
}

impl SavedQuota {
    pub(crate) fn of(quota: &Quota) -> Self {
        Self { prefix: quota.prefix.clone(), bytes_max: quota.bytes_max }
    }
}

/// Adds limits to the cluster, and says which are left out.
pub(crate) async fn restore_limits(
    cluster: &Cluster,
    limits: &BTreeMap<String, SavedLimit>,
) -> Result<Option<Omission>, Error> {
    let change = |(user, it): (&String, &SavedLimit)| {
        let limit = UserLimit::new(it.calls_per_second, it.bytes_per_second, it.low_priority);
        Change::SetLimit(user.clone(), limit)
    };
    add(cluster, "limits", limits.iter().map(change).collect()).await
}

/// The same for quotas.
pub(crate) async fn restore_quotas(
    cluster: &Cluster,
    quotas: &BTreeMap<String, SavedQuota>,
) -> Result<Option<Omission>, Error> {
    let change = |(name, it): (&String, &SavedQuota)| {
        Change::SetQuota(name.clone(), Quota::new(it.prefix.clone(), it.bytes_max))
    };
    add(cluster, "quotas", quotas.iter().map(change).collect()).await
}

/// A refusal does not fail the restore: the keys are complete, and an older cluster can have them.
async fn add(
    cluster: &Cluster,
    kind: &'static str,
    changes: Vec<Change>,
) -> Result<Option<Omission>, Error> {
    if changes.is_empty() {
        return Ok(None);
    }
    let (there, mut left_out) = (users::read_table(cluster).await?, Vec::new());
    for change in changes {
        let (name, is_equal) = match &change {
            Change::SetLimit(user, limit) => (user, there.limits.get(user).map(|it| it == limit)),
            Change::SetQuota(name, quota) => (name, there.quotas.get(name).map(|it| it == quota)),
            _ => continue,
        };
        let why = match is_equal {
            Some(true) => continue,
            Some(false) => "the cluster has another, which stays".to_owned(),
            None => match patiently(async || cluster.change_access(change.clone()).await).await {
                Ok(_) => continue,
                Err(pinion_client::Error::Refused(Refusal::InvalidArgument(why))) => why,
                Err(error) => return Err(error.into()),
            },
        };
        left_out.push(format!("{name:?}: {why}"));
    }
    Ok(left_out.first().map(|first| {
        let count = left_out.len();
        let text =
            format!("some of the backup's {kind} ({count}) are not restored, such as {first}");
        Omission { kind, text }
    }))
}
