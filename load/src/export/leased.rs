//! Finds the keys that belong to leases. An export leaves them out, since an import would make
//! them permanent.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::lease_record::{self, Record, Since};
use pinion_client::{
    At, Cluster, Error, LeaseId, Snapshot, Timestamp, TxnPair, TxnRange, lease_fence,
};
use std::collections::BTreeMap;

/// Leases whose keys are asked for at the same time.
const CALLS_MAX: usize = 16;

/// The leased keys of a range, each with the last timestamp at which it was attached. A later
/// version of a key has left its lease.
#[derive(Default)]
pub(super) struct LeasedKeys(BTreeMap<Vec<u8>, Timestamp>);

impl LeasedKeys {
    pub(super) async fn read(
        client: &Cluster,
        snapshot: &Snapshot,
        start: &[u8],
        end: &[u8],
    ) -> Result<Self, Error> {
        let mut leased = Self::default();
        let mut add = |key: &[u8], attached: Timestamp| {
            if start <= key && (end.is_empty() || key < end) {
                let known = leased.0.entry(key.to_vec()).or_insert(attached);
                *known = attached.max(*known);
            }
        };
        if client.is_confined() {
            for key in own_keys(client).await? {
                add(&key, Timestamp::MAX);
            }
        } else {
            read_members(client, snapshot.read_ts(), add).await?;
        }
        Ok(leased)
    }

    pub(super) fn contains(&self, pair: &TxnPair) -> bool {
        self.0.get(&pair.key).is_some_and(|attached| pair.commit_ts <= *attached)
    }
}

/// Reads the members of all leases as of `read_ts`, also of those that have ended since.
async fn read_members(
    client: &Cluster,
    read_ts: Timestamp,
    mut add: impl FnMut(&[u8], Timestamp),
) -> Result<(), Error> {
    let since = client.leases_since().await?;
    if since == Since::NEVER {
        return Ok(());
    }
    let snapshot = client.with_lease_records().snapshot(At::Timestamp(read_ts)).await?;
    let (start, _) = lease_record::members(LeaseId::from(0));
    let (end, _) = lease_record::members(LeaseId::from(u64::MAX));
    let mut rest = Some(TxnRange::new(&start, &end).keys_only(true));
    while let Some(range) = rest {
        let page = snapshot.scan_page(&range).await?;
        rest = range.after(&page);
        for pair in page.pairs.iter().filter(|it| since.has_record(&it.key, it.commit_ts)) {
            if let Some(Record::Member(lease, key)) = Record::parse(&pair.key)
                && lease != lease_fence::LEASE
            {
                add(key, pair.commit_ts);
            }
        }
    }
    Ok(())
}

/// The keys that the leases of a user with prefixes have now. It cannot read their records.
async fn own_keys(client: &Cluster) -> Result<Vec<Vec<u8>>, Error> {
    let describe = async |id| match client.describe_lease(id).await {
        Ok(lease) => Ok(lease.keys),
        // The lease has ended since it was listed.
        Err(Error::Lease(_)) => Ok(Vec::new()),
        Err(error) => Err(error),
    };
    let ids = client.leases().await?.into_iter().map(|lease| lease.id);
    stream::iter(ids).map(describe).buffer_unordered(CALLS_MAX).try_concat().await
}
