//! Commits that readers have pushed, and the readers that wait for their
//! [grace periods](pinion_txn::grace).

use super::pessimistic::now_ms;
use super::run::Started;
use crate::core::Shard;
use crate::core::waits::Stage;
use pinion_capnp::txn::Header;
use pinion_runtime::time::timeout;
use pinion_txn::command::{CheckTxnStatus, Commit, TxnStatus};
use pinion_types::{Timestamp, TxnRefusal};
use std::time::Duration;

/// Starts a commit. One that was pushed gets a grace period.
pub(super) async fn start_commit(
    shard: &Shard,
    header: &Header,
    commit: &Commit,
) -> Result<Started<()>, TxnRefusal> {
    let started = shard.start_command(header, commit).await;
    if matches!(started, Err(TxnRefusal::CommitTsTooLow(_)))
        && let Ok(peer) = shard.txn_peer(header)
    {
        peer.leadership().grace_periods.borrow_mut().grant(commit.start_ts, now_ms());
    }
    started
}

/// Starts a question for a transaction's status. A reader first waits for the transaction's end, or
/// for that of its grace period.
pub(super) async fn start_check(
    shard: &Shard,
    header: &Header,
    check: &CheckTxnStatus,
) -> Result<Started<TxnStatus>, TxnRefusal> {
    let pushes = check.reader.is_some_and(|reader| reader.read_ts > Timestamp::ZERO);
    // A busy core lets nobody wait.
    if pushes
        && !shard.0.admission.is_half_full()
        && let Ok(peer) = shard.txn_peer(header)
        && peer.with_locks(|locks| {
            locks.of_transaction(check.start_ts, &check.primary).next() == Some(&check.primary)
        })
    {
        let left_ms = peer.leadership().grace_periods.borrow().left_ms(check.start_ts, now_ms());
        if left_ms > 0 {
            let ended = timeout(Duration::from_millis(left_ms), peer.wait_for_lock(&check.primary));
            Box::pin(shard.0.metrics.wait(Stage::Lock, ended)).await;
        }
    }
    shard.start_command(header, check).await
}
