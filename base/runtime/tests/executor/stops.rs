//! A core whose thread is stopped at random, as the scheduler of a busy machine stops it.

use super::{in_child, is_child, refuse, report};
use futures_util::future::join_all;
use pinion_runtime::executor::Io;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Longer than a usual preemption timer.
const STOP: Duration = Duration::from_millis(12);
/// The thread runs for up to so long between two stops.
const RUN_NANOS_MAX: u64 = 150_000;
const STOPS: u64 = 600;

static TIMER: AtomicPtr<libc::c_void> = AtomicPtr::new(null_mut());
static STOPPED: AtomicU64 = AtomicU64::new(0);

extern "C" fn stop(_: libc::c_int) {
    std::thread::sleep(STOP);
    let count = STOPPED.fetch_add(1, Relaxed);
    if count < STOPS {
        let nanos = 1 + count.wrapping_mul(0x9e37_79b9_7f4a_7c15) % RUN_NANOS_MAX;
        // SAFETY: zeros are a valid time, and the timer exists.
        unsafe {
            let mut next: libc::itimerspec = std::mem::zeroed();
            next.it_value.tv_nsec = nanos.cast_signed();
            libc::timer_settime(TIMER.load(Relaxed), 0, &raw const next, null_mut());
        }
    }
}

fn stop_this_thread_at_random() {
    // SAFETY: zeros are a valid event, and the handler makes only system calls.
    unsafe {
        libc::signal(libc::SIGUSR1, stop as extern "C" fn(libc::c_int) as libc::sighandler_t);
        let mut event: libc::sigevent = std::mem::zeroed();
        event.sigev_notify = libc::SIGEV_THREAD_ID;
        event.sigev_notify_thread_id = libc::gettid();
        event.sigev_signo = libc::SIGUSR1;
        assert_eq!(libc::timer_create(libc::CLOCK_MONOTONIC, &raw mut event, TIMER.as_ptr()), 0);
    }
    stop(0);
}

/// Starts cores that each give so many `jobs` to their helper threads. The next signal would wake
/// a glommio that has parked, so its barrier is refused, which aborts the process.
fn assert_never_parks(name: &str, jobs: usize) {
    if !is_child() {
        return assert_eq!(in_child(name), "started");
    }
    let core = move || async move {
        let found = join_all((0..jobs).map(|_| pinion_runtime::fs::exists("/"))).await;
        assert!(found.into_iter().all(Result::unwrap));
    };
    // The first executor chooses the kind of barrier.
    Io::Uring.block_on(core()).unwrap();
    refuse(libc::SYS_membarrier);
    stop_this_thread_at_random();
    while STOPPED.load(Relaxed) < STOPS {
        Io::Uring.block_on(core()).unwrap();
    }
    report(Ok(()));
}

#[test]
#[ignore = "needs io_uring"]
fn a_core_that_is_stopped_before_its_first_task_runs_it() {
    assert_never_parks("stops::a_core_that_is_stopped_before_its_first_task_runs_it", 0);
}

#[test]
#[ignore = "needs io_uring"]
fn a_core_that_is_stopped_in_glommios_reactor_goes_on() {
    assert_never_parks("stops::a_core_that_is_stopped_in_glommios_reactor_goes_on", 40);
}
