//! Where settings come from, and how they are printed.
//!
//! The functions that read and write TOML are inline. So their large code is compiled by their only
//! caller, the command line, which is not optimised.

use super::Config;
use anyhow::{Context, Result, bail};
use std::path::Path;

/// All settings with their documentation and their defaults.
const TEMPLATE: &str = include_str!("template.toml");

impl Config {
    /// Reads a configuration file.
    #[inline]
    pub fn from_file(path: &Path) -> Result<Self> {
        let text = pinion_common::lines::read_text(path)?;
        Self::from_toml(&text).with_context(|| format!("{}", path.display()))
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

    /// The settings as a file with documentation, to be read back.
    #[inline]
    pub fn documented(&self) -> Result<String> {
        let values = toml::Table::try_from(self)?;
        let mut section = String::new();
        let mut text = String::new();
        for line in TEMPLATE.lines() {
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                name.clone_into(&mut section);
            }
            match line.split_once(" = ") {
                Some((key, _)) if !line.starts_with('#') => {
                    let table = match section.as_str() {
                        "" => Some(&values),
                        name => values.get(name).and_then(toml::Value::as_table),
                    };
                    let value = table
                        .and_then(|table| table.get(key))
                        .with_context(|| format!("no setting {key}"))?;
                    text.extend([key, " = ", &value.to_string(), "\n"]);
                }
                // A setting without a default stands there as a comment.
                Some((key, _))
                    if section.is_empty() && values.contains_key(key.trim_start_matches('#')) =>
                {
                    let key = key.trim_start_matches('#');
                    text.extend([key, " = ", &values[key].to_string(), "\n"]);
                }
                _ => {
                    text.push_str(line);
                    text.push('\n');
                }
            }
        }
        Ok(text)
    }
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
            memory: pinion_common::size::Size(3 << 30),
            join: "192.0.2.7:20160,store-2.example:20160".parse().unwrap(),
            ..Config::default()
        };
        let text = config.documented().unwrap();
        assert_eq!(Config::from_toml(&text).unwrap(), config);
        assert!(text.contains("memory = \"3G\"") && text.contains("# What is logged"));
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
