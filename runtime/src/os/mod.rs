//! What both real machines take from the operating system in the same way.

pub(crate) mod btrfs;
pub(crate) mod cgroup;
pub(crate) mod cores;
pub(crate) mod device;
pub(crate) mod file;
pub(crate) mod fs;
pub(crate) mod identity;
pub(crate) mod memory;
pub(crate) mod net;
pub(crate) mod pacing;
pub(crate) mod process;
pub(crate) mod random;
pub(crate) mod removal;
pub(crate) mod time;
