//! One server process: started, watched until it is ready, measured, stopped or killed.

use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a start or a stop may take if the caller has no bound of its own.
pub const PATIENCE: Duration = Duration::from_mins(5);

/// A server process that ends with its owner.
pub struct Server {
    child: Child,
    /// Its output, if that is piped. The mutex only lets threads share a server.
    lines: Mutex<Receiver<String>>,
    began: Instant,
    start_took: Duration,
    addresses: Vec<String>,
}

impl Server {
    /// Starts a server of any product.
    pub fn spawn(command: &mut Command) -> Result<Self> {
        let began = Instant::now();
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let (sender, lines) = channel();
        if let Some(stdout) = child.stdout.take() {
            let mut printed = BufReader::new(stdout).lines().map_while(Result::ok);
            std::thread::spawn(move || printed.try_for_each(|line| sender.send(line)));
        }
        let lines = Mutex::new(lines);
        Ok(Self { child, lines, began, start_took: Duration::ZERO, addresses: Vec::new() })
    }

    /// Starts `pinion server`, and does not wait for it.
    pub fn launch(command: &mut Command) -> Result<Self> {
        Self::spawn(command.stdin(Stdio::null()).stdout(Stdio::piped()))
    }

    /// Starts `pinion server` on a free port and waits until it serves; gives its first address
    /// too.
    pub fn start(command: &mut Command) -> Result<(Self, String)> {
        let mut server = Self::launch(command.args(["--listen", "127.0.0.1:0"]))?;
        server.wait_until_ready(PATIENCE)?;
        let address = server.addresses[0].clone();
        Ok((server, address))
    }

    /// Waits until a launched store serves. Fails if that takes more than `time` from its launch.
    pub fn wait_until_ready(&mut self, time: Duration) -> Result<()> {
        ensure!(self.is_ready_within(time)?, "the server is not ready after {time:?}");
        Ok(())
    }

    /// The same, but returns false if the time is over.
    pub fn is_ready_within(&mut self, time: Duration) -> Result<bool> {
        if self.addresses.is_empty() {
            let lines = self.lines.get_mut().unwrap_or_else(PoisonError::into_inner);
            let line = match lines.recv_timeout(time.saturating_sub(self.began.elapsed())) {
                Ok(line) => line,
                Err(RecvTimeoutError::Timeout) => return Ok(false),
                Err(_) => bail!("the server ended before it was ready: {}", self.child.wait()?),
            };
            self.addresses = addresses(&line).context(format!("the server printed {line:?}"))?;
            self.start_took = self.began.elapsed();
        }
        Ok(true)
    }

    /// Where the cores of a ready store listen, in their order.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// How long it took from the start to `ready`.
    pub fn start_took(&self) -> Duration {
        self.start_took
    }

    /// Asks the server to stop, and waits until it has.
    pub fn stop(mut self) -> Result<()> {
        self.stop_within(PATIENCE)
    }

    /// Sends SIGTERM. The process must end in time, and with success.
    pub fn stop_within(&mut self, time: Duration) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.wait_for_end(time)?;
        ensure!(status.success(), "after SIGTERM the server ended with {status}");
        Ok(())
    }

    /// Waits until the process ends. Fails if that takes more than `time`.
    pub fn wait_for_end(&mut self, time: Duration) -> Result<ExitStatus> {
        let begun = Instant::now();
        while self.is_running()? {
            ensure!(begun.elapsed() < time, "the server did not end within {time:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(self.child.wait()?)
    }

    /// Kills the process with -9, unless it is dead, and waits for its end.
    pub fn kill(&mut self) -> Result<()> {
        self.child.kill()?;
        Ok(self.child.wait().map(drop)?)
    }

    /// Sends a signal. After SIGSTOP it waits until all threads have stopped: only one thread takes
    /// the signal, and the others run until that one gets a processor.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal)?;
        if signal == Signal::STOP {
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), options))?;
        }
        Ok(())
    }

    /// The process is ours until it is waited for, so this number cannot become another's.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// How the process has ended, if it has.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// Whether the process has not ended by itself.
    pub fn is_running(&mut self) -> Result<bool> {
        Ok(self.ended()?.is_none())
    }

    /// Fails when the process has ended by itself.
    pub fn check_running(&mut self) -> Result<()> {
        self.ended()?.map_or(Ok(()), |status| bail!("the server ended by itself: {status}"))
    }

    /// Waits until flushes and compactions are over: the process takes almost no processor time.
    pub fn wait_until_idle(&self) -> Result<()> {
        const LOOK: Duration = Duration::from_millis(250);
        loop {
            let before = self.processor_seconds()?;
            std::thread::sleep(LOOK);
            if self.processor_seconds()? - before < 0.05 * LOOK.as_secs_f64() {
                return Ok(());
            }
        }
    }

    /// Processor time that the process and its children have taken, those that have ended included.
    pub fn processor_seconds(&self) -> Result<f64> {
        let ticks_a_second = f64::from(u32::try_from(rustix::param::clock_ticks_per_second())?);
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
        let _ = self.kill();
    }
}

/// Founds a cluster whose first store is to have this directory. A program of an earlier commit may
/// have no command for it: its server founds one by itself.
pub fn found(pinion: &Path, directory: &Path) -> Result<()> {
    if output(Command::new(pinion).args(["init", "--help"])).is_err() {
        return Ok(());
    }
    output(Command::new(pinion).args(["init", "--data-dir"]).arg(directory)).map(drop)
}

/// Founds a cluster with a file of settings, and returns its id.
pub fn found_with(pinion: &Path, directory: &Path, settings: &Path) -> Result<String> {
    let mut command = Command::new(pinion);
    command.args(["init", "--config"]).arg(settings).arg("--data-dir").arg(directory);
    Ok(output(&mut command)?.trim().to_owned())
}

/// The output of a command that must succeed. The error has its messages.
pub fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {}\n{said}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// A figure of a process's memory in KiB, from proc(5): `VmRSS:` is what it has resident, `VmHWM:`
/// the most that it has had.
pub fn memory_kib(process: u32, name: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse().ok());
    kib.context("the kernel does not say how much was resident")
}

/// `program` on one processor.
pub fn pinned(cpu: usize, program: &Path) -> Command {
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", &cpu.to_string()]).arg(program);
    command
}

/// Makes an empty folder, and removes what was there.
pub fn fresh(directory: &Path) -> Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    std::fs::create_dir_all(directory).with_context(|| directory.display().to_string())
}

/// A port that was free a moment ago.
pub fn free_port() -> Result<String> {
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    Ok(listener.local_addr()?.port().to_string())
}

/// The addresses in the line `ready store=1 listen=A,B`.
fn addresses(line: &str) -> Option<Vec<String>> {
    let fields = line.strip_prefix("ready ")?;
    let listen = fields.split(' ').find_map(|field| field.strip_prefix("listen="))?;
    Some(listen.split(',').map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_line_names_the_first_address() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo ready store=1 listen=127.0.0.1:20160,127.0.0.1:20161"]);
        assert_eq!(Server::start(&mut command).unwrap().1, "127.0.0.1:20160");
    }

    #[test]
    fn the_ready_line_names_every_core() {
        let found = addresses("ready store=1 listen=127.0.0.1:20160,127.0.0.1:20161").unwrap();
        assert_eq!(found, ["127.0.0.1:20160", "127.0.0.1:20161"]);
        assert_eq!(addresses("warning: not ready listen=x"), None);
    }

    #[test]
    fn processor_time_is_that_of_a_process_and_of_its_children() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 0 0 0 0 10 20 30 40 20 0 1 0 5";
        assert_eq!(format!("{:?}", ticks_of(stat).unwrap()), "[30.0, 70.0]");
        assert!(ticks_of("7 (a) S 1").is_err());
    }

    fn launch(script: &str) -> Server {
        Server::launch(Command::new("sh").args(["-c", script])).unwrap()
    }

    #[test]
    fn a_server_that_ends_before_it_is_ready_is_an_error() {
        let error = launch("exit 3").wait_until_ready(PATIENCE).unwrap_err();
        assert!(error.to_string().ends_with("exit status: 3"), "{error}");
    }

    #[test]
    fn a_server_is_stopped_cleanly_or_killed() {
        let script = "trap 'exit 0' TERM; echo ready store=1 listen=127.0.0.1:1; \
                      while true; do sleep 0.01; done";
        let mut server = launch(script);
        server.wait_until_ready(PATIENCE).unwrap();
        assert_eq!(server.addresses(), ["127.0.0.1:1"]);
        assert!(server.check_running().is_ok());
        assert!(server.stop().is_ok());
        let mut server = launch(script);
        server.kill().unwrap();
        assert!(server.check_running().is_err());
    }

    #[test]
    fn a_start_can_be_cut_short() {
        let mut starting = launch("exec sleep 1000");
        assert!(!starting.is_ready_within(Duration::from_millis(20)).unwrap());
        assert!(starting.wait_until_ready(Duration::ZERO).is_err());
        starting.kill().unwrap();
    }
}
