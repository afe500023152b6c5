//! Commits that readers have pushed, and the readers that wait for their
//! [grace periods](pinion_txn::grace).

use super::commands::Started;
use super::pessimistic::now_ms;
use crate::core::waits::Stage;
use crate::frontend::txn::Transactions;
use pinion_capnp::txn::Header;
use pinion_runtime::time::timeout;
use pinion_txn::command::{CheckTxnStatus, Commit, TxnStatus};
use pinion_txn::record::LockSummary;
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// How long one call waits before its reader has to ask again. Clients doubt a leader that takes a
/// second.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// Starts a commit. One that was pushed gets a grace period.
pub(super) async fn start_commit(
    txns: &Transactions,
    header: &Header,
    commit: &Commit,
) -> Result<Started<()>, TxnRefusal> {
    let started = txns.start_command(header, commit).await;
    if matches!(started, Err(TxnRefusal::CommitTsTooLow(_)))
        && let Ok(peer) = txns.txn_peer(header)
    {
        peer.leadership().grace_periods.borrow_mut().grant(commit.start_ts, now_ms());
    }
    started
}

/// Starts a question for a transaction's status. A reader first waits for the transaction's end, or
/// for that of its grace period.
pub(super) async fn start_check(
    txns: &Transactions,
    header: &Header,
    check: &CheckTxnStatus,
) -> Result<Started<TxnStatus>, TxnRefusal> {
    let read_ts = check.reader.map_or(Timestamp::ZERO, |reader| reader.read_ts);
    let is_pushed =
        |lock: &LockSummary| lock.start_ts == check.start_ts && lock.min_commit_ts <= read_ts;
    // A busy core lets nobody wait.
    if !txns.core.admission().is_half_full()
        && let Ok(peer) = txns.txn_peer(header)
        && peer.with_locks(|locks| locks.get(&check.primary).is_some_and(is_pushed))
    {
        let left_ms = peer.leadership().grace_periods.borrow().left_ms(check.start_ts, now_ms());
        let left = Duration::from_millis(left_ms);
        if !left.is_zero() {
            let ended = timeout(left.min(WAIT_MAX), peer.wait_for_lock(&check.primary));
            if Box::pin(txns.core.metrics().wait(Stage::Lock, ended)).await.is_none()
                && left > WAIT_MAX
            {
                return Err(Refusal::ServerBusy { retry_after: Duration::ZERO }.into());
            }
        }
    }
    txns.start_command(header, check).await
}
