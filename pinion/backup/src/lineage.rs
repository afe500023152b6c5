//! Whether the files of a destination are of the cluster's history. A cluster that has gone back to
//! copies of its directories keeps its id, but knows which timestamps it has issued itself.

use crate::format::manifest::Start;
use crate::format::names::START;
use crate::history::History;
use crate::retry::{is_outage, patiently};
use crate::{BackupId, Destination, Error};
use pinion_client::{Cluster, Error as ClientError, Timestamp, TxnRefusal, WatchFrom, WatchRange};
use pinion_types::small_map::SmallMap;
use std::cell::RefCell;

/// Refuses a destination whose last changes or newest backup the cluster has lost.
pub(crate) async fn check_newest(
    cluster: &Cluster,
    destination: &Destination,
) -> Result<(), Error> {
    if let Some(last) = History::of(destination).await?.last() {
        check(cluster, destination, last.through).await?;
    }
    for id in destination.backups().await?.into_iter().rev() {
        if let Some(time) = time_of_backup(destination, id).await? {
            return check(cluster, destination, time).await;
        }
    }
    Ok(())
}

/// The times of a destination's backups, as a follower has read them.
#[derive(Default)]
pub(crate) struct BackupTimes(RefCell<SmallMap<BackupId, Timestamp>>);

impl BackupTimes {
    /// Refuses changes that would reach over a backup of a lost history. The follower's own mark
    /// shows nothing if it has not read since before the copy.
    pub(crate) async fn check_span(
        &self,
        cluster: &Cluster,
        destination: &Destination,
        (after, through): (Timestamp, Timestamp),
    ) -> Result<(), Error> {
        let mut times = SmallMap::new();
        let backups = destination.backups().await?;
        for &id in &backups {
            let known = self.0.borrow().get(&id).copied();
            let read =
                if known.is_some() { Ok(known) } else { time_of_backup(destination, id).await };
            let time = match read {
                // The key of an old backup may have been put away. That of the newest one is
                // current, and a follower without it must not go on.
                Err(error) if error.needs_key() && Some(&id) != backups.last() => None,
                read => read?,
            };
            if let Some(time) = time.filter(|time| after < *time && *time <= through) {
                check(cluster, destination, time).await?;
            }
            times.extend(time.map(|time| (id, time)));
        }
        self.0.replace(times);
        Ok(())
    }
}

/// `None` if the backup's first file is missing or damaged.
pub(crate) async fn time_of_backup(
    destination: &Destination,
    id: BackupId,
) -> Result<Option<Timestamp>, Error> {
    match destination.record::<Start>(id, START).await {
        Err(error) if is_outage(&error) || error.needs_key() => Err(error),
        read => Ok(read.ok().flatten().map(|start| Timestamp(start.timestamp))),
    }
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
            Error::WentBack { destination, end: crate::utc(end.nominal_time()) }
        }
        ClientError::OtherCluster { requested, actual, .. } => {
            Error::OtherCluster { destination, theirs: requested, ours: actual }
        }
        error => error.into(),
    }
}
