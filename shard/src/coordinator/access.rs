//! Users, roles, tokens, limits and quotas: their record in the system region. After a change, the
//! coordinator tells all stores to update their copies.
//!
//! Limits and quotas are part of the same record, which already reaches every store, the audit log,
//! backups and salvages. A limit does not apply while its user is an administrator, which also
//! covers a user who becomes one later. A limit of 0 is refused, because it means "no limit" in
//! some systems and "nothing" in others.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion, TRIES_MAX, damaged};
use crate::records::formats::FormatSet;
use crate::records::metadata;
use bytes::Bytes;
use futures_util::future::{join, join_all};
use pinion_capnp_server::link::{AccessReply, AccessRequest};
use pinion_capnp_server::system_records::{decode_table, encode_table};
use pinion_runtime::time::timeout;
use pinion_security::Table;
use pinion_security::table::Change;
use pinion_types::Refusal;
use std::time::Duration;

/// How long a change waits for the stores. Its client asks elsewhere after a second.
const TELL_MAX: Duration = Duration::from_millis(700);

impl<R: SystemRegion> Coordinator<R> {
    /// Answers a store.
    pub(crate) async fn answer_access(
        &self,
        request: AccessRequest,
    ) -> Result<AccessReply, Refusal> {
        match request {
            AccessRequest::Read(version) => Ok(match self.read_access().await?.1 {
                table if table.version == version => AccessReply::Unchanged,
                table => AccessReply::Table(Box::new(table)),
            }),
            AccessRequest::Spend(token, key) => {
                let entries = self.entries().await?;
                let last = self.used_ids(&entries).max().unwrap_or_default();
                let now = self.transport().clock().checked_bounds()?.earliest;
                let spend = |table: &mut Table| table.spend((token, key), last, now);
                self.update_access(spend).await.map(AccessReply::Spent)
            }
            _ => Err(Refusal::invalid("the leader of the system region does not do this")),
        }
    }

    /// Makes an administrator's change, and returns the table after it.
    pub(crate) async fn change_access(&self, change: &Change) -> Result<Table, Refusal> {
        // Only a new token needs the time. Any other change can leave the expired ones for later.
        let now = match self.transport().clock().checked_bounds() {
            Err(refusal) if matches!(change, Change::AddToken { .. }) => return Err(refusal),
            now => now.unwrap_or_default(),
        };
        let allows_generation = Box::pin(self.allows_generation(change)).await?;
        let apply = |table: &mut Table| {
            let before = std::mem::take(table);
            *table = before.changed(change, now)?;
            if !allows_generation {
                table.generations.clone_from(&before.generations);
            }
            if let Change::RemoveUser(name) = change {
                let own = self.transport().credentials().certificate();
                let cluster = own.and_then(|own| own.organization);
                // A clock that is ahead would refuse the certificates of the name's next user.
                let removed = self.time().since_epoch();
                let removed = before.removal_time(name, removed);
                let revocation = Change::revoke_user(cluster.as_deref(), name, removed);
                *table = table.changed(&revocation, now)?;
            }
            Ok(table.clone())
        };
        let table = self.update_access(apply).await?;
        log_quota(change);
        if matches!(change, Change::SetQuota(..) | Change::RemoveQuota(_)) {
            self.quotas.wake();
        }
        if *change != Change::None {
            self.tell_stores().await;
        }
        Ok(table.without_hashes())
    }

    /// Lets all stores update their copies.
    pub(super) async fn tell_stores(&self) {
        let links = self.transport().stores().others().into_iter();
        let links = links.filter_map(|store| self.transport().link(store));
        let others = links.map(async |link| link.ask(&AccessRequest::Refresh).await);
        // A store that is not reached now asks by itself, or stops serving users.
        timeout(TELL_MAX, join(self.region.refresh_access(), join_all(others))).await;
    }

    pub(super) async fn read_access(&self) -> Result<(Option<Bytes>, Table), Refusal> {
        let there = self.region.read(&metadata::access_key()).await?;
        let table = decode_table(there.as_deref()).map_err(damaged)?;
        Ok((there, table))
    }

    pub(super) async fn update_access<T>(
        &self,
        change: impl Fn(&mut Table) -> Result<T, pinion_security::Error>,
    ) -> Result<T, Refusal> {
        for _ in 0..TRIES_MAX {
            let (there, mut table) = self.read_access().await?;
            let version = table.version;
            let result = change(&mut table).map_err(|error| Refusal::invalid(error.to_string()))?;
            if table.version == version {
                return Ok(result);
            }
            if table.has_limits() {
                Box::pin(self.adopt_formats(FormatSet::LIMITS)).await?;
            }
            if table.has_backup_user() {
                Box::pin(self.adopt_formats(FormatSet::BACKUP_ROLE)).await?;
            }
            if !table.generations.is_empty() {
                Box::pin(self.adopt_formats(FormatSet::USER_GENERATIONS)).await?;
            }
            let new = encode_table(&table, there.as_deref()).map_err(damaged)?;
            if self.region.swap(metadata::access_key(), there, Some(new)).await? {
                return Ok(result);
            }
        }
        Err(Refusal::ServerBusy { retry_after: RETRY_AFTER })
    }
}

/// A cluster without certificates has no audit log, but may have quotas. The names were checked.
fn log_quota(change: &Change) {
    match change {
        Change::SetQuota(name, quota) => {
            log::info!("the quota {name} is set to {} bytes", quota.bytes_max);
        }
        Change::RemoveQuota(name) => log::info!("the quota {name} is removed"),
        _ => {}
    }
}
