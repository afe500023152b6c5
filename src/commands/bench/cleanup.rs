//! Removes what a run has written.

use super::records::Records;
use super::workload::key;
use super::{Interface, transaction};
use anyhow::Context as _;
use futures_util::future::try_join_all;
use pinion_client::{Cluster, Error, Operations, Transaction};
use pinion_types::ColumnFamily;
use std::time::Duration;

/// Keys that are removed by one call.
const KEYS_IN_CALL: usize = 128;
/// Calls that are under way at a time.
const CALLS: usize = 8;

/// Removes the records that the run has created.
pub(super) async fn remove(
    cluster: &Cluster,
    interface: Interface,
    records: &Records,
    timeout: Duration,
) -> anyhow::Result<()> {
    let remove =
        async |records: &[u64]| match remove_some(cluster, interface, records, timeout).await {
            // A deletion may be repeated.
            Err(error) if error.is_undetermined() => {
                remove_some(cluster, interface, records, timeout).await
            }
            done => done,
        };
    let records: Vec<_> = records.created().collect();
    let mut left = records.len();
    for round in records.chunks(CALLS * KEYS_IN_CALL) {
        let removed = try_join_all(round.chunks(KEYS_IN_CALL).map(&remove)).await;
        removed.with_context(|| format!("cannot remove the last {left} records of this run"))?;
        left -= round.len();
    }
    Ok(())
}

async fn remove_some(
    cluster: &Cluster,
    interface: Interface,
    records: &[u64],
    timeout: Duration,
) -> Result<(), Error> {
    if interface == Interface::Txn {
        let delete = async |transaction: &Transaction| {
            records.iter().try_for_each(|record| transaction.delete(&key(*record)))
        };
        return cluster.transact(transaction::options(timeout), delete).await;
    }
    let mut operations = Operations::default();
    for record in records {
        operations.delete(ColumnFamily::Default, &key(*record));
    }
    match cluster.batch(operations).await?.first_error() {
        Some(refusal) => Err(refusal.clone().into()),
        None => Ok(()),
    }
}
