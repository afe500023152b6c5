//! Whether the files of a destination are of the cluster's history. A cluster that has gone back to
//! copies of its directories keeps its id, but knows which timestamps it has issued itself.

use crate::format::manifest::Start;
use crate::format::names::START;
use crate::history::{History, time_of};
use crate::retry::patiently;
use crate::{Destination, Error};
use pinion_client::{Cluster, Error as ClientError, Timestamp, TxnRefusal, WatchFrom, WatchRange};

/// Refuses a destination whose last changes or newest backup the cluster has lost.
pub(crate) async fn check_newest(
    cluster: &Cluster,
    destination: &Destination,
) -> Result<(), Error> {
    if let Some(last) = History::of(destination).await?.last() {
        check(cluster, destination, last.through).await?;
    }
    for id in destination.backups().await?.into_iter().rev() {
        if let Ok(Some(start)) = destination.record::<Start>(id, START).await {
            return check(cluster, destination, Timestamp(start.timestamp)).await;
        }
    }
    Ok(())
}

/// Refuses a timestamp of another history. A store checks that first when a watch reads.
pub(crate) async fn check(
    cluster: &Cluster,
    destination: &Destination,
    timestamp: Timestamp,
) -> Result<(), Error> {
    let range = WatchRange::txn_key(&[0]);
    let read = async || cluster.watch(&range, WatchFrom::After(timestamp)).await?.read().await;
    match patiently(read).await {
        Ok(_) | Err(ClientError::Txn(TxnRefusal::TooOld(_))) => Ok(()),
        Err(error) => Err(explain(error, destination, timestamp)),
    }
}

/// The error of a watch that goes on after a timestamp in a destination.
pub(crate) fn explain(error: ClientError, destination: &Destination, end: Timestamp) -> Error {
    let destination = destination.locate("");
    match error {
        ClientError::WatchLost | ClientError::Txn(TxnRefusal::FromFuture(_)) => {
            Error::WentBack { destination, end: time_of(end) }
        }
        ClientError::OtherCluster { requested, actual, .. } => {
            Error::OtherCluster { destination, theirs: requested, ours: actual }
        }
        error => error.into(),
    }
}
