//! A core's loop. Each turn runs the latency lane, then the throughput lane, and then looks at
//! sockets, timers and other threads. It sleeps there if no task is ready.

use super::file_threads::FileThreads;
use super::reactor::{Reactor, Sources};
use super::task::Tasks;
use super::time::Timers;
use crate::dispatch::Machine;
use crate::os::process::ask_for_short_slice;
use crate::task::{self, Lane, SLICE_ALONE, SLICE_BESIDE, SLICE_LATENCY, Work};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;

/// While both lanes have work, the latency lane runs so many times as long as the other.
const LATENCY_WEIGHT: u32 = 5;

thread_local! {
    static CORE: RefCell<Option<Rc<Core>>> = const { RefCell::new(None) };
}

/// The parts of a core that its tasks use.
pub(super) struct Core {
    pub(super) tasks: Tasks,
    pub(super) timers: Rc<Timers>,
    pub(super) sources: Rc<Sources>,
    pub(super) files: FileThreads,
}

/// This thread's core.
pub(super) fn core() -> Rc<Core> {
    try_core().expect("this is called on a core's thread")
}

/// This thread's core, if it runs one.
pub(super) fn try_core() -> Option<Rc<Core>> {
    CORE.try_with(|core| core.borrow().clone()).ok().flatten()
}

/// Does `work` on this thread, which is pinned to `cpu` if there is one.
pub(crate) fn run(cpu: Option<usize>, work: Work) -> io::Result<()> {
    assert!(try_core().is_none(), "an executor is already running on this thread");
    let file_cpus = cpu.map(pin).transpose()?;
    ask_for_short_slice();
    let _entered = Machine::Portable.enter();
    let _caching = crate::allocator::begin();
    let mut reactor = Reactor::new()?;
    let core = Rc::new(Core {
        tasks: Tasks::new(reactor.waker()?),
        timers: Rc::default(),
        sources: reactor.sources(),
        files: FileThreads::new(file_cpus),
    });
    CORE.set(Some(core.clone()));
    let _end = End(&core);
    let (main, handle) = task::with_handle(work);
    core.tasks.spawn(Lane::Latency, main);
    loop {
        let latency_took = core.tasks.run(Lane::Latency, SLICE_LATENCY);
        if handle.take().is_some() {
            return Ok(());
        }
        let slice = latency_took.map(|took| SLICE_BESIDE.max(took / LATENCY_WEIGHT));
        core.tasks.run(Lane::Throughput, slice.unwrap_or(SLICE_ALONE));
        match core.tasks.try_sleep() {
            true => reactor.wait(core.timers.next_deadline())?,
            false => reactor.look()?,
        }
        core.timers.wake_due();
        core.tasks.begin_turn();
    }
}

/// Pins this thread to `cpu`. Returns the processors for its file threads: the other ones, where
/// they do not take the core's time, or `cpu` if it is the only one.
fn pin(cpu: usize) -> io::Result<CpuSet> {
    let (mut own, mut others) = (CpuSet::new(), sched_getaffinity(None)?);
    own.set(cpu);
    others.unset(cpu);
    sched_setaffinity(None, &own)?;
    Ok(if others.count() == 0 { own } else { others })
}

/// Ends a core, also after a panic.
struct End<'a>(&'a Core);

impl Drop for End<'_> {
    fn drop(&mut self) {
        // The destructors of the tasks may still use the core.
        self.0.tasks.drop_all();
        self.0.files.finish();
        CORE.take();
    }
}
