//! Where settings come from, and how they are printed.
//!
//! The functions that read and write TOML are inline. So their large code is compiled by their only
//! caller, the command line, which is not optimised.

use super::Config;
use super::spelling::{UnresolvedName, is_at_name};
use anyhow::{Context, Result, anyhow, bail};
use std::path::Path;

/// All settings with their documentation and their defaults.
const TEMPLATE: &str = include_str!("template.toml");
/// Settings that `config print` of 0.5.0 has written into users' files, and that no longer exist.
const REMOVED: [&str; 3] = ["archive_checksums", "value_frames", "value_records"];
/// The line that it has written for the default of its reads.
const OLD_READS: &str = "reads = \"lease\"";

impl Config {
    /// Reads a configuration file.
    #[inline]
    pub fn from_file(path: &Path) -> Result<Self> {
        let text = pinion_console::lines::read_text(path)?;
        Self::from_toml(&text)
            .map_err(|error| match is_at_name(&error, &text) {
                true => anyhow::Error::new(UnresolvedName(error.into())),
                false => explain(error, path, &text),
            })
            .with_context(|| format!("{}", path.display()))
    }

    /// Demands that the settings are good; the error names all that are not.
    pub fn checked(self) -> Result<Self> {
        let problems = self.problems();
        self.unless(&problems)
    }

    /// The same for a store that is to listen on its ports.
    pub fn checked_for_start(self) -> Result<Self> {
        let problems: Vec<_> = self.problems().into_iter().chain(self.port_problem()).collect();
        self.unless(&problems)
    }

    /// Returns the settings, or an error with all `problems`.
    pub fn unless(self, problems: &[String]) -> Result<Self> {
        match problems.is_empty() {
            true => Ok(self),
            false => bail!("these settings can't be used:\n  {}", problems.join("\n  ")),
        }
    }

    /// The settings as a file with documentation, to be read back. Defaults are commented out, so
    /// that the file does not keep them when a later release changes them.
    #[inline]
    pub fn documented(&self) -> Result<String> {
        let values = toml::Table::try_from(self)?;
        let defaults = toml::Table::try_from(Self::default())?;
        let mut section = None;
        let mut text = String::new();
        for line in TEMPLATE.lines() {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                section = Some(name);
            }
            // The template shows an example of a setting that is unset by default, as `#key = …`.
            let setting = line.split_once(" = ").map(|(key, _)| key.trim_start_matches('#'));
            match setting.and_then(|key| Some((key, value_of(&values, section, key)?))) {
                Some((key, value)) => {
                    let is_default = value_of(&defaults, section, key) == Some(value);
                    let mark = if is_default { "#" } else { "" };
                    text.extend([mark, key, " = ", &value.to_string()]);
                }
                None => text.push_str(line),
            }
            text.push('\n');
        }
        Ok(text)
    }
}

#[inline]
fn value_of<'a>(all: &'a toml::Table, section: Option<&str>, key: &str) -> Option<&'a toml::Value> {
    match section {
        Some(name) => all.get(name)?.get(key),
        None => all.get(key),
    }
}

/// Replaces the error for a removed setting with the command that deletes all of them. Such a file
/// is from 0.5.0, so the command also deletes that release's default for reads.
fn explain(error: toml::de::Error, path: &Path, text: &str) -> anyhow::Error {
    let is_named = |name: &&str| error.message().starts_with(&format!("unknown field `{name}`"));
    let Some(name) = REMOVED.into_iter().find(is_named) else { return error.into() };
    let mut names = REMOVED.join(", ");
    let mut pattern = format!(r"^\s*(\w+\.)?({}) *=", REMOVED.join("|"));
    if text.lines().any(|line| line.starts_with(OLD_READS)) {
        names = format!(
            "{names}, and {OLD_READS}, with which a paused machine can return stale values"
        );
        pattern = format!("^{OLD_READS}|{pattern}");
    }
    anyhow!(
        "the setting {name} no longer exists, because stores always use that format. This command \
         deletes the lines of {names}: sed -i --follow-symlinks -E '/{pattern}/d' {}",
        path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_template_is_the_default() {
        assert_eq!(Config::from_toml(TEMPLATE).unwrap(), Config::default());
    }

    #[test]
    fn every_number_and_boolean_may_be_quoted() {
        let quoted = TEMPLATE.lines().map(|line| match line.split_once(" = ") {
            Some((key, value)) => format!("{key} = '{}'\n", value.trim_matches('"')),
            None => format!("{line}\n"),
        });
        assert_eq!(Config::from_toml(&quoted.collect::<String>()).unwrap(), Config::default());
    }

    #[test]
    fn what_is_printed_reads_back() {
        let config = Config {
            cores: 3,
            memory: pinion_console::size::Size(3 << 30),
            join: "192.0.2.7:20160,store-2.example:20160".parse().unwrap(),
            ..Config::default()
        };
        let text = config.documented().unwrap();
        assert_eq!(Config::from_toml(&text).unwrap(), config);
        assert!(text.contains("memory = \"3G\"") && text.contains("# What is logged"));
    }

    #[test]
    fn only_settings_that_differ_from_their_defaults_are_printed_without_a_comment_sign() {
        let config = Config::from_toml("replicas = 3\nadvertise = 'a'\nscrub.rate = '1M'").unwrap();
        let text = config.documented().unwrap();
        let set: Vec<_> =
            text.lines().filter(|line| line.starts_with(char::is_alphabetic)).collect();
        assert_eq!(set, ["advertise = \"a\"", "rate = \"1M\""]);

        // A user who removes the sign gets the default, in the right section.
        let text = Config::default().documented().unwrap();
        assert!(text.contains("\n#reads = \"quorum\"\n"));
        assert_eq!(text.lines().count(), TEMPLATE.lines().count());
        for (printed, line) in text.lines().zip(TEMPLATE.lines()) {
            assert_eq!(printed.trim_start_matches('#'), line.trim_start_matches('#'));
        }
    }

    #[test]
    fn the_file_takes_the_usual_spellings() {
        let read = |text: &str| Config::from_toml(text).unwrap();
        for (spelled, plain) in [
            ("memory = 2147483648", "memory = '2G'"),
            ("memory = 2e9", "memory = '2000000000'"),
            ("log_level = 'WARNING'", "log_level = 'warn'"),
            ("log_format = 'Json'", "log_format = 'json'"),
            ("io = 'Portable'", "io = 'portable'"),
            ("cpus = 'None'", "cpus = 'none'"),
            ("cpus = [0, '2-3']", "cpus = '0,2,3'"),
            ("join = ['a:1', 'b:2']", "join = 'a:1,b:2'"),
            ("join = []", ""),
            ("labels = ['zone=a', 'rack=7']", "labels = 'zone=a,rack=7'"),
            ("[labels]\nzone = 'a'\nrack = 7", "labels = 'zone=a,rack=7'"),
            ("ticker = ' False'", "ticker = false"),
            ("raft.reads = 'Lease'", "raft.reads = 'lease'"),
        ] {
            assert_eq!(read(spelled), read(plain));
        }
        let named = read("listen = 'localhost:7'\nstatus = 'localhost:7'");
        assert!(named.listen.ip().is_loopback() && named.status_address() == named.listen);
        for wrong in [
            "memory = -1",
            "memory = 1.5",
            "log_level = 'loud'",
            "listen = 'localhost'",
            "cores = '-1'",
            "cores = '1.000'",
            "cores = 'true'",
            "ticker = ''",
            "cpus = 2",
            "cpus = []",
            "join = [['a:1']]",
            "labels.zone = 'a,b=c'",
            "labels.version = 1.10",
        ] {
            assert!(Config::from_toml(wrong).unwrap_err().to_string().contains("line 1"));
        }
    }
}
