//! Finds what a start would refuse, and changes nothing.

use super::preflight::{Preflight, unreachable};
use super::{data_dir, listener, security};
use crate::config::Config;
use anyhow::Result;
use pinion_runtime::executor;
use pinion_shard::ShardError;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use std::io;
use std::path::Path;

/// Why a start would be refused.
pub struct Refusals {
    /// No machine could start a store with these settings.
    pub anywhere: Vec<String>,
    /// This machine lacks something: a processor, an address, a certificate, or a limit.
    pub here: Vec<String>,
}

/// Returns why a start would be refused. It only warns of what may change before the start: a port
/// in use, or a cluster that is not founded yet.
pub fn refusals(config: &Config) -> Refusals {
    // The default number of cores depends on the machine, and is at least one.
    let smallest = Config { cores: config.cores.max(1), ..config.clone() };
    let mut anywhere = config.problems_anywhere();
    anywhere.extend(smallest.port_problem());
    if !anywhere.is_empty() {
        // The checks of the machine need valid settings.
        return Refusals { anywhere, here: config.processor_problem().into_iter().collect() };
    }
    let mut here: Vec<_> = config.processor_problem().into_iter().collect();
    here.extend(config.port_problem());
    let checks = [
        Preflight::of(config).map(drop),
        listener::check(config),
        check_directory(config),
        security::check(config),
    ];
    here.extend(checks.into_iter().filter_map(Result::err).map(|why| format!("{why:#}")));
    Refusals { anywhere, here }
}

/// Checks that the directory is a member's, or that the store can join with it.
fn check_directory(config: &Config) -> Result<()> {
    let directory = config.data_dir.clone();
    if directory.as_os_str().is_empty() {
        return check_join(config);
    }
    warn_if_unwritable(&directory);
    let is_member = executor::Io::Portable.block_on(async move {
        anyhow::Ok(
            data_dir::is_used(&directory).await? && data_dir::is_of_a_member(&directory).await,
        )
    })?;
    let is_denied = |error: &io::Error| error.kind() == io::ErrorKind::PermissionDenied;
    match is_member {
        Ok(true) => {}
        Ok(false) if config.join.is_empty() => log::warn!("{}", ShardError::NoCluster),
        Ok(false) => check_join(config)?,
        // The store may run as another user.
        Err(error) if error.downcast_ref().is_some_and(is_denied) => log::warn!("{error:#}"),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// This is no refusal, because the store may run as another user.
fn warn_if_unwritable(directory: &Path) {
    let mut tried = directory.ancestors().map(|path| (path, access(path, Access::WRITE_OK)));
    if let Some((path, Err(error))) = tried.find(|(_, allowed)| *allowed != Err(Errno::NOENT)) {
        log::warn!("this user cannot write to {}: {error}", path.display());
    }
}

/// The refusals of a new store's join that need no other store.
fn check_join(config: &Config) -> Result<()> {
    if config.join.is_empty() {
        return Ok(());
    }
    if let Some(why) = unreachable(config) {
        anyhow::bail!("a new store cannot join, because {why}");
    }
    let own = listener::advertised(config, &[config.listen]);
    if config.join.0.iter().all(|store| own.contains(store)) {
        log::warn!("join names only this store's own address: it starts only after `pinion init`");
    }
    Ok(())
}
