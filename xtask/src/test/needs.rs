//! What a test may need of the machine. Such a test has `#[ignore = "needs mounts and io_uring"]`,
//! so plain `cargo test` lists it as ignored, and `cargo xtask test` runs it where it can.

use crate::{setup, shell};
use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, getrlimit};
use std::collections::BTreeMap;
use std::os::fd::{FromRawFd as _, OwnedFd};

/// A need's name, and the function that sets it up or says why that is not possible.
type Need = (&'static str, fn() -> Result<()>);

const NEEDS: [Need; 12] = [
    ("io_uring", io_uring),
    ("root", root),
    ("mounts", mounts),
    ("btrfs", btrfs),
    ("a full proc", full_proc),
    ("goldens", goldens),
    // The profile `dev` has too much for the bound on an idle store's memory.
    ("small code", || Ok(())),
    ("Python", || setup::python(super::released::REQUIREMENTS).map(drop)),
    ("capnp", || setup::debian(&["capnproto"])),
    ("openssl", || setup::debian(&["openssl"])),
    ("age", || setup::debian(&["age"]).or_else(|why| setup::conda("age").map(drop).ok_or(why))),
    ("C++", || setup::debian(super::CPP_PACKAGES)),
];

/// The needs that have been tried, each with the reason if it is not met.
#[derive(Default)]
pub(super) struct Machine(BTreeMap<&'static str, Option<String>>);

impl Machine {
    /// Sets up what a test with this reason needs. Returns why the test cannot run, if it cannot.
    pub(super) fn lacks(&mut self, reason: &str) -> Option<String> {
        let Some(needs) = parse(reason) else {
            return Some(format!("ignored for no known need: {reason:?}"));
        };
        needs.into_iter().find_map(|(name, set_up)| {
            let why = || set_up().err().map(|error| format!("no {name}: {error:#}"));
            self.0.entry(name).or_insert_with(why).clone()
        })
    }
}

/// Whether an attribute `#[ignore …]` names only known needs.
pub(crate) fn are_named_by(attribute: &str) -> bool {
    attribute.split('"').nth(1).and_then(parse).is_some()
}

fn parse(reason: &str) -> Option<Vec<Need>> {
    let names = reason.strip_prefix("needs ")?.split(" and ");
    names.map(|name| NEEDS.into_iter().find(|(known, _)| *known == name)).collect()
}

fn io_uring() -> Result<()> {
    // glommio needs so much.
    let lockable = getrlimit(Resource::Memlock).current;
    ensure!(lockable.is_none_or(|bytes| bytes >= 512 << 10), "`ulimit -l` is below 512");
    let mut parameters = [0_u64; 15];
    // SAFETY: the array has the size of `io_uring_params`, and lives through the call.
    let ring = unsafe { libc::syscall(libc::SYS_io_uring_setup, 1, parameters.as_mut_ptr()) };
    ensure!(ring >= 0, "the kernel refuses it: {}", std::io::Error::last_os_error());
    // SAFETY: the descriptor is new, and has no other owner.
    drop(unsafe { OwnedFd::from_raw_fd(ring.try_into()?) });
    Ok(())
}

fn root() -> Result<()> {
    ensure!(setup::is_root()?, "this user is not root");
    Ok(())
}

fn btrfs() -> Result<()> {
    ensure!(std::fs::read_to_string("/proc/filesystems")?.contains("btrfs"), "the kernel lacks it");
    setup::debian(&["btrfs-progs"])
}

/// Root in a container may not be allowed to mount, so this tries.
fn mounts() -> Result<()> {
    root()?;
    setup::debian(&["e2fsprogs", "mount"])?;
    let script = r#"test -w "$(losetup --find)""#;
    shell::quietly(&mut shell::command("unshare", ["--mount", "sh", "-c", script]))
}

/// Some sandboxes neither list a thread's children nor count its context switches.
fn full_proc() -> Result<()> {
    std::fs::read("/proc/thread-self/children").context("/proc lists no children")?;
    std::thread::sleep(std::time::Duration::from_millis(1));
    let status = std::fs::read_to_string("/proc/thread-self/status")?;
    let count = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    ensure!(count.is_some_and(|count| count.trim() != "0"), "/proc counts no context switches");
    Ok(())
}

pub(super) fn goldens() -> Result<()> {
    let paths = std::env::var_os("PINION_RAFT_GOLDENS");
    paths.map(drop).context("PINION_RAFT_GOLDENS does not name the test scripts of etcd's raft")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_runs_only_if_all_its_needs_are_known_and_met() {
        let mut machine = Machine([("root", None), ("mounts", Some("no".to_owned()))].into());
        assert_eq!(machine.lacks("needs root"), None);
        assert_eq!(machine.lacks("needs root and mounts").as_deref(), Some("no"));
        for reason in ["", "slow", "needs ", "needs root and luck"] {
            assert!(machine.lacks(reason).unwrap().contains("no known need"));
        }
    }
}
