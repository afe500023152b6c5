//! Users' keys that have the form of a lease's record.
//!
//! Only a cluster that has never had a lease takes them. The restore keeps them in memory and
//! writes their last state, so keys that were deleted before the first lease are in nobody's way.

use super::existing::Existing;
use super::target::Target;
use crate::Error;
use crate::format::Keyspace;
use crate::format::changes::Change;
use crate::format::chunk::Pair;
use crate::leases::ORDINARY;
use crate::range::KeyRange;
use crate::retry::patiently;
use pinion_client::lease_record::{END, PREFIX, Record, Since, has_form};
use pinion_client::{Cluster, Timestamp};
use std::collections::BTreeMap;

/// Such keys of the old cluster at one time, with their values.
#[derive(Clone, Default)]
pub(super) struct Lookalikes(BTreeMap<Vec<u8>, Vec<u8>>);

impl Lookalikes {
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.0.insert(key.to_vec(), value.to_vec());
    }

    /// Whether one is the epoch of a keeper, so that all are records.
    pub(super) fn has_epoch(&self, at: Timestamp) -> bool {
        Record::Epoch.is_plausible(self.0.get(&Record::Epoch.key()).map(Vec::as_slice), at)
    }

    /// Whether one has a value that its record can have.
    pub(super) fn may_have_record(&self) -> bool {
        self.0.iter().any(|(key, value)| Record::parse(key).is_some_and(|it| it.may_have(value)))
    }

    pub(super) fn into_pairs(self) -> BTreeMap<Vec<u8>, Vec<u8>> {
        self.0
    }

    /// Applies a change if it is one of such a key, and says whether it was.
    pub(super) fn take(&mut self, change: &Change<'_>) -> bool {
        let Some(record) = Record::parse(change.key) else { return false };
        // Earlier releases do not mark these changes.
        let is_ordinary = change.start_ts == ORDINARY
            || self.0.contains_key(change.key)
            || !record.is_plausible(change.value, change.commit_ts);
        match change.value {
            _ if !is_ordinary => {}
            Some(value) => self.insert(change.key, value),
            None => drop(self.0.remove(change.key)),
        }
        is_ordinary
    }

    /// Fails if the cluster would refuse one of those in the range.
    pub(super) async fn check(&self, cluster: &Cluster, range: &KeyRange) -> Result<(), Error> {
        match self.first_in(range) {
            Some(key) if has_leases(cluster).await? => {
                Err(Error::LeaseRecord { key: key.to_vec() })
            }
            _ => Ok(()),
        }
    }

    /// Writes those of the range that the cluster lacks.
    pub(super) async fn write(
        mut self,
        cluster: &Cluster,
        target: &Target<'_>,
        range: &KeyRange,
    ) -> Result<(), Error> {
        self.0.retain(|key, _| range.contains(key));
        if self.0.is_empty() {
            return Ok(());
        }
        self.check(cluster, range).await?;
        let there = Self::of(cluster).await?;
        self.0.retain(|key, value| there.0.get(key) != Some(value));
        let pairs = self.0.iter().map(|(key, value)| Pair { key, value, expiry_ms: None });
        target.write(Keyspace::Transactional, pairs.collect()).await
    }

    /// Those that a cluster has.
    pub(super) async fn of(cluster: &Cluster) -> Result<Self, Error> {
        let (mut found, range) = (Self::default(), KeyRange::new(PREFIX, END));
        let mut existing = Existing::new(cluster, Keyspace::Transactional, &range);
        while let Some((key, value)) = existing.next().await? {
            if has_form(&key) {
                found.insert(&key, &value);
            }
        }
        Ok(found)
    }

    pub(super) fn first_in(&self, range: &KeyRange) -> Option<&[u8]> {
        self.0.keys().find(|key| range.contains(key)).map(Vec::as_slice)
    }
}

/// Whether a cluster has ever had a lease.
pub(super) async fn has_leases(cluster: &Cluster) -> Result<bool, Error> {
    Ok(patiently(async || cluster.leases_since().await).await? != Since::NEVER)
}
