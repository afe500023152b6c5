//! The runtime on which all other crates run: tasks, time, randomness, files, sockets,
//! mailboxes between cores.
//!
//! The interface is that of an ordinary async library. Its I/O backend is known per thread,
//! so that the code above is not generic over it and one test binary can use all three:
//! - **glommio** ([`executor::run`]): io_uring, direct input and output, one executor a core;
//! - **the portable backend** ([`executor::Io`]): epoll, and files on a few threads, for where
//!   io_uring is refused;
//! - **the simulator** (`sim`): one thread runs every core of every store in virtual time, from a
//!   seed.
//!
//! glommio and the simulator are the default features `glommio` and `sim`. macOS has only the
//! portable backend, on kqueue and without files.
//!
//! Invariants:
//! - Everything that waits, waits here. Code above never blocks its thread.
//! - A write runs to its end even when the future that asked for it is dropped; its offset may be
//!   used again only after its completion was seen.
//! - What crosses cores is `Send` and goes through a mailbox.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.

mod allocator;
mod backend;
mod boxed;
pub mod cold;
mod copy;
mod deadline_timer;
mod dispatch;
mod event_loop;
pub mod executor;
#[cfg_attr(not(linux), path = "macos/fs.rs")]
pub mod fs;
pub mod mailbox;
pub mod net;
mod os;
mod pipeline;
mod portable;
mod prefetch;
mod random;
#[cfg(linux)]
pub mod resources;
pub mod signal;
#[cfg(sim)]
pub mod sim;
mod sync;
pub mod task;
pub mod time;
#[cfg(glommio)]
mod uring;
pub mod usage;

pub use allocator::CoreCached;
/// `#[compiled_once(?Send)]` makes a private `async fn` return a boxed `dyn Future`.
///
/// rustc compiles an `async fn`, with all that it awaits, again in each crate and each code
/// generation unit that awaits it. The box ends that, and costs an allocation for each call. The
/// future holds only the arguments that the body uses, so do not pass it an unused guard. A
/// public future that is `Send` with some choice of features must stay so.
pub use async_recursion::async_recursion as compiled_once;
pub use backend::io_backend;
pub use boxed::boxed;
pub use copy::{SharedCopy, shared_copy};
pub use deadline_timer::DeadlineTimer;
pub use pipeline::pipeline;
pub use prefetch::{prefetch, prefetch_all};
pub use random::random_u64;
pub use sync::{Notify, Semaphore, SemaphorePermit};
pub use task::{
    JoinHandle, ShortSteps, TaskQueue, TimeSlice, after_ready_tasks, is_overdue, poll_start,
    should_yield, spawn, spawn_in, spawn_in_order, until_idle, yield_now,
};
pub use time::{Instant, now, pause, processor_time, sleep, wall_clock};
