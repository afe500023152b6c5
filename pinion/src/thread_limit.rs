//! Names the host's limit on threads when a thread could not start.
//!
//! Threads start in many places: in this program, in glommio, and in the kernel for io_uring. So
//! the cause is recognised where their failures end the process.

use pinion_console::deadline::{self, Termination};
use pinion_console::{exit, failure};
use rustix::process::{Resource, getrlimit};
use std::io;
use std::panic::PanicHookInfo;

/// The errors of a thread that cannot start, and of an io_uring request that gets no worker.
const REFUSALS: [i32; 2] = [libc::EAGAIN, libc::ECANCELED];

/// Adds the limit to an error of a store that a refused thread may explain.
pub(crate) fn explain(error: anyhow::Error) -> anyhow::Error {
    // The error of a core arrives as text.
    let text = format!("{error:#}");
    let is_cause = |code: i32| text.contains(&io::Error::from_raw_os_error(code).to_string());
    if !REFUSALS.into_iter().any(is_cause) {
        return error;
    }
    error.context(format!("a thread has probably failed to start ({})", advice()))
}

/// Ends the process with an error if a panic only says that a thread could not start. glommio has
/// no other way to say that.
pub(crate) fn end_if_reached(panic: &PanicHookInfo<'_>) {
    let refusal = format!("{:?}", io::Error::from_raw_os_error(libc::EAGAIN));
    let is_refusal = |text: &str| text.contains("thread") && text.ends_with(&refusal);
    if panic.payload_as_str().is_some_and(is_refusal) {
        let termination = Termination::Status(exit::ERROR);
        deadline::decide(termination);
        failure::warn(format_args!("a thread has failed to start: {}", advice()));
        deadline::end_now(termination);
    }
}

fn advice() -> String {
    let limit = getrlimit(Resource::Nproc).current;
    let limit = limit.map_or_else(|| "unlimited".to_owned(), |limit| limit.to_string());
    format!(
        "check `ulimit -u`, which is {limit}; LimitNPROC= and TasksMax= in a systemd unit; or \
         --pids-limit for a container"
    )
}
