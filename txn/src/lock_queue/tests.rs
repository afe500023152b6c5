//! The order of owners and writers, and what expires.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

fn key() -> Key {
    Key::new(b"k")
}

fn ask(queues: &LockQueues, transaction: u64, now_ms: u64) -> Acquired {
    queues.acquire(Waiter::new(Timestamp(transaction)), &key(), now_ms, Waker::noop())
}

fn behind(owner: u64) -> Acquired {
    Acquired::Queued(Some(Timestamp(owner)))
}

fn is_in_the_way(queues: &LockQueues, ticket: Option<&WriterTicket>) -> bool {
    queues.obstacle(Timestamp(99), [key()].iter(), ticket, 0).is_some()
}

#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn a_key_goes_to_whoever_asked_first_and_only_that_one_is_woken() {
    let queues = LockQueues::default();
    assert_eq!(ask(&queues, 5, 0), Acquired::Yes);
    let flags = [9, 1, 7].map(|transaction| {
        let flag = Arc::new(Flag::default());
        let asked =
            queues.acquire(Waiter::new(Timestamp(transaction)), &key(), 0, &flag.clone().into());
        assert_eq!(asked, behind(5));
        flag
    });
    queues.release(Timestamp(5), [key()].iter(), 0);
    assert_eq!(flags.map(|flag| flag.0.load(Ordering::Relaxed)), [true, false, false]);
    assert_eq!([7, 9].map(|it| ask(&queues, it, 0)), [behind(9), Acquired::Yes]);
    queues.end(Timestamp(9), 0);
    assert_eq!([7, 9].map(|it| ask(&queues, it, 0)), [behind(1), Acquired::Ended]);
}

#[test]
fn a_key_has_no_queue_until_somebody_waits() {
    let queues = LockQueues::default();
    let has_queue = || queues.0.borrow().locks[&key()].queue.is_some();
    assert_eq!([1, 1].map(|it| ask(&queues, it, 0)), [Acquired::Yes; 2]);
    assert!(is_in_the_way(&queues, None) && !has_queue());
    assert_eq!(ask(&queues, 2, 0), behind(1));
    assert!(has_queue());
}

#[test]
fn a_call_that_is_repeated_from_its_first_key_keeps_its_position() {
    let (queues, first) = (LockQueues::default(), Key::new(b"a"));
    ask(&queues, 1, 0);
    for _ in 0..2 {
        assert_eq!(
            queues.acquire(Waiter::new(Timestamp(2)), &first, 0, Waker::noop()),
            Acquired::Yes
        );
        assert_eq!([2, 3].map(|it| ask(&queues, it, 0)), [behind(1); 2]);
    }
    queues.end(Timestamp(1), 0);
    assert_eq!(ask(&queues, 3, 0), behind(2));
}

#[test]
fn owners_and_writers_take_turns() {
    let queues = LockQueues::default();
    ask(&queues, 1, 0);
    ask(&queues, 2, 0);
    let early = queues.enter(key());
    assert!(!early.has_come(0, Waker::noop()) && is_in_the_way(&queues, Some(&early)));
    queues.end(Timestamp(1), 0);
    let late = queues.enter(key());
    assert!(early.has_come(0, Waker::noop()) && !is_in_the_way(&queues, Some(&early)));
    assert!(is_in_the_way(&queues, Some(&late)) && is_in_the_way(&queues, None));
    assert_eq!(ask(&queues, 2, 0), Acquired::Queued(None));
    drop(early);
    assert_eq!(ask(&queues, 2, 0), Acquired::Yes);
    queues.end(Timestamp(2), 0);
    assert!(late.has_come(0, Waker::noop()) && !is_in_the_way(&queues, None));
    drop(late);
    assert!(queues.is_empty());
}

#[test]
fn a_silent_owner_loses_its_lock_and_silent_waiters_cost_no_more_time() {
    let queues = LockQueues::default();
    for transaction in 1..10 {
        ask(&queues, transaction, 0);
    }
    queues.renew(Timestamp(1), 1000);
    assert_eq!(ask(&queues, 10, LOCK_MS + 999), behind(1));
    assert_eq!(ask(&queues, 10, LOCK_MS + 1000), Acquired::Yes);
}

#[test]
fn a_lock_that_nobody_comes_for_is_passed_on_soon() {
    let queues = LockQueues::default();
    for transaction in 1..=2 {
        ask(&queues, transaction, 0);
    }
    queues.end(Timestamp(1), 0);
    assert_eq!(ask(&queues, 3, POSITION_MS - 1), behind(2));
    assert_eq!(ask(&queues, 3, POSITION_MS), Acquired::Yes);
}

#[test]
fn holders_go_first_and_do_not_starve_the_others() {
    let queues = LockQueues::default();
    for transaction in 1..14 {
        let waiter = Waiter { is_holder: transaction > 3, ..Waiter::new(Timestamp(transaction)) };
        queues.acquire(waiter, &key(), 0, Waker::noop());
    }
    for next in [1, 4, 5, 6, 7, 8, 9, 10, 11, 2, 12, 13, 3] {
        assert_eq!(ask(&queues, next, 0), Acquired::Yes);
        queues.end(Timestamp(next), 0);
    }
}

fn ask_until(queues: &LockQueues, transaction: u64, deadline_ms: u64, now_ms: u64) -> Acquired {
    let waiter = Waiter { deadline_ms: Some(deadline_ms), ..Waiter::new(Timestamp(transaction)) };
    queues.acquire(waiter, &key(), now_ms, Waker::noop())
}

/// A queue whose owners have held the key so long, and the time. Transaction 100 has just got it.
fn after_holds(holds_ms: &[u64]) -> (LockQueues, u64) {
    let (queues, mut now_ms) = (LockQueues::default(), 0);
    let first = 100 - holds_ms.len() as u64;
    ask(&queues, first, now_ms);
    for (owner, hold_ms) in (first..).zip(holds_ms) {
        now_ms += hold_ms;
        assert_eq!(ask(&queues, owner + 1, now_ms), behind(owner));
        queues.end(Timestamp(owner), now_ms);
        assert_eq!(ask(&queues, owner + 1, now_ms), Acquired::Yes);
    }
    (queues, now_ms)
}

/// How many of 200 waiters with a second each may join the queue.
fn admitted_after(holds_ms: &[u64]) -> usize {
    let (queues, now_ms) = after_holds(holds_ms);
    let answers = (101..=300).map(|waiter| ask_until(&queues, waiter, now_ms + 1000, now_ms));
    let admitted = answers.filter(|answer| *answer != Acquired::Refused).count();
    queues.check_invariants();
    admitted
}

#[test]
fn a_waiter_is_refused_on_arrival_if_the_wait_and_its_hold_do_not_fit() {
    assert_eq!(admitted_after(&[100; 3]), 7);
    assert_eq!(admitted_after(&[10; 8]), 79);
}

#[test]
fn nobody_is_refused_without_an_estimate_or_for_one_slow_owner() {
    for holds_ms in [&[][..], &[2000], &[2000, 2000], &[2000, 1, 1], &[1, 1, 1, 1, 2000]] {
        assert_eq!(admitted_after(holds_ms), 200, "{holds_ms:?}");
    }
}

#[test]
fn the_estimate_follows_the_recent_owners_below_a_millisecond_too() {
    let holds_ms = [vec![100; 32], [0, 0, 0, 0, 0, 0, 0, 1].repeat(4)].concat();
    assert_eq!(admitted_after(&holds_ms), 200);
    let (queues, now_ms) = after_holds(&holds_ms);
    let is_refused =
        |waiter: &u64| ask_until(&queues, *waiter, now_ms + 10, now_ms) == Acquired::Refused;
    assert_eq!((101..300).find(is_refused), Some(164));
}

#[test]
fn the_key_passes_over_waiters_with_too_little_time_left() {
    let (queues, now_ms) = after_holds(&[100; 3]);
    let flag = Arc::new(Flag::default());
    let late = Waiter { deadline_ms: Some(now_ms + 350), ..Waiter::new(Timestamp(101)) };
    assert_eq!(queues.acquire(late, &key(), now_ms, &flag.clone().into()), behind(100));
    assert_eq!(ask_until(&queues, 102, now_ms + 1000, now_ms), behind(100));
    queues.end(Timestamp(100), now_ms + 300);
    assert!(flag.0.load(Ordering::Relaxed));
    queues.check_invariants();
    assert_eq!(ask(&queues, 102, now_ms + 300), Acquired::Yes);
    queues.end(Timestamp(102), now_ms + 300);
    assert_eq!(queues.acquire(late, &key(), now_ms + 300, Waker::noop()), Acquired::Refused);
    assert!(queues.is_empty() && queues.0.borrow().claimants.is_empty());
}

#[test]
fn writers_get_their_turn_when_all_waiters_are_passed_over() {
    let (queues, now_ms) = after_holds(&[100; 3]);
    ask_until(&queues, 101, now_ms + 350, now_ms);
    let early = queues.enter(key());
    queues.end(Timestamp(100), now_ms + 100);
    let (late, flag) = (queues.enter(key()), Arc::new(Flag::default()));
    assert!(!late.has_come(now_ms + 300, &flag.clone().into()));
    drop(early);
    assert!(flag.0.load(Ordering::Relaxed) && late.has_come(now_ms + 300, Waker::noop()));
    assert_eq!(ask(&queues, 101, now_ms + 300), Acquired::Refused);
}

#[test]
fn after_a_dead_owner_all_waiters_get_the_key_that_can_still_finish() {
    let (queues, begun_ms) = after_holds(&[10; 3]);
    let (mut now_ms, deadline_ms) = (begun_ms, begun_ms + LOCK_MS + 210);
    while now_ms < begun_ms + LOCK_MS {
        for waiter in 101..=120 {
            assert_eq!(ask_until(&queues, waiter, deadline_ms, now_ms), behind(100));
        }
        now_ms += 100;
    }
    for waiter in 101..=120 {
        assert_eq!(ask_until(&queues, waiter, deadline_ms, now_ms), Acquired::Yes);
        now_ms += 10;
        queues.end(Timestamp(waiter), now_ms);
    }
}

#[test]
fn a_holder_counts_only_the_holders_ahead_and_keeps_its_locks_when_it_is_refused() {
    let (queues, now_ms) = after_holds(&[100; 3]);
    for waiter in 101..150 {
        ask(&queues, waiter, now_ms);
    }
    let other = Key::new(b"other");
    let holder = |transaction| Waiter {
        start_ts: Timestamp(transaction),
        is_holder: true,
        deadline_ms: Some(now_ms + 300),
    };
    queues.acquire(holder(151), &other, now_ms, Waker::noop());
    let answers = [150, 151].map(|it| queues.acquire(holder(it), &key(), now_ms, Waker::noop()));
    assert_eq!(answers, [behind(100), Acquired::Refused]);
    assert!(!queues.is_free_for(Timestamp(150), &other, now_ms));
}

#[test]
fn waiters_ahead_count_only_until_their_deadlines() {
    let mut pace = Pace::default();
    for _ in 0..3 {
        pace.end_hold(100);
    }
    pace.note_waiter(Some(1100));
    let position = Position { ahead: 500, behind: 0, since_ms: 100, deadline_ms: Some(3000) };
    assert!(pace.fits(position, 100));
    pace.note_waiter(None);
    assert!(!pace.fits(position, 100));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn nothing_is_left_behind(
        steps in proptest::collection::vec((0..7u8, 1..6u64, 0..3u8, 0..400u64), 0..80),
    ) {
        let total = Rc::new(Cell::new(0));
        let queues = LockQueues::counted_in(total.clone());
        let (mut tickets, mut now_ms) = (VecDeque::new(), 0);
        for (step, transaction, key, pause_ms) in steps {
            let (start_ts, key) = (Timestamp(transaction), Key::new(&[key]));
            now_ms += pause_ms;
            let deadline_ms = (step > 0).then_some(now_ms + 200 * transaction);
            let waiter = Waiter { start_ts, is_holder: step < 2, deadline_ms };
            match step {
                0..=2 => drop(queues.acquire(waiter, &key, now_ms, Waker::noop())),
                3 => queues.release(start_ts, [key].iter(), now_ms),
                4 => tickets.push_back(queues.enter(key)),
                5 => drop(tickets.pop_front()),
                _ => queues.end(start_ts, now_ms),
            }
            queues.check_invariants();
            let has_writers = |lock: &KeyLock| lock.queue.iter().any(|it| !it.admitted.is_empty());
            let is_served = |lock: &KeyLock| lock.owner.is_some() != has_writers(lock);
            prop_assert!(queues.0.borrow().locks.values().all(is_served));
        }
        drop(tickets);
        queues.sweep(now_ms + LOCK_MS);
        prop_assert!(queues.is_empty() && queues.0.borrow().claimants.is_empty());
        prop_assert_eq!(total.get(), 0);
    }
}
