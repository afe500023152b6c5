//! Starting the executors.

use super::fs;
use super::nudge::{Nudge, Started};
use super::ring;
use super::turns;
use crate::dispatch::Machine;
use crate::os::process::{allowed_processors, ask_for_short_slice};
use crate::task::Work;
use glommio::{
    CpuSet, Latency, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Shares,
};
use std::future::{Future, poll_fn};
use std::io;
use std::mem::ManuallyDrop;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::time::Duration;

/// glommio's preemption timer. The core's task returns earlier by itself.
///
/// On glommio's own rings each turn arms a timer of the kernel's. If that is the processor's next
/// one, as with 1 ms, arming it is a hardware access, on a virtual machine one that the host must
/// serve: a synced write of one writer cost 72 us of processor time instead of 58.
const PREEMPT_AFTER: Duration = Duration::from_millis(10);
/// When an idle core on glommio's own rings wakes although nothing happened: after the first of
/// these, or after the next when that did not help.
///
/// glommio goes to sleep with tasks that could run when its preemption timer fires after it was
/// armed and before the first task has run, for it then takes it that there was none to run
/// (`run_task_queues` answers false). That happens whenever the operating system takes the
/// processor away in between, and on a busy machine the sleep would last until the next completion:
/// with none to come, for ever. A timer ends it. The task that renews the timer may be among those
/// that were not run, so that one timer is not enough. Before the first turn there is no timer yet:
/// [`Nudge`] sees to that.
const WAKE_AFTER: [Duration; 6] = [
    Duration::from_millis(5),
    Duration::from_millis(20),
    Duration::from_millis(80),
    Duration::from_millis(320),
    Duration::from_millis(1280),
    Duration::from_millis(5120),
];
/// The largest buffer that is registered: the limit of older kernels, and of our ring.
pub(super) const BUFFER_BYTES_MAX: usize = 1 << 30;
/// What a core may use of a pool of buffers that is not registered.
const POOLED_BYTES_MAX: usize = 512 << 10;
/// Helper threads of a core, for metadata work.
const HELPER_THREADS: usize = 1;

/// Does `work` on this thread, with an executor that is pinned to `cpu` if there is one. If the
/// executor does not start, the caller keeps the work.
pub(crate) fn run(
    cpu: Option<usize>,
    io_memory_bytes: usize,
    work: &mut Option<Work>,
) -> io::Result<()> {
    let builder = LocalExecutorBuilder::new(cpu.map_or(Placement::Unbound, Placement::Fixed))
        .io_memory(io_memory(io_memory_bytes))
        .blocking_thread_pool_placement(helper_placement(cpu));
    let _entered = Machine::Glommio.enter();
    ask_for_short_slice();
    let _caching = crate::allocator::begin();
    let _ring = ring::begin();
    // glommio panics if it cannot open the ring on which it asks for the kernel's operations.
    let made = catch_unwind(AssertUnwindSafe(|| builder.preempt_timer(PREEMPT_AFTER).make()));
    let executor = made.map_err(|_| io::Error::other("glommio cannot open an io_uring"))??;
    let executor = Executor(ManuallyDrop::new(executor));
    // With one ring the timer cannot fire before the first task, and nothing has to wake the core.
    let nudge = if ring::is_one() { None } else { Some(Nudge::this_thread()?) };
    let started = nudge.as_ref().map(Nudge::started);
    let work = work.take().expect("the caller has work");
    executor.0.run(async {
        let _withheld = (io_memory_bytes == 0).then(withhold_buffers);
        in_queue(started, work).await
    })
}

/// What glommio is given to register so many bytes for each ring. It always tries to register
/// something. If the first cores succeeded, nothing would be left of the memory that may be locked,
/// and the other cores could not even open their rings. So to register nothing it gets more than
/// the kernel registers as one buffer. What is not used of that takes no memory.
fn io_memory(registered_bytes: usize) -> usize {
    match registered_bytes {
        0 => BUFFER_BYTES_MAX + 1,
        bytes => bytes,
    }
}

/// Takes all large blocks of the pool that [`io_memory`] has inflated, and touches none. The pool
/// never returns memory, so it would keep whatever reads have once used. They now allocate instead.
fn withhold_buffers() -> Vec<fs::Buffer> {
    let powers = POOLED_BYTES_MAX.ilog2()..BUFFER_BYTES_MAX.ilog2();
    powers.rev().map(|power| glommio::allocate_dma_buffer(1 << power)).collect()
}

/// An executor owns the buffers of its operations, and glommio frees them without waiting for the
/// kernel. This guard stops the operations first, also after a panic. If one may still be under
/// way, it leaks the executor: a late read would overwrite other memory, and a late write would put
/// other bytes on the disk.
struct Executor(ManuallyDrop<LocalExecutor>);

impl Drop for Executor {
    fn drop(&mut self) {
        let has_stopped = ring::stop();
        // The one ring does not see the transfers of a polled device, nor any on an older kernel.
        if has_stopped && !fs::may_be_transferring() {
            // SAFETY: the executor is not used after this.
            unsafe { ManuallyDrop::drop(&mut self.0) };
        }
    }
}

/// Where a core's helper thread runs: on any processor but the core's own, where glommio would put
/// it, and where it would take the core's time.
fn helper_placement(cpu: Option<usize>) -> PoolPlacement {
    let Some(own) = cpu else {
        return PoolPlacement::Unbound(HELPER_THREADS);
    };
    let allowed = allowed_processors().unwrap_or_default();
    let others = CpuSet::online().map(|online| {
        online.filter(|location| location.cpu != own && allowed.contains(&location.cpu))
    });
    match others {
        Ok(others) if others.iter().next().is_some() => {
            PoolPlacement::Fenced(HELPER_THREADS, others)
        }
        // The only processor is the core's.
        _ => PoolPlacement::Unbound(HELPER_THREADS),
    }
}

/// Does `work` in a queue where latency matters. Only for such a queue does the helper thread
/// signal each result, whether glommio sleeps or not.
async fn in_queue(started: Option<Started>, work: Work) -> io::Result<()> {
    let latency = Latency::Matters(PREEMPT_AFTER);
    let queue = glommio::executor().create_task_queue(Shares::default(), latency, "core");
    let _waking = started.map(|started| glommio::spawn_local(wake_idle_core(started)));
    let work = Box::pin(async {
        fs::begin();
        work.await;
        fs::end().await;
    });
    glommio::spawn_local_into(turns::run(work), queue)?.await
}

/// Keeps timers running; see [`WAKE_AFTER`].
async fn wake_idle_core(started: Started) {
    let mut started = Some(started);
    loop {
        let mut timers = WAKE_AFTER.map(glommio::timer::Timer::new);
        poll_fn(|context| {
            let [first, later @ ..] = &mut timers;
            // Polled so that they run; that one of them is over is no news.
            for timer in later {
                let _ = Pin::new(timer).poll(context);
            }
            let is_over = Pin::new(first).poll(context).map(drop);
            // From here on there are timers.
            if let Some(started) = started.take() {
                started.tell();
            }
            is_over
        })
        .await;
    }
}
