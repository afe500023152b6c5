//! Snapshots that outlast the retention, because a task renews their holds.

use super::Snapshot;
use crate::txn::TxnClient;
use crate::{Error, TxnRefusal};
use futures_channel::oneshot;
use futures_util::future::{Either, select};
use pinion_capnp::txn::HoldCall;
use pinion_capnp::txn::server_txn::{Reply, Single};
use pinion_runtime::{random_u64, sleep, spawn};
use std::pin::pin;
use std::time::Duration;

/// The pause after a renewal that has failed.
const RETRY_AFTER: Duration = Duration::from_millis(500);

type Released = oneshot::Sender<Result<(), Error>>;

/// Keeps a [`Snapshot`] readable until it is released or dropped.
#[derive(Debug)]
#[must_use = "dropping a hold releases it"]
pub struct SnapshotHold(oneshot::Sender<Released>);

/// The part of a hold that renews it.
pub(crate) struct Renewer {
    call: HoldCall,
    renew_after: Duration,
    release: oneshot::Receiver<Released>,
}

impl Snapshot {
    /// Keeps the snapshot readable beyond the retention; see
    /// [`Client::hold_snapshot`](crate::Client::hold_snapshot). A task on this thread renews the
    /// hold, so the thread must not block.
    pub async fn hold(&self) -> Result<SnapshotHold, Error> {
        let (hold, renewer) = self.take_hold().await?;
        drop(spawn(renewer.run(self.txns().clone())));
        Ok(hold)
    }

    pub(crate) async fn take_hold(&self) -> Result<(SnapshotHold, Renewer), Error> {
        let call = HoldCall { id: random_u64(), read_ts: self.read_ts(), ..HoldCall::default() };
        let renew_after = send(self.txns(), &call).await?;
        let (sender, release) = oneshot::channel();
        Ok((SnapshotHold(sender), Renewer { call, renew_after, release }))
    }
}

impl SnapshotHold {
    /// Ends the hold. Dropping it does so in the background. After an error, the hold ends by
    /// itself within a minute.
    pub async fn release(self) -> Result<(), Error> {
        let (caller, released) = oneshot::channel();
        // The task of a hold that has ended is gone.
        drop(self.0.send(caller));
        released.await.unwrap_or(Ok(()))
    }
}

impl Renewer {
    /// Renews the hold until it is released, or its snapshot is too old.
    pub(crate) async fn run(self, txns: TxnClient) {
        let Self { mut call, renew_after, release } = self;
        let caller = match select(release, pin!(renew(&txns, &call, renew_after))).await {
            Either::Left((caller, _)) => caller,
            Either::Right(_) => return,
        };
        call.is_release = true;
        let released = send(&txns, &call).await.map(drop);
        if let Ok(caller) = caller {
            drop(caller.send(released));
        }
    }
}

async fn renew(txns: &TxnClient, call: &HoldCall, mut pause: Duration) {
    loop {
        sleep(pause).await;
        pause = match send(txns, call).await {
            Ok(renew_after) => renew_after,
            Err(Error::Txn(TxnRefusal::TooOld(_))) => return,
            // Even a hold that has ended can be taken again while its snapshot is kept.
            Err(_) => RETRY_AFTER,
        };
    }
}

/// Returns the time until the next renewal.
async fn send(txns: &TxnClient, call: &HoldCall) -> Result<Duration, Error> {
    match txns.single(Single::Hold(call.clone()), &mut txns.calls.retry()).await? {
        Reply::Held(held) => Ok(held.renew_after.max(RETRY_AFTER)),
        other => unreachable!("an answer is read by its method, and not as {other:?}"),
    }
}
