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
    queues.acquire(Timestamp(transaction), false, &key(), now_ms, Waker::noop())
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
        let asked = queues.acquire(Timestamp(transaction), false, &key(), 0, &flag.clone().into());
        assert_eq!(asked, behind(5));
        flag
    });
    queues.release(Timestamp(5), [key()].iter());
    assert_eq!(flags.map(|flag| flag.0.load(Ordering::Relaxed)), [true, false, false]);
    assert_eq!([7, 9].map(|it| ask(&queues, it, 0)), [behind(9), Acquired::Yes]);
    queues.end(Timestamp(9));
    assert_eq!([7, 9].map(|it| ask(&queues, it, 0)), [behind(1), Acquired::Ended]);
}

#[test]
fn a_call_that_is_repeated_from_its_first_key_keeps_its_position() {
    let (queues, first) = (LockQueues::default(), Key::new(b"a"));
    ask(&queues, 1, 0);
    for _ in 0..2 {
        assert_eq!(queues.acquire(Timestamp(2), false, &first, 0, Waker::noop()), Acquired::Yes);
        assert_eq!([2, 3].map(|it| ask(&queues, it, 0)), [behind(1); 2]);
    }
    queues.end(Timestamp(1));
    assert_eq!(ask(&queues, 3, 0), behind(2));
}

#[test]
fn owners_and_writers_take_turns() {
    let queues = LockQueues::default();
    ask(&queues, 1, 0);
    ask(&queues, 2, 0);
    let early = queues.enter(key());
    assert!(!early.has_come(0, Waker::noop()) && is_in_the_way(&queues, Some(&early)));
    queues.end(Timestamp(1));
    let late = queues.enter(key());
    assert!(early.has_come(0, Waker::noop()) && !is_in_the_way(&queues, Some(&early)));
    assert!(is_in_the_way(&queues, Some(&late)) && is_in_the_way(&queues, None));
    assert_eq!(ask(&queues, 2, 0), Acquired::Queued(None));
    drop(early);
    assert_eq!(ask(&queues, 2, 0), Acquired::Yes);
    queues.end(Timestamp(2));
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
    queues.end(Timestamp(1));
    assert_eq!(ask(&queues, 3, POSITION_MS - 1), behind(2));
    assert_eq!(ask(&queues, 3, POSITION_MS), Acquired::Yes);
}

#[test]
fn holders_go_first_and_do_not_starve_the_others() {
    let queues = LockQueues::default();
    for transaction in 1..14 {
        queues.acquire(Timestamp(transaction), transaction > 3, &key(), 0, Waker::noop());
    }
    for next in [1, 4, 5, 6, 7, 8, 9, 10, 11, 2, 12, 13, 3] {
        assert_eq!(ask(&queues, next, 0), Acquired::Yes);
        queues.end(Timestamp(next));
    }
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
            match step {
                0..=2 => drop(queues.acquire(start_ts, step == 0, &key, now_ms, Waker::noop())),
                3 => queues.release(start_ts, [key].iter()),
                4 => tickets.push_back(queues.enter(key)),
                5 => drop(tickets.pop_front()),
                _ => queues.end(start_ts),
            }
            let is_served = |queue: &KeyQueue| queue.owner.is_some() == queue.admitted.is_empty();
            prop_assert!(queues.0.borrow().queues.values().all(is_served));
        }
        drop(tickets);
        queues.sweep(now_ms + LOCK_MS);
        prop_assert!(queues.is_empty() && queues.0.borrow().claimants.is_empty());
        prop_assert_eq!(total.get(), 0);
    }
}
