//! The salvage of logs that have lost groups in their middle.

use super::segments::{entries, groups, has, lose_groups, segments};
use super::{contents, copy_store, named, salvage, start_result, start_small};
use crate::backup::done;
use crate::cluster::region;
use crate::process::{Server, scratch};
use pinion_client::{Client, ColumnFamily, Options};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

fn connect(store: &Server) -> Client {
    Client::connect_blocking(&[store.address.parse().unwrap()], Options::default()).unwrap()
}

/// Runs commands on a new store, and stops it. `swap KEY OLD NEW` is a compare-and-swap.
fn write(home: &Path, lines: &[&str]) {
    let store = start_small(home, "1");
    for line in lines {
        if let ["swap", key, old, new] = line.split(' ').collect::<Vec<_>>()[..] {
            let [key, old, new] = [key, old, new].map(str::as_bytes);
            let client = connect(&store);
            let family = ColumnFamily::Default;
            client.blocking().compare_and_swap(family, key, Some(old), new, None).unwrap();
        } else {
            done(home, &store, line);
        }
    }
    done(home, &store, "raw put zz-end 1");
}

/// The report of a salvage, and the raw pairs of its result before the key `m`.
fn salvaged(home: &Path) -> (Vec<Value>, String) {
    let report = salvage(home, "store new");
    (report, done(home, &start_result(&home.join("new")), "raw scan --end m").replace('\t', "="))
}

#[test]
fn a_lost_zeroed_or_shortened_segment_costs_only_its_own_keys() {
    let scratch = scratch();
    let home = scratch.path();
    let settings = home.join("large.toml");
    fs::write(&settings, "[log]\nsegment_size = '1M'\n[limits]\nvalue_max = '256K'").unwrap();
    let program = crate::process::PINION.as_ref();
    pinion_harness::server::found_with(program, &home.join("store"), &settings).unwrap();
    let store = Server::start(&home.join("store"), &["--config", settings.to_str().unwrap()]);
    let keys: Vec<_> = (0..120).map(|number| format!("key/{number:03}")).collect();
    let client = connect(&store);
    for key in &keys {
        let value = vec![b'v'; 20_000];
        client.blocking().put(ColumnFamily::Default, key.as_bytes(), &value, None).unwrap();
    }
    drop(store);
    let logs = segments(&home.join("store"));
    let (path, whole) = logs.iter().find(|(_, bytes)| has(bytes, "key/000")).unwrap();
    let path = path.strip_prefix(home.join("store")).unwrap();
    let mut zeroed = whole.clone();
    zeroed[200_000..800_000].fill(0);
    for (name, left) in [("lost", &[][..]), ("zeroed", &zeroed), ("short", &whole[..500_000])] {
        copy_store(&home.join("store"), &home.join(name));
        fs::remove_file(home.join(name).join(path)).unwrap();
        if !left.is_empty() {
            fs::write(home.join(name).join(path), left).unwrap();
        }
        let lost =
            entries(whole).into_iter().filter(|it| left.get(it.clone()) != whole.get(it.clone()));
        let lost: Vec<_> =
            lost.map(|entry| &whole[entry.start..entry.end.min(entry.start + 200)]).collect();
        let sound = keys.iter().filter(|key| !lost.iter().any(|entry| has(entry, key)));
        let sound: BTreeSet<_> = sound.map(String::as_str).collect();
        assert!((60..110).contains(&sound.len()), "{name}: {} keys", sound.len());

        let report = salvage(home, &format!("{name} {name}-new"));
        let result = start_result(&home.join(format!("{name}-new")));
        let found = done(home, &result, "raw scan --keys-only --limit 1000");
        assert_eq!(found.lines().collect::<BTreeSet<_>>(), sound, "{name}");
        assert!(report.iter().any(|it| it["reason"] == "lost_log" && it["zone"] == "raw"));
        let mut notes = report.iter().filter_map(|it| it["text"].as_str());
        assert!(notes.any(|note| note.contains("revocations may be missing")), "{report:?}");
    }
}

#[test]
fn writes_after_a_hole_beat_a_table_whose_flush_is_in_the_hole() {
    let scratch = scratch();
    let home = scratch.path();
    // A split flushes the region.
    let lost = ["raw put a from-here", "raw put b table", "raw put c table", "raw put d table"];
    let more = ["raw put e table", "raw put f table", "cluster split x", "raw put g to-here"];
    let later = ["raw put f log", "raw delete e", "raw delete-range d e", "raw put c table"];
    let swaps = ["swap b table swapped", "swap f log swapped", "swap f log refused"];
    write(home, &[&lost[..], &more, &later, &swaps].concat());
    lose_groups(&home.join("store"), "from-here", "to-here");
    let (report, pairs) = salvaged(home);
    assert_eq!(pairs, "a=from-here\nb=table\nc=table\nf=swapped\n");
    assert_eq!(named(&report, "unjudged_swap"), ["b"]);
}

#[test]
fn a_table_beats_the_writes_between_two_holes_if_it_is_newer() {
    let scratch = scratch();
    let home = scratch.path();
    let first = ["raw put a first-hole", "raw put a 2", "raw put a 3", "raw put a first-end"];
    let between = ["raw put b log", "raw delete-range d e", "raw put c log"];
    let second = ["raw put b second-hole", "raw put d table", "cluster split x"];
    write(home, &[&first[..], &between, &second, &["raw put e second-end"]].concat());
    lose_groups(&home.join("store"), "first-hole", "first-end");
    lose_groups(&home.join("store"), "second-hole", "second-end");
    assert_eq!(salvaged(home).1, "a=first-end\nb=second-hole\nc=log\nd=table\n");
}

#[test]
fn flushed_entries_fill_in_for_a_lost_table_and_hide_no_newer_one() {
    let scratch = scratch();
    let home = scratch.path();
    let first = ["raw put a lost", "raw put b lost", "raw put c lost", "swap c lost swapped"];
    let second = ["cluster split y", "raw put b newer", "raw delete a", "cluster split x"];
    write(home, &[first, second].concat());
    fs::remove_file(home.join("store/regions/3/0000000000.sst")).unwrap();
    assert_eq!(salvaged(home).1, "b=newer\nc=swapped\n");
}

#[test]
fn entries_from_before_a_split_fill_in_for_the_lost_table_of_either_part() {
    for border in ["0", "y"] {
        let scratch = scratch();
        let home = scratch.path();
        let split = format!("cluster split {border}");
        let later = ["raw put -- + kept", "raw put z kept", "cluster split ,", "cluster split zz"];
        write(home, &[&["raw put a lost", &split][..], &later].concat());
        for (path, (_, bytes)) in contents(&home.join("store/regions")) {
            if bytes.is_some_and(|bytes| has(&bytes, "lost")) {
                fs::remove_file(path).unwrap();
            }
        }
        let (report, pairs) = salvaged(home);
        assert!(report.iter().any(|it| it["reason"] == "missing_table"), "{report:?}");
        assert_eq!(pairs, "+=kept\na=lost\n", "{border}");
    }
}

#[test]
fn an_entry_that_only_a_search_finds_is_named_and_never_used() {
    let scratch = scratch();
    let home = scratch.path();
    write(home, &["raw put a own"]);
    copy_store(&home.join("store"), &home.join("sound"));
    write(home, &["raw put b searched"]);
    let logs = segments(&home.join("store"));
    let (path, bytes) = logs.iter().find(|(_, bytes)| has(bytes, "searched")).unwrap();
    // The rest of an old value, with the later entries of a copy of the store.
    let mut rest = vec![b'v'; 100];
    for (_, log) in &logs {
        for entry in entries(log) {
            rest.extend(&log[entry]);
        }
    }
    let (last, mut old) = segments(&home.join("sound")).remove(0);
    let start = old.len() - rest.len();
    old[start..].copy_from_slice(&rest);
    fs::write(last, old).unwrap();
    let report = salvage(home, "sound saved --backup");
    assert_eq!((report.len(), &report[0]["keys"]), (1, &Value::from(2)), "{report:?}");

    let group = groups(bytes).into_iter().find(|it| has(&bytes[it.clone()], "searched")).unwrap();
    let mut bytes = bytes.clone();
    bytes[group.start..][..56].fill(0);
    fs::write(path, &bytes).unwrap();
    assert_eq!(salvaged(home).1, "a=own\nb=searched\n", "it is where the group's records begin");

    fs::remove_dir_all(home.join("new")).unwrap();
    bytes.copy_within(group.start..group.end, group.start + 100);
    bytes[group.start..][..100].fill(0);
    fs::write(path, &bytes).unwrap();
    let (report, pairs) = salvaged(home);
    assert_eq!(pairs, "a=own\n");
    assert_eq!(named(&report, "lost_write"), ["b"]);
}

#[test]
fn refused_swaps_before_a_hole_do_not_lift_a_write_above_a_newer_table() {
    let scratch = scratch();
    let home = scratch.path();
    let before = ["swap a no 1", "swap b no 1", "swap b no 1", "raw put c log"];
    let lost = ["raw put c from-here", "cluster split x", "raw put z to-here"];
    write(home, &[&before[..], &lost].concat());
    lose_groups(&home.join("store"), "from-here", "to-here");
    assert_eq!(salvaged(home).1, "c=from-here\n");
}

#[test]
fn refused_swaps_do_not_hide_that_an_unlisted_table_is_newer_than_the_log() {
    for (later, value) in [(&["raw put a table"][..], "table"), (&[], "log")] {
        let scratch = scratch();
        let home = scratch.path();
        let store = start_small(home, "1");
        let client = connect(&store);
        done(home, &store, "raw put a first");
        for old in ["first", "other", "other", "other"] {
            let (family, old) = (ColumnFamily::Default, Some(old.as_bytes()));
            client.blocking().compare_and_swap(family, b"a", old, b"log", None).unwrap();
        }
        copy_store(&home.join("store"), &home.join("earlier"));
        // A split flushes the region.
        later.iter().chain(&["cluster split x"]).for_each(|line| drop(done(home, &store, line)));
        drop(store);

        // The flush is cut off before the manifest, and the log has lost all that is later.
        let table = "regions/3/0000000000.sst";
        fs::create_dir_all(home.join("earlier/regions/3")).unwrap();
        fs::copy(home.join("store").join(table), home.join("earlier").join(table)).unwrap();
        let report = salvage(home, "earlier new");
        let found = done(home, &start_result(&home.join("new")), "raw scan");
        assert_eq!(found, format!("a\t{value}\n"), "{report:?}");
        let names_loss = report.iter().any(|it| it["reason"] == "lost_log");
        assert_eq!(names_loss, !later.is_empty(), "{report:?}");
    }
}

#[test]
fn a_swap_does_not_meet_the_value_from_before_a_split_and_a_merge() {
    let scratch = scratch();
    let home = scratch.path();
    write(home, &["raw put c before", "cluster split b", "raw put c between"]);
    let store = start_small(home, "1");
    let [left, right] = ["a", "c"].map(|key| region(&store, key)["id"].clone());
    done(home, &store, &format!("cluster merge {left} {right}"));
    drop(store);
    write(home, &["swap c before refused"]);
    fs::remove_dir_all(home.join(format!("store/regions/{left}"))).unwrap();
    assert_eq!(salvaged(home).1, "c=between\n");
}

#[test]
fn the_last_record_of_users_counts_although_the_one_before_it_is_lost() {
    let scratch = scratch();
    let home = scratch.path();
    let first = "quota set earlier --prefix lost-prefix --size 1M";
    write(home, &[first, "quota set later --prefix later --size 1M"]);
    lose_groups(&home.join("store"), "lost-prefix", "lost-prefix");
    salvage(home, "store new");
    let quotas = done(home, &start_result(&home.join("new")), "quota list");
    assert!(quotas.contains("earlier") && quotas.contains("later"), "{quotas}");
}

#[test]
fn the_log_of_a_merged_region_has_its_keys_if_the_merge_and_the_tables_are_lost() {
    let scratch = scratch();
    let home = scratch.path();
    let store = start_small(home, "2");
    done(home, &store, "cluster split c");
    let [left, right] = ["a", "d"].map(|key| region(&store, key)["id"].to_string());
    for (id, key, core) in [(&left, "a", 0), (&right, "d", 1)] {
        done(home, &store, &format!("cluster move-core {id} 1 {core}"));
        done(home, &store, &format!("raw put {key} kept"));
    }
    assert!(store.stop().success());
    copy_store(&home.join("store"), &home.join("old"));
    let store = start_small(home, "2");
    done(home, &store, &format!("cluster merge {left} {right}"));
    assert!(crate::shortages::until(|| !home.join("store/regions").join(&right).exists()));
    assert!(store.stop().success());
    drop(fs::remove_dir_all(home.join("store/merges")));
    for folder in ["cores/0".to_owned(), format!("regions/{left}")] {
        fs::remove_dir_all(home.join("store").join(&folder)).unwrap();
        fs::rename(home.join("old").join(&folder), home.join("store").join(&folder)).unwrap();
    }
    assert_eq!(salvaged(home).1, "a=kept\nd=kept\n");
}
