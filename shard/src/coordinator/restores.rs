//! The records of unfinished restores. A store keeps them for `pinion restore` and
//! `pinion cluster status`, and does not look into them.

use crate::coordinator::{Coordinator, RETRY_AFTER, SystemRegion};
use crate::records::metadata;
use pinion_capnp::admin::RecordRestore;
use pinion_types::Refusal;

/// Bytes of all records at most.
const BYTES_MAX: usize = 32 << 10;

impl<R: SystemRegion> Coordinator<R> {
    /// Serves `Admin.restores`.
    pub(crate) async fn record_restore(&self, call: RecordRestore) -> Result<Vec<String>, Refusal> {
        let there = self.region.read(&metadata::restores_key()).await?;
        let lines = String::from_utf8_lossy(there.as_deref().unwrap_or_default()).into_owned();
        let mut records: Vec<String> = lines.lines().map(str::to_owned).collect();
        if call.record.is_empty() {
            return Ok(records);
        }
        if !call.record.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Refusal::invalid("the record of a restore is one word of ASCII"));
        }
        records.retain(|record| *record != call.record);
        records.extend(call.is_unfinished.then_some(call.record));
        let lines = records.join("\n");
        if lines.len() > BYTES_MAX {
            return Err(Refusal::invalid(
                "there are too many unfinished restores: finish some first",
            ));
        }
        match self.region.swap(metadata::restores_key(), there, Some(lines.into())).await? {
            true => Ok(records),
            false => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }),
        }
    }
}
