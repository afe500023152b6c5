//! The checks of a start against its machine. `pinion config check` makes them too.

use super::reserve::RESERVE_BYTES;
use super::{overrides, plan};
use crate::config::{Config, Io, LEASE_READS_RISK, Reads};
use anyhow::{Result, ensure};
use pinion_runtime::executor::{self, Choice, ExecutorConfig};
use pinion_runtime::resources;
use rustix::process::{Resource, getrlimit};
use std::net::IpAddr;

/// The descriptors that a process needs at least beside those of its cores.
const OTHER_FILES_MIN: u64 = 16;

/// How the cores run on this machine.
pub(super) struct Preflight {
    pub(super) machine: ExecutorConfig,
    pub(super) io: executor::Io,
    /// The descriptors that the cores leave for tables and connections.
    pub(super) spare_files: u64,
}

impl Preflight {
    /// Checks the settings against the machine, and logs what an operator should know.
    pub(super) fn of(config: &Config) -> Result<Self> {
        for warning in overrides::warnings(config) {
            log::warn!("{warning}");
        }
        if config.raft.reads == Reads::Lease {
            log::warn!("this store uses {LEASE_READS_RISK}");
        }
        if let Some(why) = unreachable(config) {
            log::warn!("{why}. No other store can join until then");
        }
        // This comes before the check of io_uring, which opens rings.
        let files_max = resources::raise_open_files().unwrap_or_else(|error| {
            log::warn!("the limit on open files stays as it is: {error}");
            getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
        });
        let files_min = config.files_of_cores(config.io) + OTHER_FILES_MIN;
        ensure!(
            files_min <= files_max,
            "the cores need {files_min} open files, and {}, or use fewer cores",
            files_advice(files_max)
        );
        check_file_size_limit(config)?;
        let machine = plan::machine(config);
        let backend = choose_backend(config, &machine, files_max)?;
        plan::warn_of_memory(config);
        plan::warn_of_quota(config);
        let io = if backend == Io::Portable { backend } else { config.io };
        let spare_files = files_max - config.files_of_cores(backend);
        Ok(Self { machine, io: io.for_executor(), spare_files })
    }
}

/// Refuses a limit on the size of files that the start itself would exceed, because the kernel
/// would then end the process with SIGXFSZ. Warns of any other limit.
pub(super) fn check_file_size_limit(config: &Config) -> Result<()> {
    let Some(limit) = getrlimit(Resource::Fsize).current else { return Ok(()) };
    let needed = config.log.segment_size.0.max(RESERVE_BYTES);
    let advice = "lift it (`ulimit -f unlimited`, LimitFSIZE= in a systemd unit)";
    ensure!(
        needed <= limit,
        "the store writes files of {needed} bytes or more, and the limit on the file size is \
         {limit}; {advice}"
    );
    log::warn!("a file above the limit of {limit} bytes would end the store; {advice}");
    Ok(())
}

/// Returns [`Io::Uring`] or [`Io::Portable`], and names it in the log.
fn choose_backend(config: &Config, machine: &ExecutorConfig, files_max: u64) -> Result<Io> {
    let files = config.files_of_cores(Io::Uring);
    let lacks_files = config.io == Io::Auto && files + OTHER_FILES_MIN > files_max / 2;
    let io = if lacks_files { Io::Portable } else { config.io };
    let refusal = match io.for_executor().check(machine)? {
        Choice::Portable { refusal: Some(refusal) } => refusal.to_string(),
        Choice::Portable { .. } if lacks_files => format!(
            "the cores would hold {files} open files on io_uring, which leaves too few for tables \
             and connections: {}",
            files_advice(files_max)
        ),
        Choice::Portable { .. } => {
            log::info!("using portable I/O (epoll, and threads for files), as the setting io says");
            return Ok(Io::Portable);
        }
        _ => {
            log::info!("using io_uring for I/O");
            return Ok(Io::Uring);
        }
    };
    log::warn!(
        "falling back to portable I/O (epoll, and threads for files), which is as durable, \
         because {refusal}"
    );
    Ok(Io::Portable)
}

fn files_advice(files_max: u64) -> String {
    format!(
        "the limit is {files_max}; raise it (`ulimit -n`, LimitNOFILE= in a systemd unit, \
         --ulimit nofile= for a container)"
    )
}

/// Why nobody can connect to the address that the store gives to others.
pub(super) fn unreachable(config: &Config) -> Option<String> {
    let host = config.advertised_host();
    host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()).then(|| {
        format!(
            "other stores and clients can't reach this store at {host}: give --advertise HOST, \
             the name or the IP address under which they do"
        )
    })
}
