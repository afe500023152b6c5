//! Chooses between the two real machines, and starts cores on the chosen one.

use super::{MachineConfig, MachineError, check_config};
use crate::dispatch::dispatch;
use crate::{os, portable, task};
use pinion_types::CoreId;
use std::io;

/// How cores do their input and output. Durability is the same with each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Io {
    /// io_uring, or the portable machine if this process cannot have io_uring at all: the kernel
    /// forbids it, lacks it or is too old, or the feature `glommio` is off.
    #[default]
    Auto,
    /// io_uring, through glommio.
    Uring,
    /// epoll for sockets, and a few threads for files. It takes more processor time. It also works
    /// on file systems without direct I/O.
    Portable,
}

/// The machine on which cores will run.
#[derive(Debug)]
#[non_exhaustive]
pub enum Choice {
    /// glommio.
    Uring {
        /// Bytes of buffers that each ring can register; see [`check_config`].
        registered_bytes: usize,
    },
    /// The portable machine.
    Portable {
        /// Why io_uring cannot be used; `None` if it was not asked for.
        refusal: Option<MachineError>,
    },
}

impl Io {
    /// Finds the machine on which the cores of `config` can start; the error says what to set.
    pub fn check(self, config: &MachineConfig) -> Result<Choice, MachineError> {
        os::process::check_processors(config)?;
        if self == Self::Portable {
            return Ok(Choice::Portable { refusal: None });
        }
        match check_config(config) {
            Ok(registered_bytes) => Ok(Choice::Uring { registered_bytes }),
            // The error may name a low limit, although io_uring is refused with any limit.
            Err(error) => match (self == Self::Auto).then(refusal).flatten() {
                None => Err(error),
                refusal => Ok(Choice::Portable { refusal }),
            },
        }
    }

    /// Like [`super::run`], on this machine, for the cores of a store. They never go without
    /// io_uring for a limit that an operator can raise: that is an error.
    pub fn run<T, F, G>(self, config: &MachineConfig, core: G) -> io::Result<Vec<T>>
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
        G: FnOnce(CoreId) -> F + Clone + Send + 'static,
    {
        self.executor(config, false)?.run_cores(config, core)
    }

    /// Like [`super::block_on`], on this machine. [`Io::Auto`] takes the portable one after any
    /// failure to start on io_uring.
    pub fn block_on<T: 'static>(self, future: impl Future<Output = T> + 'static) -> io::Result<T> {
        self.executor(&MachineConfig::unpinned(1), self == Self::Auto)?.run(None, future)
    }

    /// With `falls_back`, any failure to start on io_uring leads to the portable machine.
    pub(super) fn executor(
        self,
        config: &MachineConfig,
        falls_back: bool,
    ) -> Result<Executor, MachineError> {
        dispatch! {
            real => (),
            simulated => panic!("the simulator starts cores itself; see sim::Host::spawn_core"),
        }
        let choice = match self.check(config) {
            Err(_) if falls_back => Self::Portable.check(config),
            choice => choice,
        };
        match choice? {
            #[cfg(feature = "glommio")]
            Choice::Uring { registered_bytes } => {
                Ok(Executor::Glommio { registered_bytes, falls_back })
            }
            #[cfg(not(feature = "glommio"))]
            Choice::Uring { .. } => Err(MachineError::IoUringNotBuilt),
            Choice::Portable { .. } => Ok(Executor::Portable),
        }
    }
}

#[cfg(feature = "glommio")]
use crate::glommio_machine::check::refusal;

#[cfg(not(feature = "glommio"))]
#[expect(clippy::unnecessary_wraps, reason = "it stands in for glommio's function")]
fn refusal() -> Option<MachineError> {
    Some(MachineError::IoUringNotBuilt)
}

/// What each core's thread needs to know of a [`Choice`].
#[derive(Clone, Copy)]
pub(super) enum Executor {
    #[cfg(feature = "glommio")]
    Glommio {
        registered_bytes: usize,
        /// A check that has passed is no promise: its rings are smaller, and other processes of the
        /// user may lock memory in the meantime.
        falls_back: bool,
    },
    Portable,
}

impl Executor {
    /// Runs `core` on a thread of its own for each core of `config`.
    pub(super) fn run_cores<T, F, G>(self, config: &MachineConfig, core: G) -> io::Result<Vec<T>>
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
        match self {
            #[cfg(feature = "glommio")]
            Self::Glommio { registered_bytes, falls_back } => {
                let mut work = Some(work);
                let ran = crate::glommio_machine::executor::run(cpu, registered_bytes, &mut work);
                match work {
                    Some(work) if falls_back => portable::executor::run(cpu, work)?,
                    _ => ran?,
                }
            }
            Self::Portable => portable::executor::run(cpu, work)?,
        }
        Ok(handle.take().expect("the future has ended"))
    }
}
