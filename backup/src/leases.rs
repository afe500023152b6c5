//! Which records of leases are backed up: the grants, and the members that are not stale.
//!
//! Only timestamps tell that a member is stale, and a backup has none. A restore counts the members
//! anew, and the epoch belongs to the old cluster's keeper.

use crate::retry::patiently;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::lease_record::{Record, is_reserved};
use pinion_client::{Error, Snapshot, TxnPair, TxnRange};

/// Keys of members that are looked up at the same time.
const LOOKUPS_MAX: usize = 16;

/// Whether a transactional key is of a kind that backups and change files have.
pub(crate) fn is_saved(key: &[u8]) -> bool {
    !is_reserved(key) || matches!(Record::parse(key), Some(Record::Grant(_) | Record::Member(..)))
}

/// Those pairs of a snapshot that belong in its backup.
pub(crate) async fn saved(snapshot: &Snapshot, pairs: Vec<TxnPair>) -> Result<Vec<TxnPair>, Error> {
    if !pairs.iter().any(|pair| is_reserved(&pair.key)) {
        return Ok(pairs);
    }
    let judged = stream::iter(pairs).map(async |pair| {
        Ok::<_, Error>((is_saved(&pair.key) && !is_stale(snapshot, &pair).await?).then_some(pair))
    });
    let judged: Vec<_> = judged.buffered(LOOKUPS_MAX).try_collect().await?;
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
