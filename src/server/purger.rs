//! Returns freed memory to the operating system.
//!
//! mimalloc purges free pages after a second, but only when a thread frees another page. An idle
//! store frees none, so it would keep all that its start or its last load has needed. The purge has
//! a thread of its own, because it can take milliseconds.

use std::convert::Infallible;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// The time between two purges. Below mimalloc's own second, a busy store would have more page
/// faults. Too large: memory comes back later.
const PERIOD: Duration = Duration::from_secs(2);

// SAFETY: mimalloc.h declares them so, and any thread may call them at any time. The crate
// `mimalloc` links the library, but does not export these functions.
unsafe extern "C" {
    safe fn mi_thread_init();
    safe fn mi_collect(force: bool);
}

/// Purges until it is dropped.
pub(super) struct Purger {
    _running: Sender<Infallible>,
}

impl Purger {
    /// Starts the thread.
    pub(super) fn start() -> io::Result<Self> {
        let (running, dropped) = mpsc::channel();
        std::thread::Builder::new().name("purger".to_owned()).spawn(move || {
            while dropped.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                // mimalloc collects nothing for a thread that it does not know.
                mi_thread_init();
                mi_collect(true);
            }
        })?;
        Ok(Self { _running: running })
    }
}
