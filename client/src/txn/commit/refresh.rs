//! After a conflict on a key that a transaction has not read, its snapshot may move forward.

use super::{Committing, KEYS_AT_ONCE_MAX};
use crate::Error;
use crate::cache::Entry;
use crate::retry::Failure;
use pinion_capnp::txn::RefreshKeys;
use pinion_txn::Key;
use pinion_types::{Timestamp, TxnRefusal};
use std::rc::Rc;

impl Committing<'_> {
    /// Moves the snapshot to the present, if nothing that was read has changed since. `conflict`
    /// says which key has changed.
    pub(super) async fn refresh(&mut self, conflict: &TxnRefusal) -> Result<bool, Error> {
        let (mut keys, mut ranges): (Vec<Key>, Vec<_>) = {
            let seen = self.transaction.seen.borrow();
            if let TxnRefusal::Conflict { key, .. } = conflict
                && seen.keys.contains(&Key::new(key))
            {
                return Ok(false);
            }
            (seen.keys.iter().cloned().collect(), seen.ranges.clone())
        };
        let to_ts = self.cluster.timestamp().await?;
        while !keys.is_empty() {
            let parts = match self.cluster.part_by_region(keys.clone(), Key::stored).await {
                Ok(parts) => parts,
                Err(failure) => {
                    self.retry.after(failure).await?;
                    continue;
                }
            };
            keys.clear();
            for (entry, part) in parts {
                for part in part.chunks(KEYS_AT_ONCE_MAX) {
                    match self.refresh_part(&entry, to_ts, part.to_vec(), Vec::new()).await {
                        Ok(true) => {}
                        Ok(false) => return Ok(false),
                        Err(failure) => {
                            self.retry.after(failure).await?;
                            keys.extend_from_slice(part);
                        }
                    }
                }
            }
        }
        while let Some((start, end)) = ranges.pop() {
            let entry = match self.cluster.locate(Key::new(&start).stored()).await {
                Ok(entry) => entry,
                Err(failure) => {
                    self.retry.after(failure).await?;
                    ranges.push((start, end));
                    continue;
                }
            };
            let range = vec![(start.clone(), end.clone())];
            match self.refresh_part(&entry, to_ts, Vec::new(), range).await {
                Ok(true) => {
                    // A range goes on in the next region.
                    let border = pinion_types::key::Zone::Transactional
                        .caller_key(&entry.region.end)
                        .and_then(pinion_types::memcomparable::decode);
                    ranges.extend(
                        border
                            .filter(|border| end.is_empty() || *border < end)
                            .map(|border| (border, end)),
                    );
                }
                Ok(false) => return Ok(false),
                Err(failure) => {
                    self.retry.after(failure).await?;
                    ranges.push((start, end));
                }
            }
        }
        self.read_ts = Some(to_ts);
        Ok(true)
    }

    /// Whether keys and ranges of one region are the same at `to_ts` as in the snapshot.
    async fn refresh_part(
        &self,
        entry: &Rc<Entry>,
        to_ts: Timestamp,
        keys: Vec<Key>,
        ranges: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<bool, Failure> {
        let start_ts = self.transaction.start_ts;
        let from_ts = self.read_ts.unwrap_or(start_ts);
        let refresh = RefreshKeys { start_ts, from_ts, to_ts, keys, ranges };
        let header =
            self.cluster.txn_header(entry, &self.retry, self.transaction.options.lock_wait);
        Ok(self.cluster.try_txn(entry, &self.retry, header, refresh).await?.is_ok())
    }
}
