//! Which records of leases are backed up: the grants, and the members that are not stale.
//!
//! Only timestamps tell that a member is stale, and a backup has none. A restore counts the members
//! anew, and the epoch belongs to the old cluster's keeper.

use crate::retry::patiently;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::lease_record::{Record, Since, has_form};
use pinion_client::{Cluster, Error, Snapshot, Timestamp, TxnPair, TxnRange};
use pinion_runtime::cold::ColdBuffer as _;

/// Keys of members that are looked up at the same time.
const LOOKUPS_MAX: usize = 16;

/// In a change file, the `start_ts` of a change of a user's key that has the form of a record.
pub(crate) const ORDINARY: Timestamp = Timestamp::MAX;

/// Tells the records among keys that were just read. It asks the cluster only if there may be one.
pub(crate) async fn since(
    cluster: &Cluster,
    mut keys: impl Iterator<Item = &[u8]>,
) -> Result<Since, Error> {
    match keys.any(has_form) {
        true => patiently(async || cluster.leases_since().await).await,
        false => Ok(Since::NEVER),
    }
}

/// Whether backups and change files have this key of a cluster with leases.
pub(crate) fn is_saved(key: &[u8]) -> bool {
    !matches!(Record::parse(key), Some(Record::Epoch | Record::Count(_)))
}

/// Those pairs of a snapshot that belong in its backup.
pub(crate) async fn saved(
    snapshot: &Snapshot,
    since: Since,
    pairs: Vec<TxnPair>,
) -> Result<Vec<TxnPair>, Error> {
    if snapshot.read_ts() < since.0 {
        return Ok(pairs);
    }
    let judged = stream::iter(pairs).map(async |pair| {
        Ok::<_, Error>((is_saved(&pair.key) && !is_stale(snapshot, &pair).await?).then_some(pair))
    });
    let judged: Vec<_> = judged.cold_buffered(LOOKUPS_MAX).try_collect().await?;
    Ok(judged.into_iter().flatten().collect())
}

/// Whether a pair is a member whose key has left the lease.
async fn is_stale(snapshot: &Snapshot, pair: &TxnPair) -> Result<bool, Error> {
    let Some(Record::Member(_, key)) = Record::parse(&pair.key) else { return Ok(false) };
    let mut rest = Some(TxnRange::new(key, &[key, &[0]].concat()).keys_only(true));
    while let Some(range) = rest {
        let page = patiently(async || snapshot.scan_page(&range).await).await?;
        if let Some(newest) = page.pairs.first() {
            return Ok(newest.commit_ts > pair.commit_ts);
        }
        rest = range.after(&page);
    }
    Ok(true)
}
