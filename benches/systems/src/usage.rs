//! The kernel's counters of processor time, device requests and stolen time.

use crate::server::Server;
use crate::shell;
use anyhow::{Context, Result, ensure};
use rustix::fs::{major, minor};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The time of all processors since the machine's start, in ticks.
#[derive(Clone, Copy)]
pub(crate) struct Ticks {
    /// The host gave these ticks to other machines.
    stolen: f64,
    all: f64,
}

impl Ticks {
    pub(crate) fn read() -> Result<Self> {
        let (stolen, all) = stolen_and_all(&std::fs::read_to_string("/proc/stat")?)
            .context("/proc/stat has no stolen time")?;
        Ok(Self { stolen, all })
    }

    /// The part of the time since `before` that the host kept from this machine.
    pub(crate) fn stolen_percent_since(self, before: Self) -> f64 {
        (self.stolen - before.stolen) * 100.0 / (self.all - before.all)
    }
}

/// The counters at one moment.
pub(crate) struct Counters {
    at: Instant,
    server: Duration,
    client: Duration,
    ticks: Ticks,
}

/// The mean cost of one call, between two readings of the counters.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// It excludes the kernel's own threads, such as the one that writes the file system's journal.
    pub(crate) server_us: f64,
    pub(crate) client_us: f64,
    /// The part of all processors' time that the host kept from this machine.
    pub(crate) stolen_percent: f64,
}

impl Counters {
    /// Reads the counters of servers and their client.
    pub(crate) fn read(servers: &[Server], client: u32) -> Result<Self> {
        let ticks = Ticks::read()?;
        let server = servers.iter().map(|it| processor_time(it.id())).sum::<Result<_>>()?;
        let client = processor_time(client)?;
        Ok(Self { at: Instant::now(), server, client, ticks })
    }

    /// What a call has cost since `before`, at `rate` calls a second.
    pub(crate) fn since(&self, before: &Self, rate: f64) -> Usage {
        self.for_each_of(before, rate * (self.at - before.at).as_secs_f64())
    }

    /// What each of so many calls since `before` has cost.
    pub(crate) fn for_each_of(&self, before: &Self, calls: f64) -> Usage {
        Usage {
            server_us: self.server.saturating_sub(before.server).as_secs_f64() * 1e6 / calls,
            client_us: self.client.saturating_sub(before.client).as_secs_f64() * 1e6 / calls,
            stolen_percent: self.ticks.stolen_percent_since(before.ticks),
        }
    }
}

/// The read requests of all processes to the device that holds `directory`. Not a number if it is
/// on no block device.
pub(super) fn device_reads(directory: &Path) -> Result<f64> {
    Ok(device_stat(directory)?.split_whitespace().next().map_or(Ok(f64::NAN), str::parse)?)
}

/// The processor's model, or its architecture if the kernel names no model.
pub(super) fn processor_name() -> String {
    let text = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = text.lines().find_map(|line| line.strip_prefix("model name")?.split_once(':'));
    model.map_or(std::env::consts::ARCH, |(_, name)| name.trim()).to_owned()
}

/// A counter of proc_pid_io(5).
pub(super) fn process_io(process: u32, name: &str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{process}/io"))?;
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    Ok(value.with_context(|| format!("the kernel does not count {name}"))?.trim().parse()?)
}

/// What a folder takes on the disk. A file with several links counts once.
pub(super) fn disk_bytes(directory: &Path) -> Result<f64> {
    // `du` fails if a file is removed meanwhile, but still prints the sum.
    let du = shell::command("du", ["--summarize", "--block-size=1"]).arg(directory).output()?;
    let sum = String::from_utf8_lossy(&du.stdout).split_whitespace().next().map(str::parse);
    Ok(sum.with_context(|| String::from_utf8_lossy(&du.stderr).into_owned())??)
}

/// The counters in sysfs of the device that holds `directory`.
fn device_stat(directory: &Path) -> Result<String> {
    let device = directory.metadata()?.dev();
    let folder = PathBuf::from(format!("/sys/dev/block/{}:{}", major(device), minor(device)));
    // The reads of a partition's whole disk count.
    let stat = if folder.join("partition").exists() { "../stat" } else { "stat" };
    Ok(std::fs::read_to_string(folder.join(stat)).unwrap_or_default())
}

/// The processor time of all threads of a process, including io_uring's workers and threads that
/// have ended. /proc has this sum only in steps of 10 ms.
pub(super) fn processor_time(process: u32) -> Result<Duration> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: Each call writes only to the local variable that it is given.
    let is_read = unsafe {
        libc::clock_getcpuclockid(process.cast_signed(), &raw mut clock) == 0
            && libc::clock_gettime(clock, &raw mut time) == 0
    };
    ensure!(is_read, "cannot read the processor time of process {process}");
    Ok(Duration::new(time.tv_sec.try_into()?, time.tv_nsec.try_into()?))
}

/// The processor time of all children that this process has waited for, and of theirs.
pub(super) fn children_time() -> Result<Duration> {
    // SAFETY: The struct has only integers, so zeros are a valid value.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: The call writes only to the local variable that it is given.
    let is_read = unsafe { libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage) == 0 };
    ensure!(is_read, "cannot read the processor time of the children");
    let seconds = (usage.ru_utime.tv_sec + usage.ru_stime.tv_sec).try_into()?;
    let micros = (usage.ru_utime.tv_usec + usage.ru_stime.tv_usec).try_into()?;
    Ok(Duration::from_secs(seconds) + Duration::from_micros(micros))
}

/// Processor time that the host gave to others, and all that there was, in ticks; proc_stat(5).
fn stolen_and_all(stat: &str) -> Option<(f64, f64)> {
    let ticks: Vec<f64> = stat.split_whitespace().skip(1).take(8).flat_map(str::parse).collect();
    Some((*ticks.get(7)?, ticks.iter().sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_found_in_the_files_of_the_kernel() {
        assert_eq!(stolen_and_all("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1"), Some((8.0, 36.0)));
    }

    #[test]
    fn usage_excludes_what_came_before_the_first_reading() {
        let start = Instant::now();
        let after = |seconds: u32| Counters {
            at: start + Duration::from_secs(1) * seconds,
            server: Duration::from_millis(50) * seconds,
            client: Duration::from_millis(20) * seconds,
            ticks: Ticks { stolen: f64::from(6 * seconds), all: f64::from(200 * seconds) },
        };
        let Usage { server_us, client_us, stolen_percent } = after(3).since(&after(1), 1000.0);
        let shown = format!("{server_us:.0} {client_us:.0} {stolen_percent}");
        assert_eq!(shown, "50 20 3");
    }

    #[test]
    fn a_child_counts_once_it_has_ended() {
        let before = children_time().unwrap();
        assert!(shell::succeeds(&mut shell::command("true", [])));
        assert!(children_time().unwrap() > before);
    }

    #[test]
    fn processor_time_is_that_of_the_named_process() {
        let before = processor_time(std::process::id()).unwrap();
        assert!(processor_time(std::process::id()).unwrap() > before);
        // Linux has no process ids above 2^22.
        assert!(processor_time(1 << 23).is_err());
    }
}
