//! Callers that do harm, at the lowest priority.

use crate::server::Server;
use crate::shell;
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::operations_per_second;
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

/// How long a caller asks before it is looked at, or stops reading.
const ASKS_FOR: Duration = Duration::from_secs(1);

/// Makes connections whose other end is gone without a word: a socket in repair mode (`TCP_REPAIR`,
/// 19) closes without telling anybody.
const HALF_OPEN: &str = "
import socket, sys
host, port = sys.argv[1].rsplit(':', 1)
for _ in range(int(sys.argv[2])):
    caller = socket.create_connection((host, int(port)))
    caller.setsockopt(socket.IPPROTO_TCP, 19, 1)
    caller.close()
";

/// The same command at the lowest priority. A process's own priority counts only within its session
/// (sched(7), "The autogroup feature"), and the kernel's threads that end writes are outside. So
/// the command gets a session of its own, with the lowest priority too.
pub(super) fn nice(command: &Command) -> Command {
    let lowered = r#"[ -e /proc/self/autogroup ] && echo 19 >/proc/self/autogroup
        exec setpriv --pdeathsig KILL chrt --idle 0 "$@""#;
    let mut nice = shell::command("setsid", ["sh", "-c", lowered, "sh"]);
    nice.arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    nice
}

/// A command that goes on until what is returned is dropped. What it prints is not shown.
pub(super) fn keep_running(command: &Command) -> Result<Server> {
    let mut command = nice(command);
    let mut caller = Server::spawn(command.stdout(std::process::Stdio::null()))?;
    std::thread::sleep(ASKS_FOR);
    ensure!(caller.is_running()?, "`{command:?}` has ended");
    Ok(caller)
}

/// A command that stops after a second, and reads no answer any more.
pub(super) fn stop_reading(command: &Command) -> Result<Server> {
    let caller = keep_running(command)?;
    shell::output(&mut shell::command("kill", ["-STOP", &caller.id().to_string()]))?;
    Ok(caller)
}

/// Connections that say nothing, as many of these as the store takes.
pub(super) fn idle(address: &str, count: usize) -> Result<Vec<TcpStream>> {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("more open files")?;
    let connections: Vec<_> = (0..count).map_while(|_| TcpStream::connect(address).ok()).collect();
    ensure!(connections.len() == count, "only {} connections were made", connections.len());
    Ok(connections)
}

/// Connections whose other end is gone.
pub(super) fn half_open(address: &str, count: usize) -> Result<()> {
    let count = count.to_string();
    shell::output(&mut shell::command("python3", ["-c", HALF_OPEN, address, &count])).map(drop)
}

/// How many operations a second a command has done.
pub(super) fn rate(command: &Command) -> Result<f64> {
    operations_per_second(&shell::output(&mut nice(command))?)
}
