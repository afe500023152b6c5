//! `pinion inspect DIR verify`: every checksum of logs, manifests and tables, and whether the
//! store would start.

use super::Printer;
use pinion_engine::ExaminedStore;
use pinion_engine::cache::BlockCache;
use pinion_engine::table::{Table, TableId};
use pinion_shard::records::structures::Structures;
use pinion_types::CoreId;
use std::path::Path;

/// Bytes of blocks that are kept meanwhile: each is read once.
const CACHE_BYTES: usize = 1 << 20;

/// Reads everything and says what is wrong, each with its file and offset.
pub(super) async fn all(directory: &Path, store: &ExaminedStore, printer: &mut Printer) {
    for (core, log) in &store.cores {
        match log {
            Ok(log) => {
                let fields = [
                    ("core", core.0.into()),
                    ("segments", log.segments.into()),
                    ("groups", log.groups.into()),
                ];
                printer.line("log", &fields);
                for (file, what) in &log.damage {
                    let kind = if file.ends_with("MANIFEST") { "manifest" } else { "log file" };
                    printer.damage(&format!("{kind} {}", file.display()), what);
                }
            }
            Err(error) => printer.damage(&format!("log of core {core}"), error),
        }
    }
    let cache = BlockCache::new(CACHE_BYTES);
    let mut number = 0;
    for (id, region) in &store.regions {
        let region = match region {
            Ok(region) => region,
            Err(error) => {
                printer.damage(&format!("manifest of region {id}"), error);
                continue;
            }
        };
        for table in &region.state.tables {
            let path = region.directory.join(table.file_name());
            number += 1;
            let verified = match Table::open(&path, TableId(number), &cache).await {
                Ok(opened) => opened.verify().await,
                Err(error) => Err(error),
            };
            match verified {
                Ok(verified) => {
                    let fields = [
                        ("file", path.display().to_string().into()),
                        ("blocks", verified.blocks.into()),
                        ("entries", verified.entries.into()),
                    ];
                    printer.line("table", &fields);
                }
                Err(error) => printer.damage(&format!("table {}", path.display()), &error),
            }
        }
    }
    super::values::verify(store, printer).await;
    let starts = would_start(directory, store, printer).await;
    let outcome = if printer.damaged { "damage was found" } else { "every checksum matches" };
    printer.line("verified", &[("outcome", outcome.into()), ("starts", starts.into())]);
}

/// Whether a start would accept the files. Prints the reasons that the engine does not know.
async fn would_start(directory: &Path, store: &ExaminedStore, printer: &mut Printer) -> bool {
    if let Err(error) = pinion_shard::check_logs_exist(directory, &|_| true).await {
        printer.damage("log", &error);
        return false;
    }
    if store.cores.values().any(Result::is_err) || store.regions.values().any(Result::is_err) {
        return false;
    }
    let log = store.cores.get(&CoreId(0)).and_then(|log| log.as_ref().ok());
    let regions = pinion_runtime::fs::read_dir(pinion_engine::regions_directory(directory)).await;
    match Structures::decode(log.map_or(&[], |log| &log.recovered.structures)) {
        Err(error) => printer.damage("identity", &error),
        Ok(found) if found.identity.is_none() && regions.is_ok_and(|all| !all.is_empty()) => {
            printer.damage("identity", &"cores/0/log does not say whose data this is");
        }
        Ok(_) => return true,
    }
    false
}
