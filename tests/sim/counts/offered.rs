//! Offers calls at a fixed rate, whatever becomes of the earlier ones: an open loop.

use super::pause::{Pauses, is_overload};
use futures_util::future::{LocalBoxFuture, join_all};
use pinion_capnp::overload::{Window, Work, target};
use pinion_client::{Error, LockWaitError, TxnRefusal};
use pinion_runtime::{DeadlineTimer, Instant, Semaphore, now, random_u64, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The time that each call has.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(1);

/// Makes one call, which may take so long.
pub(super) type MakeCall = Rc<dyn Fn(Duration) -> LocalBoxFuture<'static, Outcome>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The caller knows that nothing was changed.
    Failed,
    /// The same, because the store is overloaded. It has asked for this pause.
    Shed(Duration),
    /// The same, because the queue of a lock is too long.
    QueueTooLong,
    Unknown,
}

/// A call that has ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct EndedCall {
    /// When it was due, from the beginning of its loop.
    pub(super) due: Duration,
    pub(super) took: Duration,
    pub(super) outcome: Outcome,
}

impl Outcome {
    /// The outcome of a call that had so much time.
    pub(super) fn of<T>(result: &Result<T, Error>, time: Duration) -> Self {
        match result {
            Ok(_) => Self::Done,
            Err(Error::Refused(refusal) | Error::Txn(TxnRefusal::Store(refusal)))
                if is_overload(refusal, time) =>
            {
                Self::Shed(refusal.retry_after().unwrap())
            }
            Err(Error::LockWait(LockWaitError::QueueTooLong(_))) => Self::QueueTooLong,
            Err(error) if error.is_undetermined() => Self::Unknown,
            Err(_) => Self::Failed,
        }
    }
}

impl EndedCall {
    /// A late answer is of no use to its caller.
    pub(super) fn is_success(&self) -> bool {
        self.outcome == Outcome::Done && self.took <= TIMEOUT
    }
}

/// The successes a second of so many callers in a closed loop. None of their calls may fail.
pub(super) async fn capacity(operation: &MakeCall, callers: usize) -> f64 {
    capacity_over(operation, callers, TIMEOUT).await
}

/// The same, measured for so long.
pub(super) async fn capacity_over(operation: &MakeCall, callers: usize, time: Duration) -> f64 {
    let warm = now() + time / 2;
    let done = Cell::new(0_u32);
    let caller = async |_| {
        while now() < warm + time {
            assert_eq!(operation(10 * time).await, Outcome::Done);
            done.update(|done| done + u32::from((warm..warm + time).contains(&now())));
        }
    };
    join_all((0..callers).map(caller)).await;
    f64::from(done.get()) / time.as_secs_f64()
}

/// Offers each rate of calls a second for its time, one after the other. Returns all calls.
pub(super) async fn offer(operation: &MakeCall, phases: &[(f64, Duration)]) -> Vec<EndedCall> {
    offer_within(TIMEOUT, operation, phases).await
}

/// The same for calls that have so much time.
pub(super) async fn offer_within(
    timeout: Duration,
    operation: &MakeCall,
    phases: &[(f64, Duration)],
) -> Vec<EndedCall> {
    let begun = now();
    let ended = Rc::<RefCell<Vec<EndedCall>>>::default();
    let mut due = Duration::ZERO;
    let mut end = Duration::ZERO;
    for (rate, time) in phases {
        end += *time;
        while due < end {
            while begun.elapsed() < due {
                sleep(TICK).await;
            }
            let call = operation((begun + due + timeout).since(now()));
            let ended = ended.clone();
            spawn(async move {
                let outcome = call.await;
                ended.borrow_mut().push(EndedCall { due, took: (begun + due).elapsed(), outcome });
            });
            due += Duration::from_secs_f64(1.0 / rate);
        }
    }
    while Rc::strong_count(&ended) > 1 {
        sleep(10 * TICK).await;
    }
    ended.take()
}

/// The call queue of a thin client, which has so many permits for calls in flight.
struct CallQueue<const PERMITS: usize> {
    permits: Semaphore<PERMITS>,
    newest_deadline: Cell<Instant>,
    /// How long the last call that has ended had its permit.
    took: Cell<Duration>,
    pauses: Rc<Pauses>,
}

/// Bounds the calls in flight as the thin clients do. A store cannot see the queue in a socket.
pub(super) fn bounded<const PERMITS: usize>(operation: MakeCall) -> MakeCall {
    let queue = Rc::new(CallQueue::<PERMITS> {
        permits: Semaphore::default(),
        newest_deadline: Cell::default(),
        took: Cell::default(),
        pauses: Rc::default(),
    });
    Rc::new(move |timeout| {
        let operation = operation.clone();
        let queue = queue.clone();
        let deadline = now() + timeout;
        let latest = now() + timeout / 4;
        Box::pin(async move {
            queue.newest_deadline.set(deadline);
            let (_permit, place) = loop {
                let permit = queue.permits.acquire().await;
                if let Some(place) = queue.pauses.try_enter() {
                    break (permit, place);
                }
                drop(permit);
                if !queue.pauses.wait_for_rise(latest).await {
                    return Outcome::Failed;
                }
            };
            let sent = now();
            let left = deadline.since(sent);
            let newest_left = queue.newest_deadline.get().since(sent);
            if left < timeout / 10 || left < (4 * queue.took.get()).min(newest_left / 2) {
                return Outcome::Failed;
            }
            let outcome = operation(left).await;
            queue.took.set(sent.elapsed());
            match outcome {
                Outcome::Shed(pause) => place.note_refusal(pause),
                _ if now() >= deadline => place.note_timeout(),
                _ => {}
            }
            outcome
        })
    })
}

/// Follows the pauses of one key's queue as the thin clients do, for calls that lock it first.
pub(super) fn with_key_pauses(operation: MakeCall) -> MakeCall {
    let in_flight = Rc::new(Cell::new(0_usize));
    let pause = Rc::new(Cell::new((Instant::default(), 0)));
    Rc::new(move |timeout| {
        let (operation, in_flight, pause) = (operation.clone(), in_flight.clone(), pause.clone());
        Box::pin(async move {
            let (ends, bound) = pause.get();
            if now() < ends && in_flight.get() >= bound {
                sleep(timeout / 16).await;
                return Outcome::Failed;
            }
            in_flight.update(|count| count + 1);
            let outcome = operation(timeout).await;
            in_flight.update(|count| count - 1);
            if outcome == Outcome::QueueTooLong {
                let length = timeout * (50 + u32::try_from(random_u64() % 50).unwrap()) / 100;
                pause.set((now() + length, in_flight.get()));
            }
            outcome
        })
    })
}

/// Bounds raw writes by their latency, as the thin clients do.
pub(super) fn with_window(operation: MakeCall) -> MakeCall {
    let window = Rc::new(Window::for_small_writes(target(TIMEOUT, 2)));
    let timer = Rc::<DeadlineTimer>::default();
    Rc::new(move |timeout| {
        let (operation, window, timer) = (operation.clone(), window.clone(), timer.clone());
        let work = Work { deadline: now() + timeout, trips: 2, calls: 1 };
        Box::pin(async move {
            let started = match window.try_start(1) {
                None => window.clone().wait(0, work, &timer).await,
                started => started,
            };
            let Some(started) = started else { return Outcome::Failed };
            let outcome = operation(work.deadline.since(now())).await;
            match outcome {
                Outcome::Done => window.answer(started, || target(timeout, work.trips)),
                _ => window.give_up(started),
            }
            outcome
        })
    })
}
