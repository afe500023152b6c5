//! The salvage of damaged values, and of values that contain the bytes of a log.

use super::segments::{entries, groups, has, segments};
use super::{attempt, copy_store, named, salvage, start_result, start_small};
use crate::backup::done;
use crate::process::{PINION, Server, scratch, text};
use pinion_client::{Client, ColumnFamily, Options};
use std::fs;
use std::path::Path;

const BLOCK: usize = 4096;

/// Puts raw pairs into the store `home/store`, and stops it. They stay in its log.
fn put(home: &Path, pairs: &[(&[u8], &[u8])]) {
    let (settings, store) = (home.join("unflushed.toml"), home.join("store"));
    fs::write(&settings, "[log]\nsegment_size = '1M'\n[limits]\nvalue_max = '256K'").unwrap();
    if !store.exists() {
        pinion_harness::server::found_with(PINION.as_ref(), &store, &settings).unwrap();
    }
    let store = Server::start(&store, &["--config", settings.to_str().unwrap(), "--cores", "1"]);
    let client = Client::connect_blocking(&[store.address.parse().unwrap()], Options::default());
    let client = client.unwrap();
    for (key, value) in pairs {
        client.blocking().put(ColumnFamily::Default, key, value, None).unwrap();
    }
    assert!(store.stop().success());
}

/// Changes the segment that has a text. `change` also gets the text's offset.
fn damage(store: &Path, mark: &str, change: impl Fn(&mut [u8], usize)) {
    let (path, mut bytes) = segments(store).into_iter().find(|it| has(&it.1, mark)).unwrap();
    let at = bytes.windows(mark.len()).position(|it| it == mark.as_bytes()).unwrap();
    change(&mut bytes, at);
    fs::write(path, bytes).unwrap();
}

#[test]
fn the_status_is_1_after_a_loss_or_a_guess_and_the_keys_are_named() {
    let scratch = scratch();
    let home = scratch.path();
    let value = format!("marked{}", "v".repeat(2000));
    put(home, &[(b"a", b"1"), (b"b\x1b[2J\n\xff", value.as_bytes()), (b"c", b"3")]);
    assert_eq!(attempt(home, "store sound --backup").status.code(), Some(0));

    copy_store(&home.join("store"), &home.join("bit"));
    damage(&home.join("bit"), "marked", |bytes, at| bytes[at + 100] ^= 1);
    damage(&home.join("store"), "marked", |bytes, at| bytes[at + 100..][..512].fill(0));
    for (source, said, keys) in [
        ("bit", "(kept): its last write is a guess", 3),
        ("store", "(absent): a write of it may be lost", 2),
    ] {
        let output = attempt(home, &format!("{source} {source}-new"));
        let printed = text(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        assert!(printed.contains(&format!(r"raw key `b\x1b[2J\x0a\xff` {said}")), "{printed}");
        let result = start_result(&home.join(format!("{source}-new")));
        assert_eq!(done(home, &result, "raw scan --keys-only").lines().count(), keys);
    }
}

#[test]
fn a_lost_transactional_write_is_named_unless_a_later_one_replaces_it() {
    let scratch = scratch();
    let home = scratch.path();
    let store = start_small(home, "1");
    for pair in ["a old", "a first-mark", "b second-mark", "b new"] {
        done(home, &store, &format!("txn put {pair}"));
    }
    assert!(store.stop().success());
    for mark in ["first-mark", "second-mark"] {
        damage(&home.join("store"), mark, |bytes, at| bytes[at..][..10].fill(b'x'));
    }
    let report = salvage(home, "store saved --backup");
    assert_eq!(named(&report, "lost_write"), ["a"], "{report:?}");
}

#[test]
fn the_keys_of_a_stored_log_never_become_keys_of_the_result() {
    let scratch = scratch();
    let home = scratch.path();
    put(home, &[(b"a", b"1")]);
    // The twin has the same regions, terms and indexes.
    let twin = home.join("twin");
    fs::create_dir(&twin).unwrap();
    copy_store(&home.join("store"), &twin.join("store"));
    put(&twin, &[(&b"ghost"[..], &b"planted"[..]); 6]);
    let (_, log) =
        segments(&twin.join("store")).into_iter().find(|it| has(&it.1, "ghost")).unwrap();
    let log = &log[..groups(&log).last().unwrap().end];
    assert!(entries(log).len() >= 6);
    let value = [b"marked", &[b'v'; 2 * BLOCK][..], log].concat();
    put(home, &[(b"b", &value), (b"c", b"3")]);

    for is_aligned in [false, true] {
        let name = format!("aligned-{is_aligned}");
        copy_store(&home.join("store"), &home.join(&name));
        damage(&home.join(&name), "marked", |bytes, at| {
            // As if the value had had the padding that puts the log on a block.
            let stored = at + value.len() - log.len();
            let to = if is_aligned { stored / BLOCK * BLOCK } else { stored };
            bytes.copy_within(stored..stored + log.len(), to);
            bytes[at / BLOCK * BLOCK..][..BLOCK].fill(0);
        });
        salvage(home, &format!("{name} {name}-new"));
        let result = start_result(&home.join(format!("{name}-new")));
        assert_eq!(done(home, &result, "raw scan"), "a\t1\nc\t3\n", "{name}");
    }
}
