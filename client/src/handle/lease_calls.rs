//! The calls about leases that the caller keeps alive, and about the holders of locks.

use super::handles;
use crate::{Leader, LeaseError, LeaseId, LeaseInfo};
use std::time::Duration;

handles! {
    //! # Leases that the caller keeps alive

    /// Grants a lease that the caller keeps alive; see
    /// [`Cluster::grant_lease`](crate::Cluster::grant_lease).
    grant_lease(ttl: Duration => ttl, ttl) -> LeaseId;
    /// Prolongs leases; see [`Cluster::keep_alive`](crate::Cluster::keep_alive).
    keep_alive(ids: &[LeaseId] => ids.to_vec(), &ids) -> Vec<Result<LeaseInfo, LeaseError>>;
    /// Ends a lease and deletes its keys; see
    /// [`Cluster::revoke_lease`](crate::Cluster::revoke_lease).
    revoke_lease(id: LeaseId => id, id) -> ();
    /// A lease with its keys.
    describe_lease(id: LeaseId => id, id) -> LeaseInfo;
    /// The lease of a key; see [`Cluster::lease_of`](crate::Cluster::lease_of).
    lease_of(key: &[u8] => key.to_vec(), &key) -> Option<LeaseInfo>;
    /// The leases that the client may use, without their keys.
    leases() -> Vec<LeaseInfo>;
}

handles! {
    //! # Elections

    /// Returns the present holder of a lock, or `None` if it is free.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::LockOptions;
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let lock = client.lock(b"primary", LockOptions::default().value(b"db-1:5432")).await?;
    /// let leader = client.leader(b"primary").await?.unwrap();
    /// assert_eq!((leader.value, leader.fence), ("db-1:5432".into(), lock.fence()));
    /// # Ok(()) });
    /// ```
    leader(name: &[u8] => name.to_vec(), &name) -> Option<Leader>;
}
