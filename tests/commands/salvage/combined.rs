//! The manual's step that fills the ranges of one salvaged store from the salvage of another.

use super::{contents, copy_store, salvage, start_result, start_small};
use crate::backup::{attempt, done};
use crate::process::{assert_refused, scratch};
use std::fs;

#[test]
fn the_ranges_that_one_store_has_lost_are_restored_from_another() {
    let scratch = scratch();
    let home = scratch.path();
    let put = |store: &_, keys: &[&str], value: &str| {
        for (zone, key) in keys.iter().flat_map(|key| [("raw", key), ("txn", key)]) {
            done(home, store, &format!("{zone} --hex put {key} {value}"));
        }
    };
    let store = start_small(home, "1");
    put(&store, &["6100", "61ff00"], "01");
    // A split flushes the region.
    done(home, &store, "cluster split x");
    done(home, &store, "cluster split --txn x");
    put(&store, &["61", "61ff0000"], "01");
    drop(store);
    copy_store(&home.join("store"), &home.join("behind"));
    put(&start_small(home, "1"), &["61", "6100", "6180", "61ff00", "61ff0000"], "02");
    let files = contents(&home.join("behind/regions")).into_keys();
    for table in files.filter(|path| path.extension().is_some_and(|end| end == "sst")) {
        fs::remove_file(table).unwrap();
    }

    let report = salvage(home, "behind new");
    salvage(home, "store other --backup");
    let new = start_result(&home.join("new"));
    for range in report.iter().filter(|it| it["kind"] == "range" && it["zone"] != "system") {
        let [zone, start, end] =
            ["zone", "start_hex", "end_hex"].map(|field| range[field].as_str().unwrap_or_default());
        let restore = format!("restore other --only {zone} --hex --start {start} --end {end}");
        assert_refused(&attempt(home, &new, &restore), 3, &["without keys"]);
        done(home, &new, &format!("{zone} delete-range --hex {start} {end}"));
        assert!(done(home, &new, &restore).starts_with("restored 3 keys"));
    }
    for zone in ["raw", "txn"] {
        let expected = "61\t01\n6100\t02\n6180\t02\n61ff00\t02\n61ff0000\t01\n";
        assert_eq!(done(home, &new, &format!("{zone} scan --hex")), expected, "{report:?}");
    }
    for (flags, status, said) in [
        ("--start y", 0, "no key in this range"),
        ("--start= --end=", 2, "are empty"),
        ("--start b --end b", 2, "must be before"),
        ("--end b --prefix a", 2, "cannot be used with"),
    ] {
        assert_refused(&attempt(home, &new, &format!("restore other {flags}")), status, &[said]);
    }
}
