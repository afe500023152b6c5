//! Restores for a child the process state that the program changes at its start.
//!
//! Later changes need no entry here: the command's parents start before the client does.

use super::signals::set_ignored;
use libc::c_ulong;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::OnceLock;

const SIGNALS: [i32; 2] = [libc::SIGPIPE, libc::SIGCHLD];
const STANDARD_DESCRIPTORS: [i32; 3] = [0, 1, 2];
const UNUSED: c_ulong = 0;

static INHERITED: OnceLock<Inherited> = OnceLock::new();

struct Inherited {
    ignored: [bool; SIGNALS.len()],
    closed: [bool; STANDARD_DESCRIPTORS.len()],
    /// Bit 0 says that transparent huge pages are disabled. The others are flags of that setting.
    huge_pages: c_ulong,
}

/// Records the state of the process. It must run before `main`, because Rust's runtime ignores
/// SIGPIPE and opens `/dev/null` for closed standard descriptors.
pub fn record_inherited() {
    // SAFETY: the calls change nothing, and zeroes are a valid `sigaction`.
    INHERITED.get_or_init(|| unsafe {
        let huge_pages = libc::prctl(libc::PR_GET_THP_DISABLE, UNUSED, UNUSED, UNUSED, UNUSED);
        Inherited {
            ignored: SIGNALS.map(|signal| {
                let mut action: libc::sigaction = std::mem::zeroed();
                libc::sigaction(signal, std::ptr::null(), &raw mut action);
                action.sa_sigaction == libc::SIG_IGN
            }),
            closed: STANDARD_DESCRIPTORS.map(|it| libc::fcntl(it, libc::F_GETFD) < 0),
            huge_pages: huge_pages.try_into().unwrap_or(0),
        }
    });
}

/// Lets a child start with the recorded state.
pub(super) fn pass_on(child: &mut Command) {
    let Some(&Inherited { ignored, closed, huge_pages }) = INHERITED.get() else { return };
    // SAFETY: the closure makes only system calls, and nothing uses the descriptors after it.
    unsafe {
        child.pre_exec(move || {
            for (signal, is_ignored) in SIGNALS.into_iter().zip(ignored) {
                set_ignored(signal, is_ignored);
            }
            for (descriptor, is_closed) in STANDARD_DESCRIPTORS.into_iter().zip(closed) {
                if is_closed {
                    libc::close(descriptor);
                }
            }
            libc::prctl(libc::PR_SET_THP_DISABLE, huge_pages & 1, huge_pages & !1, UNUSED, UNUSED);
            Ok(())
        });
    }
}
