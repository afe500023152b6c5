//! The features on the command line. Single calls are the lines of a script of `pinion shell`.
//!
//! A command's time includes its start.

use super::feature::{Feature, Work};
use crate::clients::{PREFIX, Values};
use crate::cost::Cost;
use crate::server::{Server, pinned};
use crate::shell;
use crate::usage::{Usage, children_time, processor_time};
use anyhow::{Result, bail, ensure};
use std::fs::File;
use std::path::Path;
use std::process::Command;

/// The files in the folder of the commands.
const PAIRS: &str = "pairs.tsv";
const EXPORTED: &str = "exported.jsonl";
const SCRIPT: &str = "script";
const POSITION: &str = "position";
const PRINTED: &str = "printed";

/// `pinion` as the client of one store.
pub(super) struct CommandLine<'a> {
    pub(super) pinion: &'a Path,
    pub(super) address: &'a str,
    pub(super) cpu: usize,
    /// The commands run in this folder.
    pub(super) folder: &'a Path,
    pub(super) values: &'a Values,
}

impl CommandLine<'_> {
    /// `import` chooses its own batches, so it counts as doing a client's work. All other commands
    /// make one call at a time.
    pub(super) fn in_flight(feature: Feature) -> usize {
        if feature == Feature::BatchPut { feature.in_flight() } else { 1 }
    }

    /// Stores all pairs, as the kind of keys that the feature uses.
    pub(super) fn fill(&self, feature: Feature) -> Result<()> {
        let row = |(key, value): (String, &[u8])| format!("{key}\t{}\n", escaped(value));
        std::fs::write(self.folder.join(PAIRS), self.values.pairs().map(row).collect::<String>())?;
        let keys = if feature == Feature::Transaction { "txn" } else { "raw" };
        self.run(&format!("import {keys} --no-header --no-quotes --escapes {PAIRS}"))
    }

    /// The cost of one key.
    pub(super) fn measure(&self, work: Work, store: &Server) -> Result<Cost> {
        self.prepare(work)?;
        store.wait_until_idle()?;
        let store_before = processor_time(store.id())?;
        let client_before = children_time()?;
        let keys = self.perform(work)?;
        let client = children_time()?.saturating_sub(client_before);
        let server = processor_time(store.id())?.saturating_sub(store_before);
        let keys = f64::from(u32::try_from(keys)?);
        let [client_us, server_us] = [client, server].map(|it| it.as_secs_f64() * 1e6 / keys);
        Ok(Cost { usage: Usage { server_us, client_us, ..Usage::default() }, ..Cost::default() })
    }

    /// Makes the files that the measured commands read.
    fn prepare(&self, Work { feature, calls, .. }: Work) -> Result<()> {
        let pairs = self.values.pairs().cycle().take(calls);
        let script: String = pairs.filter_map(|(key, value)| lines(feature, &key, value)).collect();
        std::fs::write(self.folder.join(SCRIPT), script)?;
        match feature {
            Feature::BatchPut => self.export(),
            Feature::Watch => {
                // The measured watch continues from this position, so it misses no put.
                let position = self.folder.join(POSITION);
                if position.exists() {
                    std::fs::remove_file(position)?;
                }
                self.run(&watch(0))
            }
            _ => Ok(()),
        }
    }

    /// Runs the measured commands, and returns the number of their keys.
    fn perform(&self, Work { feature, calls, .. }: Work) -> Result<usize> {
        let script = format!("shell {SCRIPT}");
        let all = self.values.count();
        match feature {
            Feature::BatchGet => bail!("the command line has no batches of gets"),
            Feature::BatchPut => self.run(&format!("import raw {EXPORTED}")).map(|()| all),
            Feature::Export => self.export().map(|()| all),
            Feature::Scan => self.read(&format!("raw scan --prefix {PREFIX} --limit {all}"), all),
            Feature::Get | Feature::Transaction => self.read(&script, calls),
            Feature::Put | Feature::Swap | Feature::DeleteRange => {
                self.run(&script).map(|()| calls)
            }
            Feature::Lock => {
                (0..calls).try_for_each(|_| self.run("lock name -- true")).map(|()| calls)
            }
            Feature::Watch => {
                let mut watcher = Server::spawn(&mut self.printing(&watch(calls))?)?;
                self.run(&script)?;
                ensure!(watcher.wait_for_end(crate::server::PATIENCE)?.success(), "a watch failed");
                self.check_printed(calls)
            }
        }
    }

    fn export(&self) -> Result<()> {
        self.run(&format!("export raw --force --prefix {PREFIX} {EXPORTED}"))
    }

    fn run(&self, line: &str) -> Result<()> {
        shell::quietly(&mut self.command(line))
    }

    /// Runs a command that must print `count` values, and returns that number.
    fn read(&self, line: &str, count: usize) -> Result<usize> {
        shell::quietly(&mut self.printing(line)?)?;
        self.check_printed(count)
    }

    /// A missing key is no failure for a command, but it makes the output shorter.
    fn check_printed(&self, count: usize) -> Result<usize> {
        let bytes = usize::try_from(self.folder.join(PRINTED).metadata()?.len())?;
        let is_whole = bytes >= count * self.values.shape.value_bytes();
        ensure!(is_whole, "a command has printed only {bytes} bytes for {count} values");
        Ok(count)
    }

    fn printing(&self, line: &str) -> Result<Command> {
        let mut command = self.command(line);
        command.stdout(File::create(self.folder.join(PRINTED))?);
        Ok(command)
    }

    fn command(&self, line: &str) -> Command {
        let mut command = pinned(self.cpu, self.pinion);
        command.args(line.split(' ')).env("PINION_CONNECT", self.address).current_dir(self.folder);
        command
    }
}

fn watch(events: usize) -> String {
    format!("watch --prefix {PREFIX} --position-file {POSITION} --limit {events}")
}

/// The lines of the shell for one operation, if the feature is measured with a script.
fn lines(feature: Feature, key: &str, value: &[u8]) -> Option<String> {
    let quoted = || format!("\"{}\"", escaped(value));
    Some(match feature {
        Feature::Get => format!("raw get {key}\n"),
        Feature::Put | Feature::Watch => format!("raw put {key} {}\n", quoted()),
        Feature::Swap => format!("raw cas {key} {0} --expect {0}\n", quoted()),
        Feature::DeleteRange => format!("raw delete-range {key} {key}/\n"),
        Feature::Transaction => format!("begin\nget {key}\nput {key} {}\ncommit\n", quoted()),
        _ => return None,
    })
}

/// Bytes in the notation of the command line, without quotes or tabs.
fn escaped(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut text = String::new();
    for &byte in bytes {
        if (byte == b' ' || byte.is_ascii_graphic()) && byte != b'"' && byte != b'\\' {
            text.push(byte.into());
        } else {
            text.push_str("\\x");
            text.push(DIGITS[usize::from(byte >> 4)].into());
            text.push(DIGITS[usize::from(byte & 15)].into());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_one_word_of_a_script() {
        let line = lines(Feature::Put, "k", b"a \"\\\t\n\xfe").unwrap();
        assert_eq!(line, "raw put k \"a \\x22\\x5c\\x09\\x0a\\xfe\"\n");
    }
}
