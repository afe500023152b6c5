//! The keys of a lease. A member is stale if its key was changed after it.

use crate::txn::Patience;
use crate::{Caller, Cluster, Error, Transaction, TxnOptions, TxnPair, TxnRange};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::compute::Operation;
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::{self, Record};
use std::rc::Rc;

/// Keys that are looked up at the same time.
pub(crate) const LOOKUPS_MAX: usize = 16;

/// The key of a member's record, and the caller's key unless the member is stale.
type Member = (Vec<u8>, Option<Vec<u8>>);

/// What becomes of the members of a lease.
#[derive(Clone, Copy)]
enum Fate<'a> {
    Kept,
    /// The stale ones go, except for these.
    Pruned(&'a [Key]),
}

impl Cluster {
    /// Deletes the keys and the remaining records of a lease that has ended, in one transaction.
    #[doc(hidden)]
    pub async fn delete_lease_keys(&self, id: LeaseId) -> Result<(), Error> {
        delete_for(self, id, None).await
    }
}

/// Like [`Cluster::delete_lease_keys`], for a caller of a store.
#[compiled_once(?Send)]
pub(super) async fn delete_for(
    cluster: &Cluster,
    id: LeaseId,
    caller: Option<Rc<dyn Caller>>,
) -> Result<(), Error> {
    let work = async |it: &Transaction| delete(it, id, records(it, id).await?).await;
    let options = TxnOptions { timeout: cluster.options.call_timeout, ..TxnOptions::default() };
    let patience = caller.map(Patience::of).unwrap_or_default();
    cluster.with_lease_records().run_until_committed(options, patience, work).await.map(drop)
}

/// Deletes the records of a lease's members, their keys and their count.
pub(crate) async fn delete(
    transaction: &Transaction,
    id: LeaseId,
    records: Vec<TxnPair>,
) -> Result<(), Error> {
    let (members, count) = (look_up(transaction, records).await?, Record::Count(id).key());
    let counted = transaction.get(&count).await?.map(|_| &count);
    let all = members.iter().flat_map(|(record, key)| key.iter().chain([record]));
    all.chain(counted).try_for_each(|key| transaction.delete(key))
}

/// The keys that belong to a lease.
pub(super) async fn keys(cluster: &Cluster, id: LeaseId) -> Result<Vec<Vec<u8>>, Error> {
    Ok(visit(cluster, id, Fate::Kept).await?.into_iter().filter_map(|(_, key)| key).collect())
}

/// Makes room for more keys. The members that the caller is about to write stay.
pub(crate) async fn prune(cluster: &Cluster, id: LeaseId, kept: &[Key]) -> Result<(), Error> {
    // The caller's own transaction is not in doubt.
    let late = |_| Error::timed_out(cluster.options.call_timeout);
    visit(cluster, id, Fate::Pruned(kept)).await.map(drop).map_err(late)
}

#[compiled_once(?Send)]
async fn visit<'a>(
    cluster: &'a Cluster,
    id: LeaseId,
    fate: Fate<'a>,
) -> Result<Vec<Member>, Error> {
    let work = async |transaction: &Transaction| {
        let (members, count) = (read(transaction, id).await?, Record::Count(id).key());
        match fate {
            Fate::Kept => {}
            Fate::Pruned(kept) => {
                for (record, key) in &members {
                    if key.is_none() && !kept.contains(&Key::new(record)) {
                        transaction.delete(record)?;
                        transaction.compute(&count, Operation::add(-1))?;
                    }
                }
            }
        }
        Ok(members)
    };
    let options = TxnOptions { timeout: cluster.options.call_timeout, ..TxnOptions::default() };
    cluster.with_lease_records().transact(options, work).await
}

async fn read(transaction: &Transaction, id: LeaseId) -> Result<Vec<Member>, Error> {
    look_up(transaction, records(transaction, id).await?).await
}

/// The records of a lease's members.
pub(crate) async fn records(transaction: &Transaction, id: LeaseId) -> Result<Vec<TxnPair>, Error> {
    let (start, end) = record::members(id);
    versions(transaction, &start, &end).await
}

async fn look_up(transaction: &Transaction, records: Vec<TxnPair>) -> Result<Vec<Member>, Error> {
    let lookups = records.into_iter().map(async |member| {
        let Some(Record::Member(_, key)) = Record::parse(&member.key) else {
            return Ok((member.key, None));
        };
        let newest = versions(transaction, key, &[key, &[0]].concat()).await?.pop();
        let key = newest.filter(|newest| newest.commit_ts <= member.commit_ts).map(|it| it.key);
        Ok((member.key, key))
    });
    stream::iter(lookups).buffered(LOOKUPS_MAX).try_collect().await
}

/// The keys of a range with their timestamps. Unlike a get, this leaves large values at the store.
async fn versions(
    transaction: &Transaction,
    start: &[u8],
    end: &[u8],
) -> Result<Vec<TxnPair>, Error> {
    let (mut pairs, mut rest) = (Vec::new(), Some(TxnRange::new(start, end).keys_only(true)));
    while let Some(range) = rest {
        let page = transaction.scan_page(&range).await?;
        rest = range.after(&page);
        pairs.extend(page.pairs);
    }
    Ok(pairs)
}
