//! Resolved timestamps, which tell a watch up to when it has seen all commits of a range.

use super::{check_led, finish_read};
use crate::frontend::txn::Transactions;
use crate::replica::{Leadership, Peer};
use pinion_capnp::watch::{LogPosition, Piece};
use pinion_types::{LockInfo, Timestamp, TxnRefusal};
use std::rc::Rc;

/// A timestamp at or below which a range gets no further commit.
pub(crate) struct ResolvedTs {
    pub(crate) ts: Timestamp,
    /// All commits up to `ts` are in the log up to here.
    pub(crate) position: LogPosition,
    /// The lock that holds the resolved timestamp back, if it has expired.
    pub(crate) expired_lock: Option<LockInfo>,
    leadership: Rc<Leadership>,
}

impl ResolvedTs {
    /// Reads a piece's range at `at`, which is issued, without looking at any key. The piece must
    /// lie within the region.
    pub(crate) async fn take(
        txns: &Transactions,
        peer: &Rc<Peer>,
        piece: &Piece,
        at: Timestamp,
    ) -> Result<Self, TxnRefusal> {
        let leadership = peer.leadership();
        leadership.clock.borrow_mut().learn_issued(at);
        let ranges = [(piece.start.clone(), piece.end.clone())];
        txns.admit_read(peer, &leadership, at, &[], &ranges).await?;
        check_led(peer, &leadership)?;
        let lock = peer.with_locks(|locks| {
            let locks = locks.range(&piece.start[..]..&piece.end[..]);
            locks.min_by_key(|(_, lock)| lock.min_commit_ts).map(|(key, lock)| lock.info(key))
        });
        let below_lock =
            lock.as_ref().map(|lock| Timestamp(lock.min_commit_ts.0.saturating_sub(1)));
        let ts = at.min(below_lock.unwrap_or(at));
        let expired_lock = lock.filter(|lock| lock.is_expired(at));
        Ok(Self { ts, position: peer.log_end(), expired_lock, leadership })
    }

    /// Refuses a read of the versions after `at` if the region has another range or leader by now,
    /// or if the GC safe point has passed `at`.
    pub(crate) fn check_read(&self, peer: &Peer, at: Timestamp) -> Result<(), TxnRefusal> {
        finish_read(peer, &self.leadership, at)
    }
}
