//! Output that must not hold up its writer, because its reader may never read.

use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

/// Writes that wait. Further ones are dropped.
const WRITES_MAX: usize = 256;
/// How long a writer waits. With a reader that keeps up, the output then stays in order with the
/// writer's other output.
const WAIT_MAX: Duration = Duration::from_millis(100);

type Write = Box<dyn FnOnce() + Send>;

/// A thread that does writes in their order. After this is dropped, it ends with its last write.
pub struct Outlet {
    /// `None` if the thread could not start. The caller then does each write itself.
    writes: Option<SyncSender<Write>>,
}

impl Outlet {
    /// Starts the thread.
    pub fn start() -> Self {
        let (writes, queue) = mpsc::sync_channel::<Write>(WRITES_MAX);
        let thread = std::thread::Builder::new().name("output".to_owned());
        let started = thread.spawn(move || queue.into_iter().for_each(|write| write()));
        Self { writes: started.is_ok().then_some(writes) }
    }

    /// Hands a write to the thread, and waits a moment for its end.
    pub fn write(&self, write: impl FnOnce() + Send + 'static) {
        self.hand_over(Box::new(write), WAIT_MAX);
    }

    /// Waits for the earlier writes, for `limit` at most.
    pub fn flush(&self, limit: Duration) {
        self.hand_over(Box::new(|| ()), limit);
    }

    fn hand_over(&self, write: Write, limit: Duration) {
        let Some(writes) = &self.writes else { return write() };
        let (running, ended) = mpsc::channel::<()>();
        let write = Box::new(move || {
            write();
            drop(running);
        });
        if writes.try_send(write).is_ok() {
            let _ = ended.recv_timeout(limit);
        }
    }
}
