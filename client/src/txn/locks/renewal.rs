//! Prolongs the pessimistic locks of transactions, and ends them after each transaction.
//!
//! One task looks after all locks of a client. Most end with their commit, before any is due.

use crate::call::Retry;
use crate::txn::commit::CALLS_MAX;
use crate::txn::{Caller, Transaction, TxnClient};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::interface::{Call, Method};
use pinion_capnp::txn::{HeldLocks, InRegion, TxnKv};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, spawn};
use pinion_txn::Key;
use pinion_types::{Timestamp, TxnRefusal};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

/// How often the locks are prolonged. A store keeps them three times as long.
const RENEW_EVERY: Duration = Duration::from_secs(1);
/// How soon a caller's heartbeat is passed on. Its locks outlast its silence by this much.
const LISTEN_EVERY: Duration = Duration::from_millis(400);
/// How often the task looks for locks that are due.
const TICK: Duration = Duration::from_millis(100);

/// The locks of a client's transactions.
#[derive(Default)]
pub(in crate::txn) struct Renewals {
    held: RefCell<Vec<Weak<Held>>>,
    /// Those that ended transactions have left.
    ended: RefCell<Vec<Rc<Held>>>,
    has_task: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

/// The keys that a transaction has asked for. Dropping this gives them up.
pub(in crate::txn) struct HeldKeys(Rc<Held>);

struct Held {
    txns: TxnClient,
    start_ts: Timestamp,
    deadline: Option<Instant>,
    caller: Option<Rc<dyn Caller>>,
    keys: RefCell<BTreeSet<Key>>,
    /// When they were last due.
    looked: Cell<Instant>,
}

impl HeldKeys {
    /// Keeps a transaction's locks alive until its deadline, unless its caller is silent.
    pub(in crate::txn) fn new(
        Transaction { snapshot, start_ts, wait_policy, .. }: &Transaction,
    ) -> Self {
        let held = Rc::new(Held {
            txns: snapshot.txns().clone(),
            start_ts: start_ts.get(),
            deadline: snapshot.deadline,
            caller: wait_policy.caller.clone(),
            keys: RefCell::default(),
            looked: Cell::new(now()),
        });
        let renewals = &held.txns.inner.renewals;
        renewals.held.borrow_mut().push(Rc::downgrade(&held));
        if !renewals.has_task.replace(true) {
            spawn(renewals.clone().run());
        }
        Self(held)
    }

    pub(in crate::txn) fn keys(&self) -> &RefCell<BTreeSet<Key>> {
        &self.0.keys
    }
}

impl Drop for HeldKeys {
    fn drop(&mut self) {
        let Held { txns, keys, .. } = &*self.0;
        if !keys.borrow().is_empty() {
            txns.begin_cleanup();
            txns.inner.renewals.ended.borrow_mut().push(self.0.clone());
            txns.inner.renewals.waker.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl Renewals {
    async fn run(self: Rc<Self>) {
        let mut tick = now() + TICK;
        while !self.held.borrow().is_empty() {
            let has_ended = poll_fn(|context| {
                self.waker.set(Some(context.waker().clone()));
                if self.ended.borrow().is_empty() { Poll::Pending } else { Poll::Ready(()) }
            });
            timeout(tick.since(now()), has_ended).await;
            self.ended.take().into_iter().for_each(Held::end);
            if now() >= tick {
                tick = now() + TICK;
                self.held.borrow_mut().retain(|held| held.upgrade().map(Held::renew).is_some());
            }
        }
        self.has_task.set(false);
    }
}

impl Held {
    /// Prolongs the locks if that is due before the next tick.
    fn renew(self: Rc<Self>) {
        let silence = self.caller.as_ref().and_then(|caller| caller.silence());
        let every = if silence.is_some() { LISTEN_EVERY } else { RENEW_EVERY };
        let since = self.looked.get().elapsed();
        if since + TICK <= every {
            return;
        }
        self.looked.set(now());
        if silence <= Some(since) && self.deadline.is_none_or(|deadline| now() < deadline) {
            let keys = self.keys.borrow().iter().cloned().collect();
            let (txns, start_ts) = (self.txns.clone(), self.start_ts);
            spawn(async move { tell::<false>(&txns, start_ts, keys, false).await });
        }
    }

    fn end(self: Rc<Self>) {
        let keys = self.keys.take().into_iter().collect();
        spawn(async move {
            tell::<true>(&self.txns, self.start_ts, keys, false).await;
            self.txns.end_cleanup();
        });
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
