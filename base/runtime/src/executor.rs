//! Starts the cores: one executor, on a thread of its own, for every core. [`Io`] chooses
//! between glommio and the portable backend.
//!
//! A core ends when its main future does: tasks that it spawned and that still run are **dropped**
//! then, not awaited. A core that stops cleanly joins its tasks before its main future returns.

mod choice;

pub use choice::{Choice, Io};

use pinion_types::CoreId;
use std::future::Future;
use std::io;

/// Settings of the executors.
#[derive(Clone, Debug)]
pub struct ExecutorConfig {
    /// The processor of each core; `None` leaves the thread where the operating system puts it.
    pub cpus: Vec<Option<usize>>,
}

impl ExecutorConfig {
    /// `cores` executors, none of them pinned.
    pub fn unpinned(cores: usize) -> Self {
        Self { cpus: vec![None; cores] }
    }
}

/// Why the cores cannot start, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecutorError {
    /// The configuration names no core.
    #[error("no cores are configured; at least one is needed")]
    NoCores,
    /// A core is to be pinned to a processor that is not there, or that this process may not use.
    #[error(
        "there is no processor {cpu} for this process, which may use {allowed:?}; \
         name one of these, or leave the cores unpinned (--cpus none)"
    )]
    NoSuchProcessor {
        /// The processor asked for.
        cpu: usize,
        /// Those that the process may use.
        allowed: Vec<usize>,
    },
    /// The kernel opens no io_uring for this process.
    #[error("io_uring is refused ({source}): {}", io_uring_advice(source))]
    IoUringRefused {
        /// What the kernel said.
        source: io::Error,
    },
    /// RLIMIT_MEMLOCK is below what any executor needs.
    #[error(
        "only {limit} bytes may be locked in memory and at least {needed} are needed; raise \
         RLIMIT_MEMLOCK: `ulimit -l` in a \
         shell, LimitMEMLOCK= in a systemd unit, memlock in /etc/security/limits.conf, --ulimit \
         memlock=8388608 for a container"
    )]
    MemlockTooSmall {
        /// RLIMIT_MEMLOCK in bytes.
        limit: u64,
        /// The least, in bytes.
        needed: u64,
    },
    /// The kernel does not let a ring register buffers, whatever their size.
    #[error(
        "the kernel refuses the system call io_uring_register ({source}): allow it in the \
         container's seccomp profile, beside io_uring_setup and io_uring_enter"
    )]
    RegistrationRefused {
        /// What the kernel said.
        source: io::Error,
    },
    /// The operating system does not tell its limits.
    #[error("the process's limits cannot be read: {source}")]
    Limits {
        /// What the kernel said.
        source: io::Error,
    },
    /// The kernel has io_uring, but is older than glommio supports.
    #[error("this kernel is Linux {release}; Linux 5.8 or newer is needed")]
    KernelTooOld {
        /// The kernel's release, as `uname -r` prints it.
        release: String,
    },
    /// io_uring is demanded of a program that has only the portable backend.
    #[error("this program is built without io_uring; enable pinion-runtime's feature `glommio`")]
    IoUringNotBuilt,
    /// The kernel's io_uring works, but lacks the features that make it faster than epoll.
    #[error("io_uring is chosen from Linux 6.1 on, and this is {release}; --io uring demands it")]
    #[non_exhaustive]
    IoUringOutdated {
        /// The kernel's release, as `uname -r` prints it.
        release: String,
    },
}

fn io_uring_advice(source: &io::Error) -> &'static str {
    match source.raw_os_error() {
        Some(libc::EPERM | libc::EACCES) => {
            "set the sysctl kernel.io_uring_disabled to 0, and allow io_uring_setup, \
             io_uring_enter and io_uring_register in the \
             container's seccomp profile"
        }
        Some(libc::ENOSYS) => {
            "this kernel has no io_uring; Linux 5.8 or newer with CONFIG_IO_URING is needed, and \
             a sandbox that emulates the kernel does not do"
        }
        Some(libc::ENOMEM) => {
            "the rings do not fit into the memory that this user may lock; raise RLIMIT_MEMLOCK \
             (`ulimit -l`, LimitMEMLOCK= in a systemd unit) by 64 KiB for each core"
        }
        Some(libc::EMFILE | libc::ENFILE) => "raise the number of open files, RLIMIT_NOFILE",
        _ => "see io_uring_setup(2)",
    }
}

impl From<ExecutorError> for io::Error {
    fn from(error: ExecutorError) -> Self {
        Self::other(error)
    }
}

/// Whether one unpinned core of default size can start on io_uring; the error says what to set.
/// [`Io::check`] also considers the portable backend.
pub fn check() -> Result<(), ExecutorError> {
    check_config(&ExecutorConfig::unpinned(1)).map(drop)
}

/// Whether the cores of `config` can start on io_uring, by trying; the error says what to set.
/// Returns the bytes of buffers that each of glommio's rings registers, which is 0 where
/// RLIMIT_MEMLOCK is tight. They have no effect on speed.
pub fn check_config(config: &ExecutorConfig) -> Result<usize, ExecutorError> {
    Ok(match Io::Uring.check(config)? {
        Choice::Uring { registered_bytes } => registered_bytes,
        Choice::Portable { .. } => 0,
    })
}

/// Says whether a core may start a ticker thread when other processes delay its writes. It may by
/// default. The portable backend has no ticker.
pub fn allow_ticker(is_allowed: bool) {
    #[cfg(not(glommio))]
    let _ = is_allowed;
    #[cfg(glommio)]
    crate::uring::ticker::IS_ALLOWED.store(is_allowed, std::sync::atomic::Ordering::Relaxed);
}

/// Runs `core` once for each core, on its executor; returns when all have ended, with their results
/// in the order of the cores. This is for clients and tools: a core that cannot start on io_uring,
/// for whatever reason, runs on the portable backend.
///
/// # Errors
/// When an executor cannot start there either. For a processor that is not there, the error holds a
/// [`ExecutorError`].
pub fn run<T, F, G>(config: &ExecutorConfig, core: G) -> io::Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = T> + 'static,
    G: FnOnce(CoreId) -> F + Clone + Send + 'static,
{
    Io::Auto.executor(config, true)?.run_cores(config, core)
}

/// Runs one future on an unpinned executor on this thread: for tools and tests. If it cannot start
/// on io_uring, for whatever reason, it runs on the portable backend.
pub fn block_on<T: 'static>(future: impl Future<Output = T> + 'static) -> io::Result<T> {
    Io::Auto.block_on(future)
}
