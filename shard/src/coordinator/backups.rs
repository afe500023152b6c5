//! The timestamp of the cluster's last complete backup, for the metric of its age.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion, damaged};
use crate::records::metadata;
use pinion_runtime::pause;
use pinion_types::{Refusal, Timestamp};
use std::cell::Cell;
use std::time::Duration;

/// The pause before a new coordinator tries again to read the record.
const READ_EVERY: Duration = Duration::from_millis(500);

/// The coordinator's copy of the record. It is 0 while no backup is known.
#[derive(Default)]
pub(super) struct LastBackup(Cell<Timestamp>);

impl LastBackup {
    pub(super) fn get(&self) -> Timestamp {
        self.0.get()
    }
}

impl<R: SystemRegion> Coordinator<R> {
    /// Serves `Admin.recordBackup`. A backup that ends after a later one changes nothing.
    pub(crate) async fn record_backup(&self, ts: Timestamp) -> Result<(), Refusal> {
        if ts > self.issue_timestamps(1).await?.first {
            return Err(Refusal::invalid(format!("timestamp {ts} is in the future")));
        }
        let there = self.region.read(&metadata::last_backup_key()).await?;
        if ts <= decode(there.as_deref())? {
            return Ok(());
        }
        let new = Some(metadata::encode_id(ts.0));
        if !self.region.swap(metadata::last_backup_key(), there, new).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        self.last_backup.0.update(|last| last.max(ts));
        Ok(())
    }

    /// The age of the last complete backup's snapshot. `None` if the cluster has had no backup.
    pub(crate) fn backup_age(&self) -> Option<Duration> {
        let last = self.last_backup.0.get();
        (last != Timestamp::ZERO).then(|| self.time_since(last))
    }

    /// Reads the record at the start of a term.
    pub(super) async fn load_last_backup(&self) {
        loop {
            pause(READ_EVERY).await;
            if self.region.serves()
                && let Ok(there) = self.region.read(&metadata::last_backup_key()).await
            {
                let stored = decode(there.as_deref()).unwrap_or_default();
                return self.last_backup.0.update(|last| last.max(stored));
            }
        }
    }
}

fn decode(record: Option<&[u8]>) -> Result<Timestamp, Refusal> {
    record.map_or(Ok(0), metadata::decode_id).map(Timestamp).map_err(damaged)
}
