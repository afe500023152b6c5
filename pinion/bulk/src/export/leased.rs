//! Finds the keys that belong to leases. An export leaves them out, since an import would make
//! them permanent.

use anyhow::bail;
use pinion_client::{Error, Snapshot, Timestamp, TxnPair, TxnRange};
use pinion_console::exit;
use pinion_console::failure::Failure;
use std::collections::BTreeMap;

const OLD_STORE: &str = "a store of 0.5.0 or earlier cannot tell a user with prefixes which \
    keys belong to leases; upgrade all stores, or export as an administrator";

/// The leased keys of a range, each with the last timestamp at which it was attached. A later
/// version of a key has left its lease.
pub(super) struct LeasedKeys(BTreeMap<Vec<u8>, Timestamp>);

impl LeasedKeys {
    pub(super) async fn read(
        snapshot: &Snapshot,
        start: &[u8],
        end: &[u8],
    ) -> anyhow::Result<Self> {
        let mut keys = BTreeMap::new();
        // Each page reads the keys of all leases, so pages are as large as they can be.
        let mut rest = Some(TxnRange::new(start, end).bytes_max(usize::MAX));
        while let Some(range) = rest {
            let page = match snapshot.leased_keys(&range).await {
                // A store denies the methods that it does not know. This one takes only the
                // permission for a scan.
                Err(Error::Denied(_)) => {
                    snapshot.scan_page(&range.keys_only(true).limit(1)).await?;
                    bail!(Failure::new(exit::ERROR, OLD_STORE))
                }
                page => page?,
            };
            rest = range.after(&page);
            keys.extend(page.pairs.into_iter().map(|pair| (pair.key, pair.commit_ts)));
        }
        Ok(Self(keys))
    }

    pub(super) fn contains(&self, pair: &TxnPair) -> bool {
        self.0.get(&pair.key).is_some_and(|attached| pair.commit_ts <= *attached)
    }
}
