//! Reads value records, and says what it means if one is missing.

use super::{PeerReader, finish_read};
use crate::error::ShardError;
use crate::replica::{Leadership, Peer};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pinion_engine::table::Value;
use pinion_txn::Key;
use pinion_txn::value::ValueRef;
use pinion_types::{ColumnFamily, Refusal, Timestamp, TxnRefusal};

/// Value records that one page of a scan reads at the same time. Too few: a cold scan waits for
/// each. Too many: other reads wait behind them.
const READS_MAX: usize = 16;
/// The rounds in which a page reads its values: the first value of each, and the step to the next.
/// A cold get may read and cache a group of eight blocks. Neighbours that were read at the same
/// time would each read the whole group.
const ROUNDS: [(usize, usize); 4] = [(0, 8), (4, 8), (2, 4), (1, 2)];

/// A value, if its record is in memory.
pub(super) fn cached(peer: &Peer, key: &Key, reference: ValueRef) -> Option<Bytes> {
    let value = peer.tree().get_cached(ColumnFamily::Default, &reference.stored_key(key))??;
    (value.len() == reference.byte_len()).then(|| value.into_bytes())
}

/// Reads a value.
pub(crate) async fn read_value(
    peer: &Peer,
    key: &Key,
    reference: ValueRef,
) -> Result<Bytes, ShardError> {
    // Values in memory are copied without waiting for anything.
    if pinion_runtime::should_yield() {
        pinion_runtime::yield_now().await;
    }
    reference.read(&PeerReader(peer), key).await.map(Value::into_bytes)
}

/// The values of a page's records, in their order.
pub(super) async fn read_all(
    peer: &Peer,
    unread: &[(usize, Key, ValueRef)],
) -> Result<Vec<Bytes>, ShardError> {
    let mut values = vec![Bytes::new(); unread.len()];
    for (first, step) in ROUNDS {
        let round = unread.iter().enumerate().skip(first).step_by(step);
        let reads = round.map(|(index, (_, key, reference))| async move {
            (index, read_value(peer, key, *reference).await)
        });
        let mut reads = stream::iter(reads).buffer_unordered(READS_MAX);
        while let Some((index, value)) = reads.next().await {
            values[index] = value?;
        }
    }
    Ok(values)
}

/// Whether a read may have failed because a value record was missing.
pub(super) fn may_lack_value(refusal: &TxnRefusal) -> bool {
    matches!(refusal, TxnRefusal::Store(Refusal::Internal(_)))
}

/// Why a leader's read at `at` has failed. A missing value is no damage if the read has become too
/// old meanwhile, or if the region has changed.
pub(super) fn reason(
    peer: &Peer,
    leadership: &Leadership,
    at: Timestamp,
    refusal: TxnRefusal,
) -> TxnRefusal {
    finish_read(peer, leadership, at).err().filter(|_| may_lack_value(&refusal)).unwrap_or(refusal)
}
