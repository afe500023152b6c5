//! Finds the keys that belong to leases. An export leaves them out, since an import would make
//! them permanent.

use pinion_client::{Error, Snapshot, Timestamp, TxnPair, TxnRange};
use std::collections::BTreeMap;

/// The leased keys of a range, each with the last timestamp at which it was attached. A later
/// version of a key has left its lease.
pub(super) struct LeasedKeys(BTreeMap<Vec<u8>, Timestamp>);

impl LeasedKeys {
    pub(super) async fn read(snapshot: &Snapshot, start: &[u8], end: &[u8]) -> Result<Self, Error> {
        let mut keys = BTreeMap::new();
        // Each page reads the keys of all leases, so pages are as large as they can be.
        let mut rest = Some(TxnRange::new(start, end).bytes_max(usize::MAX));
        while let Some(range) = rest {
            let page = snapshot.leased_keys(&range).await?;
            rest = range.after(&page);
            keys.extend(page.pairs.into_iter().map(|pair| (pair.key, pair.commit_ts)));
        }
        Ok(Self(keys))
    }

    pub(super) fn contains(&self, pair: &TxnPair) -> bool {
        self.0.get(&pair.key).is_some_and(|attached| pair.commit_ts <= *attached)
    }
}
