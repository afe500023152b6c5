//! The revocations that a destination knows. They are for good, so a restore brings them all: those
//! of its backup, those of later backups, and those that the follower has seen.

use crate::Error;
use crate::retry::patiently;
use pinion_client::{Cluster, Error as ClientError};
use pinion_security::removals::RevocationKind;
use pinion_security::table::Change;
use pinion_security::{Digest, Table};
use std::collections::BTreeSet;

/// The revocations that a restore must add to its cluster.
pub(crate) struct Revocations(Vec<Digest>);

impl Revocations {
    /// Finds those of `revoked` that the cluster lacks. Fails if the caller is no administrator, or
    /// if they would refuse it.
    pub(crate) async fn plan(cluster: &Cluster, revoked: &BTreeSet<Digest>) -> Result<Self, Error> {
        let mut known = Table::default();
        known.revoked.clone_from(revoked);
        if known.revoked.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let there = change(cluster, Change::None).await?.revoked;
        let missing = known.revoked.difference(&there).copied().collect();
        // The cluster may have an exception for the caller.
        known.revoked.extend(there);
        if cluster.certificate().is_some_and(|own| known.refuses(&own)) {
            return Err(Error::CallerRevoked);
        }
        Ok(Self(missing))
    }

    /// Adds all but the floor. Exceptions come first, so that no admitted key is refused meanwhile.
    pub(crate) async fn add(&self, cluster: &Cluster) -> Result<(), Error> {
        for kind in [RevocationKind::Exception, RevocationKind::Key, RevocationKind::Removal] {
            self.add_kind(cluster, kind).await?;
        }
        Ok(())
    }

    /// Adds the floor. It must follow the restored users, or it would take them for new ones, and
    /// refuse their certificates.
    pub(crate) async fn add_floor(&self, cluster: &Cluster) -> Result<(), Error> {
        self.add_kind(cluster, RevocationKind::Floor).await
    }

    async fn add_kind(&self, cluster: &Cluster, kind: RevocationKind) -> Result<(), Error> {
        for entry in self.0.iter().filter(|entry| RevocationKind::of(entry) == kind) {
            change(cluster, Change::Revoke(*entry)).await?;
        }
        Ok(())
    }
}

async fn change(cluster: &Cluster, change: Change) -> Result<Table, Error> {
    let changed = patiently(async || cluster.change_access(change.clone()).await).await;
    changed.map_err(|error: ClientError| Error::Revocations(Box::new(error)))
}
