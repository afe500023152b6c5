//! `pinion salvage`: saves the keys of a stopped store, whatever is left of it.
//!
//! 1. `source` locks the directory, and `tables` checks every table in it.
//! 2. `regions` reads what the logs and manifests still say, and `writes` the logs' commands.
//! 3. `plan` decides which parts of the tables count, and `replay` adds the logs' writes.
//! 4. `copy` writes the newest version of each key to a backup; `txn` decides about locks.
//! 5. `new_store` restores that backup, unless the backup is the result.
//!
//! The `report` names what may be wrong, with the help of `lost_writes`, and the `destination`
//! shows only a whole result.
//!
//! This crate is internal to Pinion. Its interface is unstable, and may change in any release.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the files are real, and no core reads them"
)]

mod copy;
mod destination;
mod lost_writes;
mod new_store;
mod plan;
mod ranges;
mod regions;
mod replay;
mod report;
mod source;
mod system;
mod tables;
mod txn;
mod writes;

pub use report::{FILE_NAME as REPORT_NAME, Findings, Outcome, Report};

use destination::Staging;
use pinion_backup::{Assembly, Destination, EncryptionKey, Summary};
use pinion_console::text::printable;
use pinion_runtime::wall_clock;
use pinion_store::config::{Config, Io};
use pinion_types::Timestamp;
use source::Source;
use std::path::Path;
use system::System;

/// What to salvage, and into what.
pub struct Options<'a> {
    /// The data directory of a stopped store.
    pub source: &'a Path,
    /// A new or empty directory.
    pub destination: &'a Path,
    /// Whether the result is a backup, and not a store.
    pub backup: bool,
    /// Whether the new store needs certificates in any case.
    pub secure: bool,
    /// The first of these encrypts the backup.
    pub keys: Vec<EncryptionKey>,
    /// The new store's settings.
    pub config: Config,
}

/// What the source has given.
struct Salvaged {
    backup: Summary,
    /// No timestamp of the source is as late as this millisecond.
    bound_ms: u64,
    has_users: bool,
    is_secure: bool,
    report: Report,
}

/// Salvages a directory. The calling thread does the work.
pub fn run(options: Options<'_>) -> anyhow::Result<(Outcome, Report)> {
    let config = (!options.backup).then(|| new_store::settings(options.config)).transpose()?;
    let source = Source::open(options.source)?;
    let mut staging = Staging::new(options.destination, &source)?;
    let report = Report::create(&staging.report())?;
    let folder = staging.backup();
    let Options { keys, secure, .. } = options;
    let is_encrypted = !keys.is_empty();
    let saving = async move { Box::pin(save(&source, &folder, keys, secure, report)).await };
    let mut salvaged = Io::Portable.for_executor().block_on(saving)??;
    let (keys, cluster) = match config {
        Some(config) => new_store::make(config, &staging, &mut salvaged)?,
        None => (salvaged.backup.keys, salvaged.backup.cluster),
    };
    let Salvaged { backup, has_users, is_secure, mut report, .. } = salvaged;
    let outcome = Outcome {
        destination: shown(options.destination),
        backup: options.backup.then_some(backup.id),
        is_encrypted,
        keys,
        cluster,
        has_users,
        is_secure,
    };
    report.finish(&outcome)?;
    let result = if options.backup { staging.backup() } else { staging.store() };
    staging.publish(&result)?;
    Ok((outcome, report))
}

/// Writes the source's keys to a backup in `folder`.
async fn save(
    source: &Source,
    folder: &Path,
    keys: Vec<EncryptionKey>,
    secure: bool,
    mut report: Report,
) -> anyhow::Result<Salvaged> {
    let tables = tables::Tables::survey(source, &mut report)?;
    let mut regions = regions::Regions::read(source, &tables, &mut report).await?;
    if regions.depends_on_swaps() {
        let trial = plan::Plan::new(&tables, &regions, &mut Report::discarded()?)?;
        let ends = replay::last_sequences(&regions, &trial)?;
        regions.judge_replayed(&tables, &ends);
    }
    let mut plan = plan::Plan::new(&tables, &regions, &mut report)?;
    replay::add_writes(&regions, &mut plan, &mut report)?;
    lost_writes::name(&regions, &plan, &mut report)?;
    let is_complete = regions.is_complete;
    drop(regions);
    let system = System::read(&plan, is_complete, &mut report)?;
    let has_users = system.has_users();
    let is_secure = secure || source.is_secure().unwrap_or(has_users);
    if source.is_secure().is_none() && !is_secure {
        report.note(
            "nothing says that the store took only TLS, so a store with these keys is open to \
             anybody unless it gets certificates",
        )?;
    }
    let destination = Destination::directory(folder)?.with_keys(keys);
    let timestamp = Timestamp::from_ms(now_ms().max(system.bound_ms));
    let mut assembly = Assembly::new(&destination, timestamp);
    copy::raw_keys(&plan.sources, &mut assembly, &mut report).await?;
    let newest = copy::txn_keys(&plan, system.leases, &mut assembly, &mut report).await?;
    let bound_ms = system.bound_ms.max(newest.physical_ms() + 1);
    let backup = assembly.finish(system.records).await?;
    Ok(Salvaged { backup, bound_ms, has_users, is_secure, report })
}

fn now_ms() -> u64 {
    u64::try_from(wall_clock().as_millis()).unwrap_or_default()
}

/// A path as text that is safe for a terminal.
fn shown(path: &Path) -> String {
    printable(path.as_os_str().as_encoded_bytes())
}
