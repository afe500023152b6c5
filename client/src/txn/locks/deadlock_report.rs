//! A transaction's reports to the deadlock detector.

use crate::txn::TxnClient;
use pinion_capnp::txn::Cycle;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{now, spawn};
use pinion_txn::deadlock::Wait;
use pinion_types::Timestamp;
use std::time::Duration;

/// How long the detector's answer may take.
const ANSWER_MAX: Duration = Duration::from_millis(100);

/// A wait that the detector may know. Dropping it withdraws the report, so that the detector finds
/// no cycle through a transaction that has given up.
#[derive(Default)]
pub(in crate::txn) struct ReportedWait(Option<(TxnClient, oneshot::Sender<()>)>);

impl ReportedWait {
    /// Returns the cycle in which the transaction must give way. Without an answer there is none.
    pub(in crate::txn) async fn report(
        &mut self,
        txns: &TxnClient,
        wait: Wait,
    ) -> Option<Vec<Timestamp>> {
        self.0.get_or_insert_with(|| (txns.clone(), withdraw_later(txns, wait.start_ts)));
        // The detector forgets a transaction that must give way.
        ask(txns, wait).await.inspect(|_| self.forget())
    }

    /// The transaction has got its key. The report now leads to an owner that has ended, and does
    /// no harm.
    pub(in crate::txn) fn forget(&mut self) {
        if let Some((_, is_harmless)) = self.0.take() {
            // The task is gone only if its core is ending.
            let _ = is_harmless.send(());
        }
    }
}

impl Drop for ReportedWait {
    fn drop(&mut self) {
        if let Some((txns, _)) = &self.0 {
            txns.begin_cleanup();
        }
    }
}

/// Starts a task that withdraws the report if the sender is dropped unused. A destructor cannot
/// start it, because it may run after its core's executor has ended.
fn withdraw_later(txns: &TxnClient, start_ts: Timestamp) -> oneshot::Sender<()> {
    let (txns, (sender, is_harmless)) = (txns.clone(), oneshot::channel());
    drop(spawn(async move {
        if is_harmless.await.is_err() {
            Box::pin(ask(&txns, Wait::withdrawal(start_ts))).await;
            txns.end_cleanup();
        }
    }));
    sender
}

async fn ask(txns: &TxnClient, wait: Wait) -> Option<Vec<Timestamp>> {
    let answer = txns.router().timer().until(now() + ANSWER_MAX, txns.calls.ask_scheduler(&wait));
    let Cycle(cycle) = answer.await?.ok()?;
    (!cycle.is_empty()).then_some(cycle)
}
