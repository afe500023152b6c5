//! The locks of transactions under way, for people who look for what is stuck.

use crate::Error;
use crate::cluster::Cluster;
use pinion_capnp::txn::ScanLocks;
use pinion_txn::Key;
use pinion_types::key::Zone;
use pinion_types::{LockInfo, Timestamp};
use std::time::Duration;

impl Cluster {
    /// Up to `limit` locks of transactions that began before a timestamp, in the order of their
    /// keys.
    pub async fn locks(
        &self,
        started_before: Timestamp,
        limit: usize,
    ) -> Result<Vec<LockInfo>, Error> {
        if started_before == Timestamp::ZERO {
            return Ok(Vec::new());
        }
        let mut retry = self.retry();
        let (mut locks, mut start) = (Vec::new(), Vec::new());
        while locks.len() < limit {
            let stored = match start.is_empty() {
                true => vec![Zone::Transactional.prefix()],
                false => Key::new(&start).stored().to_vec(),
            };
            let entry = match self.locate(&stored).await {
                Ok(entry) => entry,
                Err(failure) => {
                    retry.after(failure).await?;
                    continue;
                }
            };
            let scan = ScanLocks {
                start: start.clone(),
                end: Vec::new(),
                started_before,
                limit: limit - locks.len(),
            };
            let header = self.txn_header(&entry, &retry, Duration::ZERO);
            let page = match self.try_txn(&entry, &retry, header, scan).await {
                Ok(page) => page.map_err(Error::from_txn)?,
                Err(failure) => {
                    retry.after(failure).await?;
                    continue;
                }
            };
            locks.extend(page.locks);
            match page.resume {
                Some(next) => start = next,
                None => break,
            }
        }
        Ok(locks)
    }
}
