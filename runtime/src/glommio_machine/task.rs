//! Tasks in glommio's two queues.

use crate::Instant;
use crate::os::pacing;
use crate::os::time::cpu_time;
use crate::task::{Lane, SLICE_ALONE, SLICE_BESIDE, SLICE_LATENCY, Work};
use glommio::timer::Timer;
use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

thread_local! {
    /// When the running task's slice began.
    static SLICE_START: Cell<Instant> = const { Cell::new(Instant::from_nanos(0)) };
    /// This thread's processor time then; nothing once the slice is known to be over.
    static SLICE_START_CPU: Cell<Option<Duration>> = const { Cell::new(Some(Duration::ZERO)) };
    /// How long it may run from then on.
    static SLICE: Cell<Duration> = const { Cell::new(SLICE_LATENCY) };
    /// The timer of [`stay_awake`].
    pub(super) static AWAKE: Cell<Option<Timer>> = const { Cell::new(None) };
    /// The queues of this thread's executor, once `executor` has made them.
    pub(super) static LANES: Cell<Option<Lanes>> = const { Cell::new(None) };
}

/// The executor's queue for each lane.
#[derive(Clone, Copy)]
pub(super) struct Lanes {
    pub(super) latency: glommio::TaskQueueHandle,
    pub(super) throughput: glommio::TaskQueueHandle,
}

/// Starts a task in `lane`.
pub(crate) fn spawn_in(lane: Lane, work: Work) {
    let lanes = LANES.get().expect("tasks are spawned on a core's thread");
    let queue = match lane {
        Lane::Latency => lanes.latency,
        Lane::Throughput => lanes.throughput,
    };
    let task = glommio::spawn_local_into(OnRing(work), queue)
        .expect("the queues live as long as the executor");
    drop(task.detach());
}

/// A task's work. Each time before it goes on, the core's ring is told.
struct OnRing(Work);

impl Future for OnRing {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        super::ring::before_task();
        let polled = self.0.as_mut().poll(cx);
        if super::ring::has_first_news() {
            stay_awake();
        }
        polled
    }
}

/// Keeps glommio from preparing to sleep when its tasks are done. That would cost two passes of its
/// reactor and a system call. It does not sleep if a timer has ended meanwhile.
fn stay_awake() {
    let mut timer = Timer::new(NEXT_TURN);
    let _ = Pin::new(&mut timer).poll(&mut Context::from_waker(Waker::noop()));
    AWAKE.set(Some(timer));
}

/// A timer that is not over before the task waits for it, and is over when the reactor has looked
/// at its rings.
const NEXT_TURN: Duration = Duration::from_micros(1);

/// Lets the other ready tasks of this core run, and those that become ready when the reactor looks
/// at what has completed. Where one task alone is ready, glommio's own yielding goes on with it,
/// without a look, until the preemption timer fires.
///
/// The operating system's threads come first: where the device has no durable single writes, a
/// synced write is completed by a kernel thread, and a core that never sleeps would let it wait for
/// the next tick of the scheduler, up to 4 ms.
pub(crate) async fn yield_now() {
    pacing::yield_processor();
    Timer::new(NEXT_TURN).await;
    SLICE_START.set(crate::now());
    SLICE_START_CPU.set(Some(cpu_time()));
    SLICE.set(next_slice());
}

/// How long the running task may run.
fn next_slice() -> Duration {
    let executor = glommio::executor();
    let lanes = LANES.get().expect("tasks run on a core's thread");
    if executor.current_task_queue() != lanes.throughput {
        return SLICE_LATENCY;
    }
    // The counters begin anew whenever they are asked for.
    let has_run =
        executor.task_queue_stats(lanes.latency).is_ok_and(|since| since.queue_selected() > 0);
    if has_run && !pacing::is_hurried() { SLICE_BESIDE } else { SLICE_ALONE }
}

/// Whether this task has run long enough that it should yield. A thread that slept for more than
/// half of the time had little to do, and the reactor looked then: a task that waits with each
/// step, as one synced write after the other does, would otherwise yield with each step.
pub(crate) fn should_yield() -> bool {
    let now = crate::now();
    let elapsed = now.since(SLICE_START.get());
    if elapsed < SLICE.get() {
        return false;
    }
    let Some(started) = SLICE_START_CPU.get() else { return true };
    // Asking for processor time is a call of the kernel, made once a slice.
    let cpu_time = cpu_time();
    let is_over = cpu_time.saturating_sub(started) * 2 >= elapsed;
    if !is_over {
        SLICE_START.set(now);
    }
    SLICE_START_CPU.set((!is_over).then_some(cpu_time));
    is_over
}
