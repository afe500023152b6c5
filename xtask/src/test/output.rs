//! Shows the output of test steps that run side by side.

use crate::shell;
use anyhow::{Context as _, Result};
use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const READ_EVERY: Duration = Duration::from_millis(100);

/// Runs `command`, prints each line of both of its streams after `label`, and passes the line to
/// `each`. Returns whether the command has succeeded.
///
/// The streams go to a file. A pipe would stay open as long as any server of a failed test runs.
pub(super) fn watch(label: &str, mut command: Command, mut each: impl FnMut(&str)) -> Result<bool> {
    let begun = Instant::now();
    let file = tempfile::NamedTempFile::new()?;
    let mut reader = file.reopen()?;
    let writer = file.into_file();
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    let spawned = command.spawn();
    let mut child = spawned.with_context(|| format!("cannot run `{}`", shell::show(&command)))?;
    let prefix = if label.is_empty() { String::new() } else { format!("{label:>8} | ") };
    let mut unread = Vec::new();
    loop {
        std::thread::sleep(READ_EVERY);
        let status = child.try_wait()?;
        reader.read_to_end(&mut unread)?;
        let end = match status {
            Some(_) => unread.len(),
            None => unread.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1),
        };
        // The lock keeps the lines of a failure together.
        let mut stdout = std::io::stdout().lock();
        for line in String::from_utf8_lossy(unread.drain(..end).as_slice()).lines() {
            writeln!(stdout, "{prefix}{line}")?;
            each(line);
        }
        if let Some(status) = status {
            writeln!(stdout, "{prefix}the step took {} s", begun.elapsed().as_secs())?;
            return Ok(status.success());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Pid, Signal, kill_process};

    #[test]
    fn lines_arrive_whole_and_a_process_that_is_left_running_holds_up_nothing() {
        let script = "sleep 1000 & echo $!; printf o; sleep 0.3; echo ne >&2; printf last; exit 1";
        let mut lines = Vec::new();
        let each = |line: &str| lines.push(line.to_owned());
        assert!(!watch("example", shell::command("sh", ["-c", script]), each).unwrap());
        kill_process(Pid::from_raw(lines[0].parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        assert_eq!(lines[1..], ["one", "last"]);
    }
}
