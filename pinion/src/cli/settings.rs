//! Turns the options of a store into its settings.

use super::server::ServerArguments;
use anyhow::{Context, Result, bail};
use pinion_console::exit;
use pinion_store::config::{Config, Cpus, spelling};
use pinion_store::server::security::passes_over_certs;
use std::str::FromStr;

impl ServerArguments {
    /// The settings that flags, environment and file make together. They are not checked yet.
    pub(crate) fn settings(&self) -> Result<Config> {
        self.settings_over(match &self.config {
            Some(path) => Config::from_file(path)?,
            None => Config::default(),
        })
    }

    /// The same for a file that is read already.
    pub(crate) fn settings_over(&self, mut config: Config) -> Result<Config> {
        if let Some(data_dir) = &self.data_dir {
            config.data_dir.clone_from(data_dir);
        }
        if let Some(listen) = &self.listen {
            config.listen = spelling::resolve(listen)?;
        }
        config.insecure = self.insecure.unwrap_or(config.insecure);
        if let Some(host) = &self.advertise {
            config.advertise = Some(host.clone());
        }
        if let Some(status) = &self.status {
            config.status = Some(status.parse()?);
        }
        config.status_keys = self.status_keys.unwrap_or(config.status_keys);
        config.certs = self.certs.clone().or(config.certs);
        if let Some(token) = &self.join_token {
            config.join_token = Some(token.parse().context("--join-token")?);
        }
        if let Some(join) = &self.join {
            config.join = join.parse().map_err(anyhow::Error::msg).context("--join")?;
        }
        if let Some(labels) = &self.labels {
            config.labels = labels.parse().map_err(anyhow::Error::msg).context("--labels")?;
        }
        if let Some(cores) = self.cores {
            if cores == 0 {
                bail!("--cores 0: a store has at least one core");
            }
            config.cores = usize::from(cores);
        }
        if let Some(cpus) = &self.cpus {
            config.cpus = Cpus::from_str(cpus).map_err(anyhow::Error::msg).context("--cpus")?;
        }
        if let Some(io) = self.io {
            config.io = io;
        }
        if let Some(memory) = &self.memory {
            config.memory = memory.parse().map_err(anyhow::Error::msg).context("--memory")?;
        }
        if let Some(level) = &self.log_level {
            config.log_level =
                spelling::choose(level).map_err(anyhow::Error::msg).context("--log-level")?;
        }
        if let Some(format) = self.log_format {
            config.log_format = format;
        }
        Ok(config)
    }

    /// The settings of a start. It refuses a `--certs` that the store would not use.
    pub(crate) fn settings_for_start(&self) -> Result<Config> {
        let config = self.settings()?;
        if passes_over_certs(&config) {
            let why = "names the folder of a user, and the store needs a certificate of its own: \
                       leave it out, or name the store's folder";
            self.given.refuse(&["certs"], why)?;
        }
        Ok(config)
    }
}

/// The exit status after settings were refused. A service manager takes [`exit::USAGE`] as final.
pub(crate) fn refusal_status(error: &anyhow::Error) -> u8 {
    if error.is::<spelling::UnresolvedName>() { exit::ERROR } else { exit::USAGE }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_win_over_the_default() {
        let arguments =
            ServerArguments { cores: Some(4), memory: Some("2G".into()), ..Default::default() };
        let config = arguments.settings().unwrap();
        assert_eq!((config.cores, config.memory.to_string().as_str()), (4, "2G"));
        assert!(ServerArguments { cores: Some(0), ..Default::default() }.settings().is_err());
    }
}
