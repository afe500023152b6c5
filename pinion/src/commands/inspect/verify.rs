//! `pinion inspect DIR verify`: every checksum of logs, manifests and tables, and whether the
//! store would start.

use super::Printer;
use pinion_engine::cache::BlockCache;
use pinion_engine::table::{Table, TableId};
use pinion_engine::{ExaminedStore, SetAside, Unexplained};
use pinion_shard::records::structures::Structures;
use pinion_store::server::security::read_shut_out;
use pinion_types::RegionId;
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
    for (id, region) in store.regions.iter().filter(|(id, _)| !is_removed(store, **id)) {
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
    set_aside(directory, printer).await;
    let starts = would_start(directory, store, printer).await;
    let outcome = if printer.damaged { "damage was found" } else { "every checksum matches" };
    printer.line("verified", &[("outcome", outcome.into()), ("starts", starts.into())]);
}

/// Whether a region was removed from the store, and a log has yet to forget it.
fn is_removed(store: &ExaminedStore, id: RegionId) -> bool {
    let logs = || store.cores.values().flatten().map(|log| &log.recovered);
    let held = logs().filter_map(|log| Some(log.streams.get(&id)?.generation)).max();
    let structures = logs().filter_map(|log| Structures::decode(&log.structures).ok());
    let mut tombstones = structures.flat_map(|it| it.tombstones);
    held.is_some_and(|held| tombstones.any(|it| it.region == id && it.generation >= held))
}

/// Prints how much earlier starts have set aside. That is no damage of the store.
async fn set_aside(directory: &Path, printer: &mut Printer) {
    let folder = SetAside::directory(directory).display().to_string();
    match SetAside::count(directory).await {
        Ok(SetAside { files: 0, .. }) => {}
        Ok(SetAside { files, bytes, .. }) => {
            let fields =
                [("folder", folder.into()), ("files", files.into()), ("bytes", bytes.into())];
            printer.line("set_aside", &fields);
        }
        Err(error) => printer.damage(&folder, &error),
    }
}

/// Takes the steps of a start that change nothing, and returns whether it would go on. Prints the
/// files that it cannot explain, and its refusal unless that was printed above.
async fn would_start(directory: &Path, store: &ExaminedStore, printer: &mut Printer) -> bool {
    let refusal = match pinion_shard::foresee_start(directory).await {
        Ok(leftovers) => {
            let what = match leftovers.refusal {
                Some(_) => "it is unexplained, and may be the only copy of its keys",
                None => "it is unexplained, and a start will set it aside",
            };
            for Unexplained { directory, tables, .. } in leftovers.unexplained {
                if tables.is_none() {
                    printer.damage(&format!("folder {}", directory.display()), &what);
                }
                for name in tables.into_iter().flatten() {
                    printer.damage(&format!("table {}", directory.join(name).display()), &what);
                }
            }
            leftovers.refusal.map(|error| error.to_string())
        }
        Err(error) => Some(error.to_string()),
    };
    let refusal = refusal.or_else(|| Some(read_shut_out(directory).err()?.to_string()));
    let Some(refusal) = refusal else { return true };
    let logs = store.cores.values().filter_map(|log| log.as_ref().err());
    let mut shown = logs.chain(store.regions.values().filter_map(|region| region.as_ref().err()));
    if !shown.any(|error| error.to_string() == refusal) {
        printer.damage("start", &refusal);
    }
    false
}
