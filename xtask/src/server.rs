//! Servers under test, and what their clients print.

use crate::shell;
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A server process that ends with its owner.
pub(crate) struct Server(Child);

impl Server {
    /// Waits until flushes and compactions are over: the process takes almost no processor time.
    pub(crate) fn wait_until_idle(&self) -> Result<()> {
        const LOOK: std::time::Duration = std::time::Duration::from_millis(250);
        loop {
            let before = self.processor_seconds()?;
            std::thread::sleep(LOOK);
            if self.processor_seconds()? - before < 0.05 * LOOK.as_secs_f64() {
                return Ok(());
            }
        }
    }

    /// Starts a server.
    pub(crate) fn spawn(command: &mut Command) -> Result<Self> {
        Ok(Self(command.spawn().with_context(|| format!("cannot start {command:?}"))?))
    }

    /// Starts `pinion server` on a free port and waits until it serves; gives its first address
    /// too.
    pub(crate) fn start(command: &mut Command) -> Result<(Self, String)> {
        command.args(["--listen", "127.0.0.1:0"]);
        let mut server = Self::spawn(command.stdout(Stdio::piped()))?;
        let address = ready_address(&mut server.0)?;
        Ok((server, address))
    }

    /// Asks the server to stop, and waits until it has.
    pub(crate) fn stop(mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.0.wait()?;
        ensure!(status.success(), "a server did not stop cleanly: {status}");
        Ok(())
    }

    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    pub(crate) fn id(&self) -> u32 {
        self.0.id()
    }

    /// Whether the process has not ended by itself.
    pub(crate) fn is_running(&mut self) -> Result<bool> {
        Ok(self.0.try_wait()?.is_none())
    }

    /// Processor time that the process and its children have taken, those that have ended included.
    pub(crate) fn processor_seconds(&self) -> Result<f64> {
        let ticks_a_second = ticks_a_second()?;
        let id = self.id();
        let parent = || ticks_of(&std::fs::read_to_string(format!("/proc/{id}/stat"))?);
        loop {
            let ended = parent()?[1];
            let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"))?;
            let mut ticks = 0.0;
            for child in children.split_whitespace() {
                if let Ok(stat) = std::fs::read_to_string(format!("/proc/{child}/stat")) {
                    ticks += ticks_of(&stat)?.iter().sum::<f64>();
                }
            }
            let now = parent()?;
            // The time of a child that ended meanwhile may be in both or in neither.
            if now[1] <= ended {
                return Ok((ticks + now.iter().sum::<f64>()) / ticks_a_second);
            }
        }
    }
}

fn ticks_a_second() -> Result<f64> {
    Ok(shell::output(&mut shell::command("getconf", ["CLK_TCK"]))?.trim().parse()?)
}

/// `utime` + `stime` of a process, and `cutime` + `cstime` of its children that have ended; see
/// proc_pid_stat(5).
fn ticks_of(stat: &str) -> Result<[f64; 2]> {
    // The name, in parentheses, may have blanks.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields: Vec<f64> =
        fields.split_whitespace().skip(11).take(4).map(str::parse).collect::<Result<_, _>>()?;
    let [user, system, ended_user, ended_system] = fields[..] else { bail!("no times: {stat}") };
    Ok([user + system, ended_user + ended_system])
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended by itself; either way it is gone after the wait.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Founds a cluster whose first store is to have this directory. A program of an earlier commit may
/// have no command for it: its server founds one by itself.
pub(crate) fn found(pinion: &Path, directory: &Path) -> Result<()> {
    if !shell::succeeds(Command::new(pinion).args(["init", "--help"])) {
        return Ok(());
    }
    shell::output(Command::new(pinion).args(["init", "--data-dir"]).arg(directory)).map(drop)
}

/// A figure of a process's memory in KiB, from proc(5): `VmRSS:` is what it has resident, `VmHWM:`
/// the most that it has had.
pub(crate) fn memory_kib(process: u32, name: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok());
    kib.context("the kernel does not say how much was resident")
}

/// `program` on one processor.
pub(crate) fn pinned(cpu: usize, program: &Path) -> Command {
    let mut command = shell::command("taskset", ["--cpu-list", &cpu.to_string()]);
    command.arg(program);
    command
}

pub(crate) fn fresh(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    std::fs::create_dir_all(directory).with_context(|| directory.display().to_string())
}

/// A port that was free a moment ago.
pub(crate) fn free_port() -> Result<String> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    Ok(listener.local_addr()?.port().to_string())
}

/// The first address of the line `ready store=1 listen=A,B`.
fn ready_address(server: &mut Child) -> Result<String> {
    let stdout = server.stdout.take().context("the server's output was asked for")?;
    for line in BufReader::new(stdout).lines() {
        if let Some(address) = listen_of(&line?) {
            return Ok(address);
        }
    }
    bail!("pinion server ended before it was ready")
}

fn listen_of(line: &str) -> Option<String> {
    let fields = line.strip_prefix("ready ")?;
    let listen = fields.split(' ').find_map(|field| field.strip_prefix("listen="))?;
    listen.split(',').next().map(str::to_owned)
}

/// Operations a second in the JSON line of `pinion bench raw`.
pub(crate) fn operations_per_second(printed: &str) -> Result<f64> {
    figure(printed, "/operations_per_second")
}

/// The number at `pointer` (RFC 6901) in the JSON line of `pinion bench raw`.
pub(crate) fn figure(printed: &str, pointer: &str) -> Result<f64> {
    let found = || {
        let line = printed.lines().rev().find(|line| line.starts_with('{'))?;
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        if pointer.starts_with("/latency_us") && line["missed"].as_u64() > Some(0) {
            eprintln!(
                "warning: {pointer} lacks {} operations that were never sent",
                line["missed"]
            );
        }
        line.pointer(pointer)?.as_f64()
    };
    found().with_context(|| format!("pinion bench printed no {pointer}: {printed}"))
}

/// The middle of several runs.
pub(crate) fn median(values: &[f64]) -> Option<f64> {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_found_in_what_the_client_prints() {
        let printed =
            "text\n{\"operations_per_second\":123.5,\"latency_us\":{\"update\":{\"p99.9\":7}}}\n";
        assert_eq!(operations_per_second(printed).unwrap().to_string(), "123.5");
        assert_eq!(figure(printed, "/latency_us/update/p99.9").unwrap().to_string(), "7");
        assert!(operations_per_second("{}").is_err());
    }

    #[test]
    fn the_ready_line_names_the_first_address() {
        let line = "ready store=1 listen=127.0.0.1:20160,127.0.0.1:20161";
        assert_eq!(listen_of(line).as_deref(), Some("127.0.0.1:20160"));
        assert_eq!(listen_of("listening"), None);
    }

    #[test]
    fn processor_time_is_that_of_a_process_and_of_its_children() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 0 0 0 0 10 20 30 40 20 0 1 0 5";
        assert_eq!(format!("{:?}", ticks_of(stat).unwrap()), "[30.0, 70.0]");
        assert!(ticks_of("7 (a) S 1").is_err());
    }

    #[test]
    fn the_median_of_nothing_is_nothing() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
    }
}
