//! Who gets a latch when, who shares one, and whom readers wait for.

use super::*;
use crate::command::{AtomicWrite, BatchRollback, CommitPath, Prewrite};
use crate::testing::{MapRegion, now, try_now};
use crate::{Change, Clock, Mutation};
use bytes::Bytes;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake};

#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

fn poll<F: Future>(future: Pin<&mut F>, count: &Arc<Count>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(&Waker::from(count.clone())))
}

/// Takes latches that are shared with nobody.
fn acquire<'a>(latches: &'a Latches, keys: &[&[u8]]) -> impl Future<Output = LatchGuard> + use<'a> {
    latches.wait_for(Claim::new(keys.iter().map(|key| Key::new(key)), None))
}

#[test]
fn commands_get_their_latches_in_the_order_in_which_they_come() {
    let (latches, count) = (Latches::default(), Arc::new(Count::default()));
    let first = now(acquire(&latches, &[b"a", b"b"]));
    let mut second = pin!(acquire(&latches, &[b"b", b"c"]));
    assert!(poll(second.as_mut(), &count).is_pending());
    // `c` is free, but the second command has asked for it first.
    let mut third = pin!(acquire(&latches, &[b"c"]));
    assert!(poll(third.as_mut(), &count).is_pending());
    drop(first);
    assert_eq!(count.0.load(Ordering::Relaxed), 1, "the second command alone is woken");
    let Poll::Ready(second) = poll(second.as_mut(), &count) else { panic!("its keys are free") };
    assert!(poll(third.as_mut(), &count).is_pending());
    drop(second);
    let Poll::Ready(third) = poll(third.as_mut(), &count) else { panic!("its key is free") };
    drop(third);
    assert!(latches.is_idle());
}

#[test]
fn a_dropped_waiter_leaves_the_queue() {
    let (latches, count) = (Latches::default(), Arc::new(Count::default()));
    let first = now(acquire(&latches, &[b"a"]));
    let mut third = {
        let mut second = Box::pin(acquire(&latches, &[b"a", b"b"]));
        assert!(poll(second.as_mut(), &count).is_pending());
        let mut third = Box::pin(acquire(&latches, &[b"b"]));
        assert!(poll(third.as_mut(), &count).is_pending());
        third
    };
    assert_eq!(count.0.load(Ordering::Relaxed), 1);
    assert!(poll(third.as_mut(), &count).is_ready());
    drop(first);
    drop(third);
    assert!(latches.is_idle());
}

#[test]
fn readers_wait_for_writes_that_may_commit_at_or_below_their_timestamp() {
    let (latches, count) = (Latches::default(), Arc::new(Count::default()));
    let key = Key::new(b"a");
    let end = key.end();
    let range = || key.stored()..end.as_slice();
    let guard = now(acquire(&latches, &[b"a"]));
    assert!(!now(latches.wait_for_writes(range(), Timestamp(9))), "nothing is decided yet");
    guard.set_in_flight(Timestamp(7), None);
    assert!(!now(latches.wait_for_writes(range(), Timestamp(6))));
    assert!(!now(latches.wait_for_writes(b"z"..b"a", Timestamp(9))), "an empty range");
    let other = Key::new(b"b");
    let other_end = other.end();
    assert!(!now(latches.wait_for_writes(other.stored()..&other_end, Timestamp(9))));
    let mut reader = pin!(latches.wait_for_writes(range(), Timestamp(7)));
    assert!(poll(reader.as_mut(), &count).is_pending());
    drop(guard);
    assert_eq!(count.0.load(Ordering::Relaxed), 1);
    assert_eq!(poll(reader.as_mut(), &count), Poll::Ready(true));
}

#[test]
fn a_scan_finds_each_write_in_flight_whichever_ends_first() {
    let latches = Latches::default();
    let is_blocked = |start: &[u8], end: &[u8]| {
        let (start, end) = (Key::new(start), Key::new(end));
        let scan = latches.wait_for_writes(start.stored()..end.stored(), Timestamp(9));
        poll(pin!(scan), &Arc::default()).is_pending()
    };
    let [first, second, third] =
        [[&b"e"[..], b"a"], [b"b", b"f"], [b"g", b"c"]].map(|named| now(acquire(&latches, &named)));
    for guard in [&first, &second, &third] {
        guard.set_in_flight(Timestamp(7), None);
    }
    assert!(is_blocked(b"a", b"b") && is_blocked(b"d", b"f") && !is_blocked(b"d", b"e"));
    drop(first);
    assert!(!is_blocked(b"a", b"b") && is_blocked(b"c", b"d"));
    drop(third);
    assert!(!is_blocked(b"c", b"f") && is_blocked(b"c", b"g"));
    drop(second);
    assert!(!is_blocked(b"a", b"z") && latches.is_idle());
}

#[test]
fn a_command_that_names_a_latch_twice_does_not_wait_for_itself() {
    let (latches, count) = (Latches::default(), Arc::default());
    let first = now(acquire(&latches, &[b"a", b"a"]));
    let mut second = pin!(acquire(&latches, &[b"a", b"a"]));
    assert!(poll(second.as_mut(), &count).is_pending() && first.is_wanted());
    drop(first);
    let Poll::Ready(second) = poll(second.as_mut(), &count) else { panic!("its key is free") };
    assert!(!latches.is_free(&Key::new(b"a")) && !second.is_wanted());
    drop(second);
    assert!(latches.is_idle());
}

/// Gives each key the same value without a transaction.
fn write(keys: &[&[u8]], value: &'static [u8]) -> AtomicWrite {
    let put = |key: &&[u8]| Mutation::new(Key::new(key), Change::Put(Bytes::from_static(value)));
    AtomicWrite { observed_ts: Timestamp::ZERO, mutations: keys.iter().map(put).collect() }
}

/// A transaction that writes the key `a`.
fn prewrite(start_ts: u64, path: CommitPath) -> Prewrite {
    Prewrite {
        start_ts: Timestamp(start_ts),
        read_ts: None,
        observed_ts: Timestamp::ZERO,
        primary: Key::new(b"a"),
        ttl_ms: 1,
        mutations: write(&[b"a"], b"").mutations,
        path,
    }
}

fn in_flight(latches: &Latches, command: &impl Command, commit_ts: u64) -> LatchGuard {
    let guard = now(latches.acquire(command));
    guard.set_in_flight(Timestamp(commit_ts), None);
    guard
}

fn waits(future: impl Future) -> bool {
    try_now(future).is_none()
}

#[test]
fn a_successor_sees_the_last_version_in_flight_of_each_key() {
    let latches = Latches::default();
    let _first = in_flight(&latches, &write(&[b"a", b"b"], b"1"), 7);
    let _second = in_flight(&latches, &write(&[b"b"], b"22"), 8);
    let third = write(&[b"a", b"b", b"c"], b"");
    let mut facts = now(third.read(&MapRegion::default())).unwrap();
    now(latches.acquire(&third)).add_versions_in_flight(&mut facts);
    assert_eq!(facts.iter().map(Facts::value_bytes).collect::<Vec<_>>(), [1, 2, 0]);
}

#[test]
fn a_successor_is_woken_when_the_command_before_it_is_decided() {
    let (latches, count, command) = (Latches::default(), Arc::default(), write(&[b"a"], b""));
    let first = now(latches.acquire(&command));
    let (mut second, mut third) =
        (pin!(latches.acquire(&command)), pin!(latches.acquire(&command)));
    assert!(poll(second.as_mut(), &count).is_pending());
    assert!(poll(third.as_mut(), &count).is_pending());
    first.set_in_flight(Timestamp(7), None);
    assert_eq!(count.0.load(Ordering::Relaxed), 1);
    assert!(poll(third.as_mut(), &count).is_pending());
    // The second one gives up.
    assert!(poll(second.as_mut(), &count).is_ready());
    assert_eq!(count.0.load(Ordering::Relaxed), 2);
    assert!(poll(third.as_mut(), &count).is_ready());
    drop(first);
    assert!(latches.is_idle());
}

#[test]
fn only_one_phase_commits_of_different_transactions_share_a_latch() {
    let latches = Latches::default();
    let check = Mutation::new(Key::new(b"a"), Change::Check);
    let check = AtomicWrite { mutations: vec![check], ..write(&[], b"") };
    let first = in_flight(&latches, &prewrite(1, CommitPath::OnePhase), 7);
    let second = in_flight(&latches, &prewrite(2, CommitPath::OnePhase), 8);
    assert!(waits(latches.acquire(&prewrite(1, CommitPath::OnePhase))), "it was sent again");
    assert!(waits(latches.acquire(&prewrite(3, CommitPath::TwoPhase))));
    assert!(waits(latches.acquire(&check)));
    drop((first, second));
    let _locking = in_flight(&latches, &prewrite(3, CommitPath::TwoPhase), 9);
    assert!(waits(latches.acquire(&prewrite(4, CommitPath::OnePhase))));
}

fn rollback(start_ts: u64) -> BatchRollback {
    BatchRollback { start_ts: Timestamp(start_ts), keys: vec![Key::new(b"a")] }
}

fn rollback_in_flight(latches: &Latches, start_ts: u64, region: &MapRegion) -> LatchGuard {
    let command = rollback(start_ts);
    let guard = now(latches.acquire(&command));
    guard.note_locks(&now(command.read(region)).unwrap());
    guard.set_in_flight(Timestamp::MAX, None);
    guard
}

#[test]
fn a_rollback_shares_a_latch_only_with_commits_and_rollbacks_of_other_transactions() {
    let (latches, region) = (Latches::default(), MapRegion::default());
    let first = in_flight(&latches, &prewrite(1, CommitPath::OnePhase), 7);
    let _rollbacks = [2, 3].map(|start_ts| rollback_in_flight(&latches, start_ts, &region));
    let _last = in_flight(&latches, &prewrite(4, CommitPath::OnePhase), 8);
    for start_ts in 1..=4 {
        assert!(waits(latches.acquire(&rollback(start_ts))));
        assert!(waits(latches.acquire(&prewrite(start_ts, CommitPath::OnePhase))));
    }
    assert!(waits(latches.acquire(&prewrite(5, CommitPath::TwoPhase))));
    let independent = now(latches.acquire(&rollback(5)));
    drop(first);
    assert!(!independent.is_outdated() && now(independent.release()));
}

#[test]
fn a_commit_behind_a_rollback_sees_the_version_before_it() {
    let (latches, region) = (Latches::default(), MapRegion::default());
    let _first = in_flight(&latches, &write(&[b"a"], b"22"), 7);
    let _rollback = rollback_in_flight(&latches, 1, &region);
    let third = write(&[b"a"], b"");
    let mut facts = now(third.read(&region)).unwrap();
    now(latches.acquire(&third)).add_versions_in_flight(&mut facts);
    assert_eq!(facts[0].value_bytes(), 2);
}

#[test]
fn nobody_follows_a_rollback_that_removes_a_lock() {
    let (latches, mut region) = (Latches::default(), MapRegion::default());
    let mut clock = Clock::new(Timestamp::ZERO);
    clock.start(Timestamp(5), Timestamp::ZERO);
    region.run(&prewrite(1, CommitPath::TwoPhase), &mut clock).unwrap();
    let _rollback = rollback_in_flight(&latches, 1, &region);
    assert!(waits(latches.acquire(&rollback(2))));
    assert!(waits(latches.acquire(&prewrite(2, CommitPath::OnePhase))));
}

#[test]
fn others_wait_for_all_who_share_a_latch_and_are_not_passed() {
    let (latches, count, command) = (Latches::default(), Arc::default(), write(&[b"a"], b""));
    let [first, second] = [7, 8].map(|commit_ts| in_flight(&latches, &command, commit_ts));
    let mut other = pin!(acquire(&latches, &[b"a"]));
    assert!(poll(other.as_mut(), &count).is_pending());
    assert!(waits(latches.acquire(&command)));
    let reader_waits = |at| waits(latches.wait_for_write(&Key::new(b"a"), Timestamp(at)));
    assert_eq!([6, 7, 8].map(reader_waits), [false, true, true]);
    first.set_applied();
    drop(first);
    assert_eq!([6, 7, 8].map(reader_waits), [false, false, true]);
    assert!(poll(other.as_mut(), &count).is_pending());
    drop(second);
    assert!(poll(other.as_mut(), &count).is_ready());
}

#[test]
fn a_successor_learns_whether_what_it_saw_was_applied() {
    for is_applied in [true, false] {
        let (latches, count, command) = (Latches::default(), Arc::default(), write(&[b"a"], b""));
        let first = in_flight(&latches, &command, 7);
        let mut ended = pin!(now(latches.acquire(&command)).release());
        assert!(poll(ended.as_mut(), &count).is_pending());
        let third = now(latches.acquire(&command));
        assert!(!third.is_outdated());
        if is_applied {
            first.set_applied();
        }
        drop(first);
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(poll(ended.as_mut(), &count), Poll::Ready(is_applied));
        assert_eq!(third.is_outdated(), !is_applied);
    }
}

#[test]
fn the_successors_of_a_latch_are_bounded() {
    let (latches, count, command) = (Latches::default(), Arc::default(), write(&[b"a"], b""));
    let all = (0..=SUCCESSORS_MAX as u64).map(|ts| in_flight(&latches, &command, ts));
    let mut all: VecDeque<_> = all.collect();
    let mut next = pin!(latches.acquire(&command));
    assert!(poll(next.as_mut(), &count).is_pending());
    all.pop_front();
    assert!(poll(next.as_mut(), &count).is_ready());
}
