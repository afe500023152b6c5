//! The keys of a lease. A member is stale if its key was changed after it.
//!
//! A restore may bring a lease back between its end and the deletion of its keys. So the deletion
//! reads the grant in its own transaction, and does nothing if there is one. It need not check the
//! grant: a restore of keys that commits meanwhile writes a member or the count, which conflicts.

use super::leader::version;
use crate::retry::{Failure, Pause};
use crate::txn::WaitPolicy;
use crate::{
    At, Caller, Cluster, Error, Refusal, Snapshot, Timestamp, Transaction, TxnOptions, TxnPair,
    TxnRange,
};
use futures_util::{TryStreamExt as _, stream};
use pinion_runtime::cold::ColdBuffer as _;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::compute::Operation;
use pinion_txn::lease::record::{self, Record, Since};
use pinion_txn::lease::{KEY_BYTES_MAX, KEYS_MAX, LeaseId, fence};
use std::rc::Rc;

/// Keys that are looked up at the same time.
pub(crate) const LOOKUPS_MAX: usize = 16;
/// Fence records that one transaction deletes at most, so that a small core has memory for its
/// locks. A lock's lease has one. Those that stay are stale.
const FENCES_MAX: usize = 64;

struct Member {
    record: Vec<u8>,
    /// The caller's key, unless the member is stale.
    key: Option<Vec<u8>>,
    /// The version of the caller's key if that has a value and has left the lease.
    later: Option<Timestamp>,
}

/// What becomes of the members of a lease.
#[derive(Clone, Copy)]
enum MemberAction<'a> {
    Kept,
    /// The stale ones go, except for these.
    Pruned(&'a [Key]),
    /// All go, with their keys.
    Deleted,
}

/// The transaction or snapshot that reads the members.
#[derive(Clone, Copy)]
enum Source<'a> {
    Transaction(&'a Transaction),
    Past(&'a Snapshot),
}

/// The records of a lease's members.
pub(crate) async fn records(transaction: &Transaction, id: LeaseId) -> Result<Vec<TxnPair>, Error> {
    let (start, end) = record::members(id);
    versions(Source::Transaction(transaction), &start, &end).await
}

/// Deletes the records of a lease's members, their keys and their count, unless it is restored.
pub(crate) async fn delete(
    transaction: &Transaction,
    id: LeaseId,
    records: Vec<TxnPair>,
) -> Result<(), Error> {
    let members = look_up(Source::Transaction(transaction), records).await?;
    remove(transaction, &members, Some(id)).await.map(drop)
}

/// The keys that belong to a lease.
pub(super) async fn keys(cluster: &Cluster, id: LeaseId) -> Result<Vec<Vec<u8>>, Error> {
    Ok(keys_of(visit(cluster, id, MemberAction::Kept, None).await?.0))
}

/// Deletes the keys of a lease that has just ended, and returns them. `None` if it had no members,
/// they can no longer be read, or it is restored.
pub(super) async fn delete_for(
    cluster: &Cluster,
    id: LeaseId,
    caller: Option<Rc<dyn Caller>>,
) -> Result<Option<Vec<Vec<u8>>>, Error> {
    let (mut members, counted) = visit(cluster, id, MemberAction::Deleted, caller).await?;
    // The keeper was faster.
    if members.is_empty() && counted > Timestamp::ZERO {
        let before = At::Timestamp(Timestamp(counted.0 - 1));
        let Ok(past) = cluster.with_lease_records().snapshot(before).await else { return Ok(None) };
        let past = past.for_begun_work();
        members = Box::pin(read(Source::Past(&past), id)).await.unwrap_or_default();
    }
    Ok((!members.is_empty()).then(|| keys_of(members)))
}

/// Waits until the keeper has deleted the keys of a lease that it does not know. The caller must
/// not delete them: they may belong to a lease that is being restored.
pub(super) async fn wait_until_deleted(
    cluster: &Cluster,
    id: LeaseId,
    caller: Option<Rc<dyn Caller>>,
) -> Result<(), Error> {
    let mut retry = cluster.retry();
    let keys = [Record::Epoch, Record::Grant(id), Record::Count(id)].map(Record::key);
    while let [Some(_), None, Some(_)] =
        cluster.snapshot(At::Now).await?.for_begun_work().batch_get(&keys).await?[..]
    {
        // Before the first lease, these keys are a user's.
        if cluster.leases_since().await? == Since::NEVER {
            break;
        }
        if caller.as_ref().is_some_and(|caller| caller.is_crowded()) {
            return Err(Error::timed_out(cluster.options.call_timeout));
        }
        let why = Refusal::invalid("a key may be locked, or its region unavailable");
        retry.after(Failure::Again(why.into(), Pause::Growing)).await?;
    }
    Ok(())
}

/// The leases to which a key may belong, the newest first.
#[compiled_once(?Send)]
pub(super) async fn candidates(cluster: &Cluster, key: &[u8]) -> Result<Vec<LeaseId>, Error> {
    if version(cluster, key, At::Now).await?.value.is_none() || key.len() > KEY_BYTES_MAX {
        return Ok(Vec::new());
    }
    let all: Vec<LeaseId> = cluster.leases().await?.iter().rev().map(|lease| lease.id).collect();
    if cluster.is_confined() {
        return Ok(all);
    }
    let snapshot = cluster.snapshot(At::Now).await?.for_begun_work();
    let mut named = Vec::new();
    for ids in all.chunks(KEYS_MAX) {
        let members: Vec<_> = ids.iter().map(|id| Record::Member(*id, key).key()).collect();
        let found = snapshot.batch_get(&members).await?;
        named.extend(ids.iter().zip(found).filter_map(|(id, member)| member.map(|_| *id)));
    }
    Ok(named)
}

fn keys_of(members: Vec<Member>) -> Vec<Vec<u8>> {
    members.into_iter().filter_map(|member| member.key).collect()
}

/// Frees capacity for more keys. The members that the caller is about to write stay.
pub(crate) async fn prune(cluster: &Cluster, id: LeaseId, kept: &[Key]) -> Result<(), Error> {
    // The caller's own transaction is not in doubt.
    let late = |_| Error::timed_out(cluster.options.call_timeout);
    visit(cluster, id, MemberAction::Pruned(kept), None).await.map(drop).map_err(late)
}

/// Returns the members, and the version of their count if it has deleted them.
#[compiled_once(?Send)]
async fn visit<'a>(
    cluster: &'a Cluster,
    id: LeaseId,
    action: MemberAction<'a>,
    caller: Option<Rc<dyn Caller>>,
) -> Result<(Vec<Member>, Timestamp), Error> {
    if cluster.leases_since().await? == Since::NEVER {
        return Ok((Vec::new(), Timestamp::ZERO));
    }
    let work = async |transaction: &Transaction| {
        let (mut members, count) =
            (read(Source::Transaction(transaction), id).await?, Record::Count(id).key());
        match action {
            MemberAction::Kept => return Ok((members, Timestamp::ZERO)),
            MemberAction::Pruned(kept) => {
                members.retain(|it| it.key.is_none() && !kept.contains(&Key::new(&it.record)));
                members.iter().try_for_each(|_| transaction.compute(&count, Operation::add(-1)))?;
            }
            MemberAction::Deleted => {}
        }
        let ended = matches!(action, MemberAction::Deleted).then_some(id);
        let counted = remove(transaction, &members, ended).await?;
        Ok(counted.map_or_default(|counted| (members, counted)))
    };
    let options = TxnOptions { timeout: cluster.options.call_timeout, ..TxnOptions::default() };
    let wait_policy = caller.map_or_default(WaitPolicy::of);
    Ok(cluster.with_lease_records().run_until_committed(options, wait_policy, work).await?.0)
}

/// Deletes members with their keys and fence records, and the count if their lease has `ended`.
/// Returns the version that the count had, or `None` if it has left a restored lease alone.
async fn remove(
    transaction: &Transaction,
    members: &[Member],
    ended: Option<LeaseId>,
) -> Result<Option<Timestamp>, Error> {
    let fence_of = |member: &Member| match Record::parse(&member.record) {
        Some(Record::Member(_, key)) => Some((fence::key(key), member.later)),
        _ => None,
    };
    let count = ended.map(|id| (Record::Count(id).key(), None));
    let records: Vec<_> = count.into_iter().chain(members.iter().filter_map(fence_of)).collect();
    let grant = ended.map(|id| Key::new(&Record::Grant(id).key()));
    let keys = records.iter().map(|it| Key::new(&it.0)).chain(grant);
    let found = transaction.versions(keys.collect()).await?;
    if found.get(records.len()).is_some_and(|grant| grant.value.is_some()) {
        return Ok(None);
    }
    // A fence record that is as new as a later version of its key is another holder's.
    let unused = records.iter().zip(&found).filter(|((_, later), found)| {
        found.value.is_some() && later.is_none_or(|later| found.commit_ts < later)
    });
    let all = members.iter().flat_map(|member| member.key.iter().chain([&member.record]));
    all.chain(unused.take(FENCES_MAX).map(|((key, _), _)| key))
        .try_for_each(|key| transaction.delete(key))?;
    Ok(Some(found.first().map_or_default(|count| count.commit_ts)))
}

async fn read(source: Source<'_>, id: LeaseId) -> Result<Vec<Member>, Error> {
    let (start, end) = record::members(id);
    look_up(source, versions(source, &start, &end).await?).await
}

async fn look_up(source: Source<'_>, records: Vec<TxnPair>) -> Result<Vec<Member>, Error> {
    let lookups = records.into_iter().map(async |member| {
        let Some(Record::Member(_, key)) = Record::parse(&member.key) else {
            return Ok(None);
        };
        let newest = versions(source, key, &[key, &[0]].concat()).await?.pop();
        let later = newest.as_ref().map(|it| it.commit_ts).filter(|ts| *ts > member.commit_ts);
        let key = newest.filter(|_| later.is_none()).map(|it| it.key);
        Ok::<_, Error>(Some(Member { record: member.key, key, later }))
    });
    let members: Vec<_> = stream::iter(lookups).cold_buffered(LOOKUPS_MAX).try_collect().await?;
    Ok(members.into_iter().flatten().collect())
}

/// The keys of a range with their timestamps. Unlike a get, this leaves large values at the store.
async fn versions(source: Source<'_>, start: &[u8], end: &[u8]) -> Result<Vec<TxnPair>, Error> {
    let (mut pairs, mut rest) = (Vec::new(), Some(TxnRange::new(start, end).keys_only(true)));
    while let Some(range) = rest {
        let page = match source {
            Source::Transaction(transaction) => transaction.scan_page(&range).await?,
            Source::Past(snapshot) => snapshot.scan_page(&range).await?,
        };
        rest = range.after(&page);
        pairs.extend(page.pairs);
    }
    Ok(pairs)
}
