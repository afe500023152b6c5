//! Pessimistic locks: waiting in their queues, their memory, and the deadlock detector.
//!
//! The locks belong to a leadership, and nothing wakes their waiters when that ends or when an
//! owner expires. So whoever waits looks again every [`LOOK_EVERY`].

use super::commands::{Started, patience_ends};
use super::reader::PeerReader;
use super::{RETRY_AFTER, Transactions};
use crate::cluster::ClusterState;
use crate::core::{Core, checks};
use crate::replica::{Leadership, Peer};
use pinion_capnp::txn::{Claim, Cycle, Header, HeldLocks, LockOutcome};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now};
use pinion_txn::command::{Command, LockKeys, Writer};
use pinion_txn::deadlock::Wait;
use pinion_txn::lock_queue::{Acquired, LockQueues, Waiter, WriterTicket};
use pinion_txn::{Key, read};
use pinion_types::{LockInfo, Oversized, Refusal, TxnRefusal};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The holders that wait for one key make about one early report in this time, however many they
/// are.
const REPORT_SPACING: Duration = Duration::from_millis(1);

/// The part of a core's budget for locks that one transaction may take.
pub(super) fn share_of(budget: usize) -> usize {
    budget / 4 * 3
}

/// The refusal of a transaction whose locks take more than its share.
pub(super) fn too_many_locks(limit: usize, got: usize) -> TxnRefusal {
    let what = "the bytes of one transaction's locks on a core (change fewer keys at once)";
    TxnRefusal::TooLarge { what: Oversized::other(what), limit: limit as u64, got: got as u64 }
}

/// Waits in the lock queues of keys, and reads their newest versions.
pub(super) async fn lock_keys(
    txns: &Transactions,
    header: &Header,
    lock: &LockKeys,
) -> Result<Started<LockOutcome>, TxnRefusal> {
    txns.check_header(header, lock.latest_ts()).await?;
    let patience_ends = patience_ends(header, header.lock_wait);
    let mut wait_ends = patience_ends;
    let deadline_ms = (lock.time_left_ms > 0).then(|| now_ms() + u64::from(lock.time_left_ms));
    let (leadership, acquired) = loop {
        let peer = txns.txn_peer(header)?;
        for key in &lock.keys {
            checks::key_in_region(&peer.region(), key.stored())?;
        }
        let leadership = peer.leadership();
        check_lock_budget(&txns.core, lock)?;
        match acquire(&txns.core, &leadership.lock_queues, lock, deadline_ms, &mut wait_ends).await
        {
            Some((key, Acquired::Queued(owner))) if now() >= wait_ends => {
                return Ok(Started::Done(LockOutcome::Waiting(key.clone(), owner)));
            }
            Some((_, Acquired::Queued(_))) => {}
            Some((key, Acquired::Refused)) => {
                return Ok(Started::Done(LockOutcome::Refused(key.clone())));
            }
            stopped => break (leadership, stopped.is_none()),
        }
    };
    let lock_wait = if acquired { patience_ends.since(now()) } else { Duration::ZERO };
    match txns.finish(txns.start_with_lock_wait(header, lock, lock_wait).await).await {
        Err(end @ (TxnRefusal::Committed(_) | TxnRefusal::RolledBack | TxnRefusal::TooOld(_))) => {
            leadership.lock_queues.end(lock.start_ts, now_ms());
            Err(end)
        }
        // A late copy of a request whose keys the transaction has prewritten and passed on.
        Err(late @ TxnRefusal::Store(Refusal::InvalidArgument(_))) => {
            leadership.lock_queues.release(lock.start_ts, lock.keys.iter(), now_ms());
            Err(late)
        }
        _ if !acquired => {
            Err(Refusal::invalid("the transaction has ended, and given up its locks").into())
        }
        newest => Ok(Started::Done(LockOutcome::Locked(newest?))),
    }
}

/// Takes the locks of the first keys that have a value and that nobody else has or changes.
pub(super) async fn claim(
    txns: &Transactions,
    header: &Header,
    claim: &Claim,
) -> Result<Started<Vec<Key>>, TxnRefusal> {
    txns.check_header(header, claim.start_ts).await?;
    let peer = txns.txn_peer(header)?;
    let (leadership, start_ts, mut taken) = (peer.leadership(), claim.start_ts, Vec::new());
    let wanted = claim.keys.iter().take(claim.count).cloned().collect();
    check_lock_budget(&txns.core, &LockKeys::new(start_ts, start_ts, wanted))?;
    let is_free = |key: &Key| {
        // Whoever takes a key resolves the prewritten lock of a client that is gone.
        let prewritten = peer.with_locks(|locks| locks.get(key).map(|lock| lock.info(key)));
        prewritten.is_none_or(|lock| lock.is_expired(header.issued_ts))
            && leadership.latches.is_free(key)
            && leadership.lock_queues.is_free_for(start_ts, key, now_ms())
    };
    for key in &claim.keys {
        checks::key_in_region(&peer.region(), key.stored())?;
        if taken.len() == claim.count || !is_free(key) {
            continue;
        }
        let exists =
            read::exists(&PeerReader(&peer), key).await.map_err(|error| error.refusal())?;
        // The read may have waited for the disk.
        if exists
            && is_free(key)
            && leadership.lock_queues.acquire(Waiter::new(start_ts), key, now_ms(), Waker::noop())
                == Acquired::Yes
        {
            taken.push(key.clone());
        }
    }
    Ok(Started::Done(taken))
}

/// Takes keys in their order until it is time to look again. Returns the first that it has not got.
/// A wait with locks brings `wait_ends` forward to when the caller wants to report it.
async fn acquire<'a>(
    core: &Core,
    queues: &LockQueues,
    lock: &'a LockKeys,
    deadline_ms: Option<u64>,
    wait_ends: &mut Instant,
) -> Option<(&'a Key, Acquired)> {
    let recheck = now() + LOOK_EVERY;
    for (index, key) in lock.keys.iter().enumerate() {
        let is_holder = lock.has_locks || index > 0;
        let waiter = Waiter { start_ts: lock.start_ts, is_holder, deadline_ms };
        let ask = |task: &Waker| queues.acquire(waiter, key, now_ms(), task);
        let mut acquired = ask(Waker::noop());
        if let Acquired::Queued(_) = acquired {
            let granted = poll_fn(|context| {
                acquired = ask(context.waker());
                if let Acquired::Queued(_) = acquired { Poll::Pending } else { Poll::Ready(()) }
            });
            let waiting = async {
                if !is_holder || lock.report_after_ms == 0 {
                    return core.timer().until(recheck.min(*wait_ends), granted).await;
                }
                let holders = u32::try_from(queues.holders_waiting(key)).unwrap_or(u32::MAX);
                let wanted = Duration::from_millis(lock.report_after_ms.into());
                *wait_ends = (now() + wanted.max(REPORT_SPACING * holders)).min(*wait_ends);
                // The ticks of the watch are too coarse for this wait.
                timeout(recheck.min(*wait_ends).since(now()), granted).await
            };
            core.metrics().wait_for_key(&key.caller_key_inline(), lock.start_ts, waiting).await;
        }
        if acquired != Acquired::Yes {
            return Some((key, acquired));
        }
    }
    None
}

/// Pessimistic locks get a quarter as much memory as prewritten ones.
fn check_lock_budget(core: &Core, lock: &LockKeys) -> Result<(), TxnRefusal> {
    let budget = core.limits().locks_bytes_max / 4;
    let roster = core.regions().roster();
    let wanted: usize = lock.keys.iter().map(LockQueues::bytes_of_key).sum();
    if roster.lock_queues_bytes() + wanted <= share_of(budget) {
        return Ok(());
    }
    let peers = core.peers();
    let leaders = peers.iter().filter(|peer| peer.serves());
    let held = leaders.map(|peer| peer.leadership().lock_queues.bytes_of(lock.start_ts));
    let own = held.sum::<usize>() + wanted;
    if own > share_of(budget) {
        return Err(too_many_locks(share_of(budget), own));
    }
    let is_full = || roster.lock_queues_bytes() + wanted > budget;
    if is_full() {
        for peer in &peers {
            peer.sweep_lock_queues(now_ms());
        }
    }
    match is_full() {
        // Transactions that kept their locks and waited for budget would wait for each other.
        true if own > wanted => {
            let what = Oversized::other("the bytes of all pessimistic locks on a core");
            let got = (roster.lock_queues_bytes() + wanted) as u64;
            Err(TxnRefusal::TooLarge { what, limit: budget as u64, got })
        }
        true => Err(Refusal::ServerBusy { retry_after: RETRY_AFTER }.into()),
        false => Ok(()),
    }
}

/// Ends a transaction's locks in a region, or prolongs those that it does not release.
pub(super) fn change_held<const ENDS: bool>(
    txns: &Transactions,
    header: &Header,
    held: &HeldLocks<ENDS>,
) -> Result<Started<()>, TxnRefusal> {
    let leadership = txns.txn_peer(header)?.leadership();
    if ENDS {
        leadership.lock_queues.end(held.start_ts, now_ms());
    } else {
        leadership.lock_queues.release(held.start_ts, held.released.iter(), now_ms());
        leadership.lock_queues.renew(held.start_ts, now_ms());
    }
    Ok(Started::Done(()))
}

/// Notes who waits for whom, on the core that leads the system region.
pub(super) async fn report_wait(cluster: &ClusterState, wait: Wait) -> Result<Cycle, Refusal> {
    cluster.at_coordinator(async move |it| Ok(it.report_wait(wait, now_ms()))).await
}

/// The pessimistic lock that keeps a command from writing, if there is one.
pub(super) fn obstacle(
    leadership: &Leadership,
    command: &impl Command,
    ticket: Option<&WriterTicket>,
) -> Option<LockInfo> {
    let queues = &leadership.lock_queues;
    let writer = command.writer().filter(|_| !queues.is_empty())?;
    queues.obstacle(writer.start_ts, command.keys(), ticket, now_ms())
}

/// Passes on the locks of the keys that a command has just proposed to write.
pub(super) fn pass_on(leadership: &Leadership, command: &impl Command) {
    if let Some(writer) = command.writer() {
        leadership.lock_queues.release(writer.start_ts, command.keys(), now_ms());
    }
}

/// Waits until a writer may pass a pessimistic lock, or until the leadership has ended.
pub(super) async fn wait_for_ticket(
    core: &Core,
    (peer, leadership): (&Peer, &Leadership),
    writer: Option<Writer>,
    lock: LockInfo,
    patience_ends: Instant,
) -> Result<WriterTicket, TxnRefusal> {
    let ticket = leadership.lock_queues.enter(Key::new(&lock.key));
    while writer.is_some_and(|writer| writer.may_wait) && now() < patience_ends {
        let granted = poll_fn(|context| match ticket.has_come(now_ms(), context.waker()) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        });
        let waiting = core.timer().until(patience_ends.min(now() + LOOK_EVERY), granted);
        let waiter = writer.map_or_default(|writer| writer.start_ts);
        let has_come = core.metrics().wait_for_key(&lock.key, waiter, waiting).await.is_some();
        if has_come || !peer.is_led_by(leadership) {
            return Ok(ticket);
        }
    }
    Err(TxnRefusal::Locked(lock))
}

pub(super) fn now_ms() -> u64 {
    now().as_nanos() / 1_000_000
}
