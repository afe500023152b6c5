//! Clusters of real stores on this machine, each a process, mostly of one core.

use crate::server::{Server, found, output};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const WAIT_MAX: Duration = Duration::from_mins(1);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// A server process and its address.
pub type Store = (Server, String);

/// Waits until every region of a cluster of `count` stores has its leader and all its voters.
pub fn wait_until_whole(pinion: &Path, address: &str, count: usize) -> Result<()> {
    wait("the stores are a whole cluster", || is_whole(pinion, address, count))
}

/// Starts a store. A new one joins the cluster of the store at `join`, or founds one, which
/// splits no region by load.
pub fn start_one(
    pinion: &Path,
    directory: &Path,
    join: Option<&str>,
    more: &[&str],
) -> Result<Store> {
    start_with_cores(pinion, "1", directory, join, more)
}

/// The same with so many cores.
pub fn start_with_cores(
    pinion: &Path,
    cores: &str,
    directory: &Path,
    join: Option<&str>,
    more: &[&str],
) -> Result<Store> {
    let is_new_cluster = join.is_none() && !directory.exists();
    if is_new_cluster {
        found(pinion, directory)?;
    }
    let mut command = server_command(pinion, cores, directory);
    command.args(more);
    if let Some(address) = join {
        command.args(["--join", address]);
    }
    let (server, address) = Server::start(&mut command)?;
    if is_new_cluster {
        keep_regions(pinion, &address)?;
    }
    Ok((server, address))
}

/// The command of a store with so many unpinned cores, without its addresses.
fn server_command(pinion: &Path, cores: &str, directory: &Path) -> Command {
    let mut command = Command::new(pinion);
    command.args(["server", "--cores", cores, "--cpus", "none"]).env("PINION_LOG_LEVEL", "warn");
    command.arg("--data-dir").arg(directory);
    command
}

/// What `pinion cluster` prints of every region, as JSON.
pub fn regions(pinion: &Path, address: &str) -> Result<Vec<Value>> {
    let mut command = Command::new(pinion);
    let printed =
        output(command.args(["cluster", "--connect", address, "--output", "json", "regions"]))?;
    Ok(printed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Switches splits by load off, for a benchmark of a given number of regions. A program of an
/// earlier commit makes none.
pub fn keep_regions(pinion: &Path, address: &str) -> Result<()> {
    if output(Command::new(pinion).args(["cluster", "hot", "--help"])).is_err() {
        return Ok(());
    }
    let set = ["cluster", "--connect", address, "config", "set", "split_by_load", "off"];
    output(Command::new(pinion).args(set)).map(drop)
}

/// Splits the transactional keys of `pinion bench txn` at these first digits.
pub fn split(pinion: &Path, address: &str, digits: &str) -> Result<()> {
    split_with(pinion, address, digits, &["--txn"])
}

/// The same for the raw keys of `pinion bench raw`.
pub fn split_raw(pinion: &Path, address: &str, digits: &str) -> Result<()> {
    split_with(pinion, address, digits, &[])
}

fn split_with(pinion: &Path, address: &str, digits: &str, options: &[&str]) -> Result<()> {
    let mut command = Command::new(pinion);
    command.args(["cluster", "--connect", address, "split"]).args(options);
    command.args(digits.chars().map(|digit| format!("user{digit}")));
    output(&mut command).map(drop)
}

fn is_whole(pinion: &Path, address: &str, count: usize) -> bool {
    regions(pinion, address)
        .is_ok_and(|regions| regions.iter().all(|region| has_voters(region, count.min(3))))
}

/// Whether a region has a leader and so many peers, all of which have its data.
pub fn has_voters(region: &Value, count: usize) -> bool {
    let number = |name: &str| region[name].as_array().map(Vec::len);
    region["has_leader"] == true
        && number("peers") == Some(count)
        && number("peers_pending") == Some(0)
}

/// Waits until something holds; an error if that takes long.
pub fn wait(what: &str, mut holds: impl FnMut() -> bool) -> Result<()> {
    let deadline = Instant::now() + WAIT_MAX;
    while !holds() {
        ensure!(Instant::now() < deadline, "it took too long until {what}");
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_has_its_voters_when_nothing_is_missing() {
        let region = |peers: &str, pending: &str, leads: bool| {
            let text =
                format!(r#"{{"has_leader":{leads},"peers":{peers},"peers_pending":{pending}}}"#);
            serde_json::from_str::<Value>(&text).unwrap()
        };
        assert!(has_voters(&region("[{},{},{}]", "[]", true), 3));
        assert!(!has_voters(&region("[{},{}]", "[]", true), 3));
        assert!(!has_voters(&region("[{},{},{}]", "[7]", true), 3));
        assert!(!has_voters(&region("[{},{},{}]", "[]", false), 3));
        assert!(!has_voters(&Value::Null, 3));
    }
}
