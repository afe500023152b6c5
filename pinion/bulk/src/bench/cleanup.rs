//! Removes what a run has written.

use super::caller::Caller;
use super::housekeeper::{Housekeeper, KEYS_IN_CALL};
use super::plan::Plan;
use super::records::Records;
use super::script::is_inserted_by;
use super::shape::Kind;
use super::threads::Threads;
use anyhow::Context as _;
use futures_util::future::try_join_all;
use pinion_client::{Cluster, Error};
use pinion_console::text::after;
use std::rc::Rc;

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
    if let Some((_, error)) = failures.into_iter().next() {
        return Err(error).context(format!("cannot remove the last {left} records of this run"));
    }
    let removed = remove_inserted(threads.own.cluster(), plan).await;
    removed.context("cannot remove the keys that this run has inserted")
}

/// Removes one thread's records. If a call fails, returns how many are left, and the error.
async fn remove_share(
    caller: Rc<Caller>,
    (plan, records): (Plan, Vec<u64>),
) -> anyhow::Result<Option<(usize, Error)>> {
    if records.is_empty() {
        return Ok(None);
    }
    let housekeeper = Housekeeper::new(caller.cluster(), &plan).await;
    let remove = async |records: &[u64]| {
        let keys: Vec<_> = records.iter().map(|record| plan.keys.key(*record).to_vec()).collect();
        housekeeper.delete(&keys).await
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

/// Removes the keys that the transactions of a script have inserted. They lie among the records,
/// and have the id of their run.
async fn remove_inserted(cluster: &Cluster, plan: &Plan) -> Result<(), Error> {
    let Some(script) = &plan.shape.script else { return Ok(()) };
    if plan.options.keep || !plan.shape.has(&[Kind::Scripted]) {
        return Ok(());
    }
    let housekeeper = Housekeeper::new(cluster, plan).await;
    for set in script.growing_sets() {
        let start = plan.keys.with_prefix(script.sets.prefix_of(set).as_bytes());
        let end = after(&start).unwrap_or_default();
        let is_own = |key: &[u8]| is_inserted_by(plan.run_id, &key[start.len()..]);
        housekeeper.delete_where(start.clone(), end, is_own).await?;
    }
    Ok(())
}
