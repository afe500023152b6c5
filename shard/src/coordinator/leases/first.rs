//! A cluster's first lease. It turns no key of a user into a record:
//!
//! 1. Look for keys in the form of a record, and refuse if there is one.
//! 2. Stop telling clients that the cluster has no leases.
//! 3. Commit a deletion of the absent epoch. A transaction that writes such a key checks the epoch,
//!    so it has either committed by now, or fails and asks again.
//! 4. Look again, and store the time from which on such keys are records.

use super::{BUSY, FirstLease, WRITE_MAX};
use crate::coordinator::{Coordinator, SystemRegion};
use crate::records::metadata;
use pinion_client::{At, Cluster, Error, TxnRange};
use pinion_runtime::mailbox::oneshot;
use pinion_txn::lease::record::{self, Record, Since};
use pinion_txn::lease::{LeaseAction, LeaseCall};
use pinion_txn::{Change, Condition, Key, Mutation};
use pinion_types::Refusal;
use pinion_types::key::Escaped;

/// Since when the cluster keeps leases, for a client.
pub(super) async fn since(coordinator: &Coordinator<impl SystemRegion>) -> Result<Since, Refusal> {
    if coordinator.leases.first.get() == FirstLease::Deciding {
        return Err(BUSY);
    }
    let stored = coordinator.region.read(&metadata::leases_key()).await?;
    Ok(stored.map_or(Since::NEVER, |stored| Since::decode(&stored)))
}

/// Makes the cluster keep leases. A task does it, since the caller may go during the last write.
pub(super) async fn begin(
    coordinator: &Coordinator<impl SystemRegion>,
    call: LeaseCall,
) -> Result<(), Refusal> {
    if coordinator.leases.first.get() != FirstLease::Idle {
        return Err(BUSY);
    }
    coordinator.leases.first.set(FirstLease::Looking);
    let (caller, outcome) = oneshot::channel();
    coordinator.spawn(async move |coordinator| {
        let done = Box::pin(decide(coordinator, &call)).await;
        coordinator.leases.first.set(FirstLease::Idle);
        drop(caller.send(done));
    });
    outcome.await.unwrap_or(Err(BUSY))
}

async fn decide(
    coordinator: &Coordinator<impl SystemRegion>,
    call: &LeaseCall,
) -> Result<(), Refusal> {
    let generation = coordinator.leases.generation.get();
    if coordinator.has_had_leases().await? {
        return Ok(());
    }
    let found = async {
        let cluster = coordinator.region.client().await?;
        let cluster = cluster.with_timeout(WRITE_MAX).with_lease_records();
        look(&cluster, call).await?;
        coordinator.leases.first.set(FirstLease::Deciding);
        let (key, condition) = (Key::new(&Record::Epoch.key()), Some(Condition::Absent));
        let fence = [Mutation { key, change: Change::Delete, condition }];
        let fenced = Since(cluster.write_all(&fence, WRITE_MAX, WRITE_MAX).await?);
        Ok::<_, Error>(look(&cluster, call).await?.min(fenced))
    };
    let found = found.await;
    // Another leader may have answered clients meanwhile, or have begun to keep leases.
    coordinator.confirm_keeper(generation).await?;
    let since = found.map_err(|error| if let Error::Refused(it) = error { it } else { BUSY })?;
    let record = Some(since.encode().into());
    coordinator.region.swap(metadata::leases_key(), None, record).await.map(drop)
}

/// Fails if a user's key has the form of a record. A restore by release 0.2.0 writes its records
/// before it asks for a reload; the result is then the time of the first one.
async fn look(cluster: &Cluster, call: &LeaseCall) -> Result<Since, Error> {
    let (snapshot, mut since) = (cluster.snapshot(At::Now).await?, Since::NEVER);
    let is_reload = call.action == LeaseAction::Reload;
    let mut rest = Some(TxnRange::new(record::PREFIX, record::END).keys_only(!is_reload));
    while let Some(range) = rest {
        let page = snapshot.scan_page(&range).await?;
        rest = range.after(&page);
        for pair in &page.pairs {
            let Some(record) = Record::parse(&pair.key) else { continue };
            if !is_reload || record == Record::Epoch || !record.may_have(&pair.value) {
                return Err(in_the_way(&pair.key, &call.user).into());
            }
            since = since.min(Since(pair.commit_ts));
        }
    }
    Ok(since)
}

/// A user with prefixes has no right to the key's name.
fn in_the_way(key: &[u8], user: &str) -> Refusal {
    let (which, advice) = match user {
        "" => (format!("the key {:?}", Escaped(key)), "rename or delete it"),
        _ => (
            format!("a key under {:?}", Escaped(record::PREFIX)),
            "an administrator gets its name from `pinion lease grant`",
        ),
    };
    Refusal::invalid(format!(
        "the first lease is refused, because {which} has the form of a lease's record: {advice}"
    ))
}
