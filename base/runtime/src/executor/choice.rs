//! Chooses between the two real backends, and starts cores on the chosen one.

use super::{ExecutorConfig, ExecutorError};
use crate::dispatch::dispatch;
#[cfg(glommio)]
use crate::uring::{self, check, locked_memory::BufferPool};
use crate::{os, portable, task};
use pinion_types::CoreId;
use std::io;

/// How cores do their input and output. Durability is the same with each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Io {
    /// io_uring, or the portable backend if the kernel forbids io_uring, lacks it or is older than
    /// Linux 6.1, if the rings do not fit into the process's limits, or if the feature `glommio` is
    /// off.
    #[default]
    Auto,
    /// io_uring, through glommio.
    Uring,
    /// epoll for sockets, and a few threads for files. It also works on file systems without direct
    /// I/O.
    Portable,
}

/// The backend on which cores will run.
#[derive(Debug)]
#[non_exhaustive]
pub enum Choice {
    /// glommio.
    Uring {
        /// Bytes of buffers that each ring can register; see [`super::check_config`].
        registered_bytes: usize,
    },
    /// The portable backend.
    Portable {
        /// Why io_uring cannot be used; `None` if it was not asked for.
        refusal: Option<ExecutorError>,
    },
}

impl Io {
    /// Finds the backend on which the cores of `config` can start; the error says what to set.
    pub fn check(self, config: &ExecutorConfig) -> Result<Choice, ExecutorError> {
        Ok(self.choose(config, false)?.0)
    }

    /// Like [`super::run`], on this backend, for the cores of a store.
    pub fn run<T, F, G>(self, config: &ExecutorConfig, core: G) -> io::Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        G: FnOnce(CoreId) -> F + Clone + Send + 'static,
    {
        self.executor(config, false)?.run_cores(config, core)
    }

    /// Like [`super::block_on`], on this backend. [`Io::Auto`] takes the portable one after any
    /// failure to start on io_uring.
    pub fn block_on<T: 'static>(self, future: impl Future<Output = T> + 'static) -> io::Result<T> {
        self.executor(&ExecutorConfig::unpinned(1), self == Self::Auto)?.run(None, future)
    }

    /// With `falls_back`, any failure to start on io_uring leads to the portable backend.
    pub(super) fn executor(
        self,
        config: &ExecutorConfig,
        falls_back: bool,
    ) -> Result<Executor, ExecutorError> {
        dispatch! {
            real => (),
            simulated => panic!("the simulator starts cores itself; see sim::Host::spawn_core"),
        }
        match self.choose(config, falls_back) {
            Err(_) if falls_back => Self::Portable.executor(config, false),
            #[cfg(glommio)]
            Ok((Choice::Portable { refusal: Some(refusal) }, executor)) if !falls_back => {
                log::warn!("falling back to portable I/O, because {refusal}");
                Ok(executor)
            }
            chosen => Ok(chosen?.1),
        }
    }

    fn choose(
        self,
        config: &ExecutorConfig,
        falls_back: bool,
    ) -> Result<(Choice, Executor), ExecutorError> {
        os::process::check_processors(config)?;
        let portable = |refusal| Ok((Choice::Portable { refusal }, Executor::Portable));
        if self == Self::Portable {
            return portable(None);
        }
        let is_auto = self == Self::Auto;
        #[cfg(glommio)]
        {
            if let Some(refusal) = is_auto.then(check::refusal).flatten() {
                return portable(Some(refusal));
            }
            let cores = config.cpus.len();
            match check::check(cores) {
                Ok(pool) => Ok((
                    Choice::Uring { registered_bytes: pool.registered_bytes() },
                    Executor::Glommio { pool, cores, is_auto, falls_back },
                )),
                Err(error) if is_auto && is_limit(&error) => portable(Some(error)),
                Err(error) => Err(error),
            }
        }
        #[cfg(not(glommio))]
        match is_auto || falls_back {
            true => portable(Some(ExecutorError::IoUringNotBuilt)),
            false => Err(ExecutorError::IoUringNotBuilt),
        }
    }
}

/// Whether the rings do not fit into the limit on locked memory or on open files.
#[cfg(glommio)]
fn is_limit(error: &ExecutorError) -> bool {
    match error {
        ExecutorError::IoUringRefused { source } => {
            // glommio reports every failure to open its first ring as `Unsupported`.
            matches!(source.raw_os_error(), Some(libc::ENOMEM | libc::EMFILE))
                || source.kind() == io::ErrorKind::Unsupported
        }
        other => matches!(other, ExecutorError::MemlockTooSmall { .. }),
    }
}

/// What each core's thread needs to know of a [`Choice`].
#[derive(Clone, Copy)]
pub(super) enum Executor {
    /// A check that has passed is no promise: other processes of the user may lock memory in the
    /// meantime. So a single core may fall back too.
    #[cfg(glommio)]
    Glommio {
        pool: BufferPool,
        cores: usize,
        /// It falls back if its rings do not fit.
        is_auto: bool,
        /// It falls back after any failure.
        falls_back: bool,
    },
    Portable,
}

impl Executor {
    /// Runs `core` on a thread of its own for each core of `config`.
    pub(super) fn run_cores<T, F, G>(self, config: &ExecutorConfig, core: G) -> io::Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        G: FnOnce(CoreId) -> F + Clone + Send + 'static,
    {
        os::cores::run(&config.cpus, &move |id, cpu| self.run(cpu, async move { core(id).await }))
    }

    /// Runs `future` on this thread to its end.
    fn run<T: 'static>(
        self,
        cpu: Option<usize>,
        future: impl Future<Output = T> + 'static,
    ) -> io::Result<T> {
        let (work, handle) = task::with_handle(future);
        let others = cpu.map(os::process::pin).transpose()?;
        #[cfg(linux)]
        os::process::ask_for_short_slice();
        let _caching = crate::allocator::begin();
        match self {
            #[cfg(glommio)]
            Self::Glommio { pool, cores, is_auto, falls_back } => {
                let mut work = Some(work);
                let ran = uring::executor::run(others.as_ref(), pool, cores, &mut work);
                match (ran, work) {
                    (Err(source), Some(work)) => {
                        let error = ExecutorError::IoUringRefused { source };
                        if !falls_back {
                            if !(is_auto && is_limit(&error)) {
                                return Err(error.into());
                            }
                            log::warn!("a core falls back to portable I/O, because {error}");
                        }
                        portable::executor::run(others.as_ref(), work)?;
                    }
                    (ran, _) => ran?,
                }
            }
            Self::Portable => portable::executor::run(others.as_ref(), work)?,
        }
        Ok(handle.take().expect("the future has ended"))
    }
}
