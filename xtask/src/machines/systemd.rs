//! A Debian with systemd, in which scripts/service.sh installs the package and checks its unit.

use super::debian::Suite;
use super::guest::Guest;
use super::qemu::Bus;
use crate::{package, setup};
use anyhow::Result;
use std::path::Path;

pub(super) fn check(guest: &Guest, suite: Suite, program: &Path) -> Result<()> {
    setup::debian(&["binutils", "dpkg-dev"])?;
    let root = suite.bootstrap(&["adduser", "ca-certificates", "systemd-sysv"])?;
    package::debian::build(program, &guest.folder("test")?)?;
    guest.boot(&[guest.disk("root", Bus::Nvme, "ext4", Some(&root))?], "systemd")
}
