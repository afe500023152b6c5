//! Lists the keys of a lease, and finds the leases of a key.

use super::LeaseClient;
use super::leader::version;
use crate::Error;
use crate::txn::{At, Source};
use pinion_runtime::compiled_once;
use pinion_txn::lease::record::{Record, Since};
use pinion_txn::lease::{KEY_BYTES_MAX, KEYS_AT_ONCE_MAX, LeaseId};

/// The first keys that belong to a lease from `from` on, and the next one if there are more.
#[compiled_once(?Send)]
pub(super) async fn of_lease(
    leases: &LeaseClient,
    id: LeaseId,
    from: &[u8],
) -> Result<(Vec<Vec<u8>>, Option<Vec<u8>>), Error> {
    if leases.txns().leases_since().await? == Since::NEVER {
        return Ok((Vec::new(), None));
    }
    let snapshot = leases.txns().with_lease_records().snapshot(At::Now).await?.for_begun_work();
    let source = Source::Past(&snapshot);
    let mut keys = Vec::new();
    let mut next = Some(from.to_vec());
    while let Some(from) = next.filter(|_| keys.len() <= KEYS_AT_ONCE_MAX) {
        let page = source.page(id, &from).await?;
        keys.extend(source.look_up(&page).await?.into_iter().filter_map(|member| member.key));
        next = page.next;
    }
    let resume = keys.get(KEYS_AT_ONCE_MAX).cloned();
    keys.truncate(KEYS_AT_ONCE_MAX);
    Ok((keys, resume))
}

/// The leases to which a key may belong, the newest first.
#[compiled_once(?Send)]
pub(super) async fn candidates(leases: &LeaseClient, key: &[u8]) -> Result<Vec<LeaseId>, Error> {
    if version(leases.txns(), key, At::Now).await?.value.is_none() || key.len() > KEY_BYTES_MAX {
        return Ok(Vec::new());
    }
    let all: Vec<LeaseId> = leases.leases().await?.iter().rev().map(|lease| lease.id).collect();
    if !leases.reads_members() {
        return Ok(all);
    }
    let snapshot = leases.txns().snapshot(At::Now).await?.for_begun_work();
    let mut named = Vec::new();
    for ids in all.chunks(KEYS_AT_ONCE_MAX) {
        let members: Vec<_> = ids.iter().map(|id| Record::Member(*id, key).key()).collect();
        let found = snapshot.batch_get(&members).await?;
        named.extend(ids.iter().zip(found).filter_map(|(id, member)| member.map(|_| *id)));
    }
    Ok(named)
}
