//! `import txn --per-region`: a batch becomes transactions that each stay within a region. They
//! commit in one phase, so the log takes each value once.

use super::{Import, ONE_PHASE_BYTES_MAX, Put, TXN_PAIRS_MAX, is_too_large, puts};
use futures_util::{StreamExt as _, stream};
use pinion_client::{Cluster, Error, Operations};
use pinion_types::ColumnFamily;
use std::cell::OnceCell;

/// Pairs of a batch at most. It should have many for each region.
pub(super) const PAIRS_MAX: usize = 16 * TXN_PAIRS_MAX;
/// Regions that are written at the same time.
const REGIONS_MAX: usize = 16;
/// Bytes that a pair takes in a message beyond its key and value, and that the call's header does.
const PAIR_BYTES: usize = 96;
const HEADER_BYTES: usize = 2048;

/// Writes the current batch. Returns how many of its pairs are written.
pub(super) async fn write(import: &Import, client: &Cluster) -> Result<usize, Error> {
    let mut pairs: Vec<Put<'_>> = puts(&import.batches.batch).collect();
    // The lines of a key keep their order.
    pairs.sort_by_key(|(key, ..)| *key);
    let keys: Vec<&[u8]> = pairs.iter().map(|(key, ..)| *key).collect();
    let mut regions: Vec<&[Put<'_>]> = Vec::new();
    let mut start: usize = 0;
    while start < keys.len() {
        let count = client.count_in_first_region(&keys[start..]).await.filter(|count| *count > 0);
        let end = count.map_or(keys.len(), |count| start + count);
        regions.push(&pairs[start..end]);
        start = end;
    }
    // After a failure no region begins, but no commit is abandoned.
    let failure: OnceCell<Error> = OnceCell::new();
    let write = async |pairs| match failure.get() {
        Some(_) => 0,
        None => write_region(import, client, pairs).await.unwrap_or_else(|error| {
            failure.get_or_init(|| error);
            0
        }),
    };
    let counts: Vec<usize> =
        stream::iter(regions).map(write).buffer_unordered(REGIONS_MAX).collect().await;
    failure.into_inner().map_or(Ok(counts.iter().sum()), Err)
}

/// Writes pairs in their order, in transactions as large as the stores take.
async fn write_region(
    import: &Import,
    client: &Cluster,
    mut pairs: &[Put<'_>],
) -> Result<usize, Error> {
    let message_bytes = import.message_bytes_max.unwrap_or(usize::MAX);
    let mut bytes_max = ONE_PHASE_BYTES_MAX.min(message_bytes.saturating_sub(HEADER_BYTES));
    let mut written: usize = 0;
    while !pairs.is_empty() {
        let (batch, bytes) = first_batch(pairs, bytes_max);
        let is_bulk = bytes <= bytes_max;
        match import.commit(client, &batch, is_bulk).await {
            Ok(count) => {
                written += count;
                pairs = &pairs[batch.len()..];
            }
            Err(error)
                if is_bulk && is_too_large(&error) && import.batches.culprit(&error).is_none() =>
            {
                bytes_max = bytes / 2;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(written)
}

/// The first pairs, of which one always fits, and their bytes in a message.
fn first_batch(pairs: &[Put<'_>], bytes_max: usize) -> (Operations, usize) {
    let mut batch = Operations::default();
    let mut bytes: usize = 0;
    for (key, value, _) in pairs.iter().take(TXN_PAIRS_MAX) {
        let with_pair = bytes + key.len() + value.len() + PAIR_BYTES;
        if with_pair > bytes_max && !batch.is_empty() {
            break;
        }
        batch.put(ColumnFamily::Default, key, value, None);
        bytes = with_pair;
    }
    (batch, bytes)
}
