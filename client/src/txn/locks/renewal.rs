//! The task that prolongs a transaction's pessimistic locks, and ends them after the transaction.

use crate::call::Retry;
use crate::txn::commit::CALLS_MAX;
use crate::txn::{Transaction, TxnClient};
use futures_util::future::{Either, select};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{HeldLocks, InRegion, TxnKv};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{now, spawn};
use pinion_txn::Key;
use pinion_types::{Timestamp, TxnRefusal};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

/// How often the locks are prolonged. A store keeps them three times as long.
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// How soon a caller's heartbeat is passed on. Its locks outlast its silence by this much.
const LISTEN_EVERY: Duration = Duration::from_millis(400);

/// The keys that a transaction has asked for. Dropping this gives them up.
pub(in crate::txn) struct HeldKeys {
    txns: TxnClient,
    pub(in crate::txn) keys: Rc<RefCell<BTreeSet<Key>>>,
    _is_alive: oneshot::Sender<()>,
}

impl HeldKeys {
    /// Starts the task. It lets the locks expire after the transaction's deadline, and while its
    /// caller is silent.
    pub(in crate::txn) fn new(
        Transaction { snapshot, start_ts, wait_policy, .. }: &Transaction,
    ) -> Self {
        let (txns, deadline, start_ts) = (snapshot.txns().clone(), snapshot.deadline, *start_ts);
        let (is_alive, mut ended) = oneshot::channel();
        let held = Self { txns: txns.clone(), keys: Rc::default(), _is_alive: is_alive };
        let (keys, caller) = (held.keys.clone(), wait_policy.caller.clone());
        let silence = move || caller.as_ref()?.silence();
        let every = if silence().is_some() { LISTEN_EVERY } else { RENEW_EVERY };
        drop(spawn(async move {
            let mut looked = now();
            while txns.router().timer().until(now() + every, &mut ended).await.is_none() {
                let is_heard = silence() <= Some(std::mem::replace(&mut looked, now()).elapsed());
                if is_heard && deadline.is_none_or(|deadline| now() < deadline) {
                    let keys = keys.borrow().iter().cloned().collect();
                    let renewal = Box::pin(tell::<false>(&txns, start_ts, keys, false));
                    // A region that does not answer must not delay the end of the locks in others.
                    if let Either::Left(_) = select(&mut ended, renewal).await {
                        break;
                    }
                }
            }
            let keys: Vec<Key> = keys.take().into_iter().collect();
            if !keys.is_empty() {
                Box::pin(tell::<true>(&txns, start_ts, keys, false)).await;
            }
            txns.end_cleanup();
        }));
        held
    }
}

impl Drop for HeldKeys {
    fn drop(&mut self) {
        self.txns.begin_cleanup();
    }
}

/// Gives up some locks of a transaction that goes on, and its position in their queues.
pub(super) async fn release(txns: &TxnClient, start_ts: Timestamp, keys: Vec<Key>) {
    tell::<false>(txns, start_ts, keys, true).await;
}

/// Tells each region of the keys. Failures do not matter: the locks prove nothing, and expire.
async fn tell<const ENDS: bool>(
    txns: &TxnClient,
    start_ts: Timestamp,
    keys: Vec<Key>,
    releases: bool,
) where
    InRegion<HeldLocks<ENDS>>: Method<TxnKv> + Call<Answer = Result<(), TxnRefusal>>,
{
    let parts = txns.part_by_region(keys, Key::stored).await.unwrap_or_default();
    let calls = parts.iter().map(async |(_, keys)| {
        let given_up = if releases { keys.clone() } else { Vec::new() };
        let held = HeldLocks::<ENDS> { start_ts, key: keys[0].clone(), released: given_up };
        drop(txns.txn_at(keys[0].stored(), &mut Retry::new(RENEW_EVERY), &held).await);
    });
    stream::iter(calls).buffer_unordered(CALLS_MAX).count().await;
}
