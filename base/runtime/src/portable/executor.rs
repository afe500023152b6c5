//! A core's loop. Each iteration runs the latency queue, then the throughput queue, and then looks
//! at sockets, timers and other threads. It sleeps there if no task is ready.

#[cfg(linux)]
use super::file_threads::FileThreads;
use super::reactor::{Reactor, Sources};
use crate::dispatch::Backend;
use crate::event_loop::{EventLoop, Next};
use crate::os::process::CpuSet;
use crate::task::Work;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Wake;

thread_local! {
    static CORE: RefCell<Option<Rc<CoreParts>>> = const { RefCell::new(None) };
}

/// The parts of a core that its tasks use.
pub(super) struct CoreParts {
    pub(super) sources: Rc<Sources>,
    #[cfg(linux)]
    pub(super) files: FileThreads,
}

/// This thread's core.
pub(super) fn core() -> Rc<CoreParts> {
    try_core().expect("this is called on a core's thread")
}

/// This thread's core, if it runs one.
pub(super) fn try_core() -> Option<Rc<CoreParts>> {
    CORE.try_with(|core| core.borrow().clone()).ok().flatten()
}

/// Does `work` on this thread, and runs its file threads on `file_cpus`.
#[cfg_attr(not(linux), expect(unused_variables, reason = "there are no file threads"))]
pub(crate) fn run(file_cpus: Option<&CpuSet>, work: Work) -> io::Result<()> {
    assert!(try_core().is_none(), "an executor is already running on this thread");
    let _entered = Backend::Portable.enter();
    let mut reactor = Reactor::new()?;
    let core = Rc::new(CoreParts {
        sources: reactor.sources(),
        #[cfg(linux)]
        files: FileThreads::new(file_cpus.copied()),
    });
    CORE.set(Some(core.clone()));
    let _end = CoreGuard(&core);
    let waker = Arc::new(ReactorWaker(reactor.waker()?)).into();
    let event_loop = EventLoop::begin(waker, work);
    while let Some(next) = event_loop.iterate(|| ()) {
        match next {
            Next::Look => reactor.look()?,
            Next::Sleep(deadline) => reactor.wait(deadline)?,
        }
    }
    Ok(())
}

struct ReactorWaker(mio::Waker);

impl Wake for ReactorWaker {
    fn wake(self: Arc<Self>) {
        self.0.wake().expect("an open eventfd can be written to");
    }
}

/// Ends a core, also after a panic.
#[cfg_attr(not(linux), expect(dead_code, reason = "there are no file threads"))]
struct CoreGuard<'a>(&'a CoreParts);

impl Drop for CoreGuard<'_> {
    fn drop(&mut self) {
        #[cfg(linux)]
        self.0.files.finish();
        CORE.take();
    }
}
