//! Removes what a run has written.

use super::caller::Caller;
use super::plan::Plan;
use super::records::Records;
use super::threads::Threads;
use super::{Interface, transaction};
use anyhow::Context as _;
use futures_util::future::try_join_all;
use pinion_client::{Cluster, Error, Operations, Transaction};
use pinion_types::ColumnFamily;
use std::rc::Rc;

/// Keys that are removed by one call.
const KEYS_IN_CALL: usize = 128;
/// Calls that are under way at a time on each thread.
const CALLS: usize = 8;

/// Removes the records that the run has created.
pub(super) async fn remove(
    threads: &Threads,
    plan: &Plan,
    records: &Records,
) -> anyhow::Result<()> {
    if let Some(trace) = &plan.trace {
        return trace.remove_keys(threads.own.cluster(), plan).await;
    }
    let (total, mut created) = (records.created().count() as u64, records.created());
    let removed = threads.each(remove_share, |share| {
        let records = (0..share.of(total)).map_while(|_| created.next());
        (plan.clone(), records.collect())
    });
    let failures: Vec<_> = removed.await?.into_iter().flatten().collect();
    let left: usize = failures.iter().map(|(left, _)| left).sum();
    let Some((_, error)) = failures.into_iter().next() else { return Ok(()) };
    Err(error).with_context(|| format!("cannot remove the last {left} records of this run"))
}

/// Removes one thread's records. If a call fails, returns how many are left, and the error.
async fn remove_share(
    caller: Rc<Caller>,
    (plan, records): (Plan, Vec<u64>),
) -> anyhow::Result<Option<(usize, Error)>> {
    let cluster = caller.cluster();
    let remove = async |records: &[u64]| match remove_some(cluster, &plan, records).await {
        // A deletion may be repeated.
        Err(error) if error.is_undetermined() => remove_some(cluster, &plan, records).await,
        done => done,
    };
    let mut left = records.len();
    for round in records.chunks(CALLS * KEYS_IN_CALL) {
        if let Err(error) = try_join_all(round.chunks(KEYS_IN_CALL).map(&remove)).await {
            return Ok(Some((left, error)));
        }
        left -= round.len();
    }
    Ok(None)
}

async fn remove_some(cluster: &Cluster, plan: &Plan, records: &[u64]) -> Result<(), Error> {
    if plan.interface == Interface::Txn {
        let delete = async |transaction: &Transaction| {
            records.iter().try_for_each(|record| transaction.delete(&plan.keys.key(*record)))
        };
        return cluster.transact(transaction::options(plan.options.timeout), delete).await;
    }
    let mut operations = Operations::default();
    for record in records {
        operations.delete(ColumnFamily::Default, &plan.keys.key(*record));
    }
    Error::check_writes(&cluster.batch(operations).await?)
}
