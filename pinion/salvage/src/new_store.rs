//! Makes a store of the salvaged backup: founds a cluster, serves it in this process, and restores.

use crate::destination::Staging;
use crate::{Salvaged, now_ms};
use anyhow::{Context as _, anyhow};
use pinion_backup::{Destination, Error, RestoreOptions};
use pinion_client::{Cluster, Options};
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::size::Size;
use pinion_console::text::printable;
use pinion_security::{Credentials, Folder};
use pinion_store::certs::Signer;
use pinion_store::config::{Config, Io};
use pinion_store::server::{self, Process, TemporaryStore};
use pinion_types::StoreId;
use std::net::SocketAddr;
use std::path::Path;

/// The memory of the store, unless its settings name another.
const MEMORY: Size = Size(256 << 20);

/// The settings of the store while it is filled. Only the given ones that shape its data count.
pub(crate) fn settings(given: Config) -> Result<Config, Failure> {
    let Config { log, tree, region, limits, memory, .. } = given;
    let memory = if memory.0 == 0 { MEMORY } else { memory };
    let (cores, io) = (1, Io::Portable);
    let config =
        Config { cores, io, memory, log, tree, region, limits, ..TemporaryStore::config(None) };
    config.checked().map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))
}

/// Returns how many keys the store has, and the id of its cluster.
pub(crate) fn make(
    mut config: Config,
    staging: &Staging,
    salvaged: &mut Salvaged,
) -> anyhow::Result<(u64, u64)> {
    let directory = staging.store();
    config.data_dir.clone_from(&directory);
    let mut credentials = Credentials::default();
    if salvaged.is_secure {
        // No other user of the machine may reach the keys meanwhile.
        let admin = staging.folder("admin");
        std::fs::create_dir(&directory)?;
        Signer::open_or_create(&Folder::new(&admin))?.secure(&directory, StoreId(1), &[])?;
        credentials = Credentials::open(&admin)?;
    }
    let cluster = server::found(&config, Some(salvaged.bound_ms).filter(|ms| *ms > now_ms()))?;
    let backup = staging.backup();
    let (keys, refused) = serve(&config, move |address| {
        let work = async move { Box::pin(restore(address, credentials, &backup)).await };
        Io::Portable.for_executor().block_on(work)?
    })?;
    if let Some(why) = refused {
        salvaged.report.note(&format!("some rules and settings are left out: {why}"))?;
    }
    if salvaged.is_secure {
        server::security::mark(&directory)?;
        std::fs::remove_dir_all(directory.join("certs"))?;
    }
    Ok((keys, cluster))
}

/// Runs the store while `work` does.
fn serve<T>(
    config: &Config,
    work: impl FnOnce(SocketAddr) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let ((stop, stopped), (tell, ready)) = (flume::bounded::<()>(0), flume::bounded(1));
    std::thread::scope(|scope| {
        let store = scope.spawn(move || {
            let stopped = Box::pin(async move {
                let _ = stopped.recv_async().await;
                "the salvage has ended"
            });
            let announce = Box::new(move |_: &str, addresses: &[SocketAddr], _| {
                let _ = tell.send(addresses[0]);
            });
            server::run(config, Process::Foreign, stopped, announce)
        });
        let done = ready.recv().context("the new store did not start").and_then(work);
        drop(stop);
        store
            .join()
            .map_err(|_| anyhow!("the new store has panicked"))?
            .context("the new store")?;
        done
    })
}

/// Returns how many keys were written, and why the store has refused a rule or a setting.
async fn restore(
    address: SocketAddr,
    credentials: Credentials,
    backup: &Path,
) -> anyhow::Result<(u64, Option<String>)> {
    let cluster = Cluster::connect_with(&[address], Options::default(), credentials).await?;
    // The quotas come with the users, even if there is none and the settings are refused.
    let (backup, options) = (Destination::existing(backup)?, RestoreOptions::default().users(true));
    let (mut restored, mut refused) =
        (pinion_backup::restore(&cluster, &backup, &options, &drop).await, None);
    if let Err(error @ Error::Configuration { .. }) = &restored {
        refused = Some(error.to_string());
        restored = pinion_backup::restore(&cluster, &backup, &options.settings(false), &drop).await;
    }
    let restored = restored.map_err(|error| {
        let advice = match error {
            Error::TooLarge { .. } => "; pass the old store's settings with --config",
            _ => "; --backup needs no store, and less room",
        };
        anyhow!("cannot fill the new store: {}{advice}", printable(error.to_string().as_bytes()))
    })?;
    Ok((restored.keys, refused))
}
