//! The lines of `pinion inspect DIR verify` about value records.

use super::{Printer, described};
use pinion_engine::ExaminedStore;
use pinion_store::value_check::Counts;
use pinion_types::key::Zone;

/// Prints the counts of each region that has value records, or should have some.
pub(super) async fn verify(store: &ExaminedStore, printer: &mut Printer) {
    for (id, region) in &store.regions {
        let Ok(region) = region else { continue };
        if described(region).start.first() != Some(&Zone::Transactional.prefix()) {
            continue;
        }
        let what = format!("values of region {id}");
        match Counts::of(region).await {
            Ok(counts) if counts.records + counts.missing == 0 => {}
            Ok(Counts { records, unowned, missing, first_missing }) => {
                let fields = [
                    ("region", id.0.into()),
                    ("records", records.into()),
                    ("without_version", unowned.into()),
                    ("versions_without_value", missing.into()),
                ];
                printer.line("values", &fields);
                if let Some(key) = first_missing {
                    printer.damage(&what, &format!("{missing} missing, the first of key {key:?}"));
                }
            }
            // The check of the tables has named the file.
            Err(_) if printer.damaged => {}
            Err(error) => printer.damage(&what, &error),
        }
    }
}
