//! Where settings come from, and how they are printed.

use super::{Config, Cpus, spelling};
use crate::cli::server::ServerArguments;
use anyhow::{Context, Result, bail};
use std::path::Path;
use std::str::FromStr;

/// All settings with their documentation and their defaults.
const TEMPLATE: &str = include_str!("template.toml");

impl Config {
    /// The settings that flags, environment and file make together. They are not checked yet.
    pub(crate) fn from_arguments(arguments: &ServerArguments) -> Result<Self> {
        let mut config = match &arguments.config {
            Some(path) => Self::from_file(path)?,
            None => Self::default(),
        };
        if let Some(data_dir) = &arguments.data_dir {
            config.data_dir.clone_from(data_dir);
        }
        if let Some(listen) = &arguments.listen {
            config.listen = spelling::resolve(listen)?;
        }
        if let Some(host) = &arguments.advertise {
            config.advertise = Some(host.clone());
        }
        if let Some(status) = &arguments.status {
            config.status = Some(spelling::resolve(status)?);
        }
        config.status_keys = arguments.status_keys.unwrap_or(config.status_keys);
        config.certs = arguments.certs.clone().or(config.certs);
        if let Some(token) = &arguments.join_token {
            config.join_token = Some(token.parse().context("--join-token")?);
        }
        if let Some(join) = &arguments.join {
            config.join = join.parse().map_err(anyhow::Error::msg).context("--join")?;
        }
        if let Some(cores) = arguments.cores {
            if cores == 0 {
                bail!("--cores 0: a store has at least one core");
            }
            config.cores = usize::from(cores);
        }
        if let Some(cpus) = &arguments.cpus {
            config.cpus = Cpus::from_str(cpus).map_err(anyhow::Error::msg).context("--cpus")?;
        }
        if let Some(io) = arguments.io {
            config.io = io;
        }
        if let Some(memory) = &arguments.memory {
            config.memory = memory.parse().map_err(anyhow::Error::msg).context("--memory")?;
        }
        if let Some(level) = &arguments.log_level {
            config.log_level =
                spelling::choose(level).map_err(anyhow::Error::msg).context("--log-level")?;
        }
        if let Some(format) = arguments.log_format {
            config.log_format = format;
        }
        Ok(config)
    }

    fn from_file(path: &Path) -> Result<Self> {
        let text = crate::lines::read_text(path)?;
        Self::from_toml(&text).with_context(|| format!("{}", path.display()))
    }

    /// Demands that the settings are good; the error names all that are not.
    pub(crate) fn checked(self) -> Result<Self> {
        let problems = self.problems();
        match problems.is_empty() {
            true => Ok(self),
            false => bail!("these settings can't be used:\n  {}", problems.join("\n  ")),
        }
    }

    /// The settings as a file with documentation, to be read back.
    pub(crate) fn documented(&self) -> Result<String> {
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
    fn what_is_printed_reads_back() {
        let config = Config {
            cores: 3,
            memory: super::super::size::Size(3 << 30),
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
        ] {
            assert_eq!(read(spelled), read(plain));
        }
        let named = read("listen = 'localhost:7'\nstatus = 'localhost:7'");
        assert!(named.listen.ip().is_loopback() && named.status == Some(named.listen));
        for wrong in ["memory = -1", "memory = 1.5", "log_level = 'loud'", "listen = 'localhost'"] {
            assert!(Config::from_toml(wrong).unwrap_err().to_string().contains("line 1"));
        }
    }

    #[test]
    fn flags_win_over_the_default() {
        let arguments =
            ServerArguments { cores: Some(4), memory: Some("2G".into()), ..Default::default() };
        let config = Config::from_arguments(&arguments).unwrap();
        assert_eq!((config.cores, config.memory.to_string().as_str()), (4, "2G"));
        assert!(
            Config::from_arguments(&ServerArguments { cores: Some(0), ..Default::default() })
                .is_err()
        );
    }
}
