//! The long-lived task of glommio's that takes a core's calls.
//!
//! glommio takes a lock of the process for each spawn, and interrupts all other cores before it
//! sleeps. So a core spawns once, and with [one ring](super::ring) that task waits by itself.
//!
//! Invariant: whoever begins or drops an operation of glommio's says so, by [`by_reactor`] or
//! [`need_reactor`]. Otherwise the kernel may never hear of it.

use super::ring;
use crate::lanes::task::Rouser;
use crate::lanes::{Lanes, Next};
use crate::task::Work;
use glommio::timer::Timer;
use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The shortest timer. It is over when the reactor has looked at its rings.
const NEXT_TURN: Duration = Duration::from_micros(1);
/// One run of the reactor submits at least so many operations.
const OPERATIONS_A_RUN: usize = 64;

thread_local! {
    /// Calls of [`need_reactor`] since the reactor has run.
    static NEEDS: Cell<usize> = const { Cell::new(0) };
}

/// Lets glommio's reactor run before the core next sleeps.
pub(super) fn need_reactor() {
    NEEDS.set(NEEDS.get() + 1);
}

/// Calls [`need_reactor`] when it is dropped, for a value of glommio's that is dropped with it.
pub(crate) struct Closing;

impl Drop for Closing {
    fn drop(&mut self) {
        need_reactor();
    }
}

/// Awaits an operation of glommio's.
pub(super) async fn by_reactor<T>(operation: impl Future<Output = T>) -> T {
    let (mut operation, cancelled) = (pin!(operation), Closing);
    let result = poll_fn(|context| polled(operation.as_mut().poll(context))).await;
    std::mem::forget(cancelled);
    result
}

/// The same for one poll.
pub(super) fn polled<T>(poll: Poll<T>) -> Poll<T> {
    if poll.is_pending() {
        need_reactor();
    }
    poll
}

/// Runs the core's tasks until `work` has ended.
pub(super) async fn run(work: Work) -> io::Result<()> {
    match ring::rouser() {
        Some(waker) => on_one_ring(waker, work).await?,
        None => on_own_rings(work).await,
    }
    Ok(())
}

async fn on_one_ring(waker: Waker, work: Work) -> io::Result<()> {
    let lanes = Lanes::begin(Rouser { waker, is_needed_here: false }, work);
    while let Some(mut next) = lanes.turn(ring::before_task) {
        if NEEDS.take() > 0 {
            run_reactor().await;
            if NEEDS.get() > 0 || lanes.has_ready() {
                next = Next::Look;
            }
        }
        ring::take_events(next)?;
        if NEEDS.take() > 0 {
            run_reactor().await;
        }
    }
    for _ in 0..drop_tasks(lanes) {
        run_reactor().await;
    }
    Ok(())
}

/// Lets the reactor submit its operations, and take its completions.
async fn run_reactor() {
    ring::preempt();
    crate::after_ready_tasks().await;
}

async fn on_own_rings(work: Work) {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let lanes = Lanes::begin(Rouser { waker, is_needed_here: true }, work);
    let timer = Cell::new(None);
    poll_fn(|context| {
        NEEDS.take();
        let wait = match lanes.turn(|| ()) {
            None => return Poll::Ready(()),
            Some(Next::Look) => Some(NEXT_TURN),
            Some(Next::Sleep(deadline)) => deadline.map(|time| time.since(crate::now())),
        };
        timer.set(wait.map(|wait| running_timer(wait, context)));
        Poll::Pending
    })
    .await;
    for _ in 0..drop_tasks(lanes) {
        poll_fn(|context| Poll::Ready(running_timer(NEXT_TURN, context))).await.await;
    }
}

/// Returns how often the reactor must run to close what the tasks had open.
fn drop_tasks(lanes: Lanes) -> usize {
    drop(lanes);
    NEEDS.take().div_ceil(OPERATIONS_A_RUN)
}

/// A timer that is not over yet, so that the reactor runs before it wakes the task.
fn running_timer(wait: Duration, context: &mut Context<'_>) -> Timer {
    let mut timer = Timer::new(wait);
    match Pin::new(&mut timer).poll(context) {
        Poll::Pending => timer,
        Poll::Ready(_) => running_timer(NEXT_TURN + wait * 2, context),
    }
}
