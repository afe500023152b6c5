//! Encrypted backups: their files, wrong and new keys, and damage.

use super::follow::follow_a_commit;
use super::{attempt, command, create, done, dump, files_of, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// These keys protect nothing.
const OLD: &str = "AGE-SECRET-KEY-1FAZJCSERW7TLN9RLD4SCRSTU9U0TGCPVATL083J96L5CYEQ4QWTQ0JAQUW";
const NEW: &str = "AGE-SECRET-KEY-1CPVX8ECDEWPL4NNCL89GL9QS363F4CC0YT57LQ2L0CJ67T5L9U4QFELM44";

/// A store with planted pairs, and the key files `old` and `new`.
fn planted(home: &Path) -> Server {
    fs::write(home.join("old"), format!("\u{feff}# a key\r\n{OLD}\r\n")).unwrap();
    let wide = format!("\u{feff}{NEW}\r\n");
    let wide: Vec<_> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(home.join("new"), wide).unwrap();
    let server = Server::start(&home.join("store"), &[]);
    for line in ["raw put planted1 planted2", "txn put planted3 planted4", "cluster split planted"]
    {
        done(home, &server, line);
    }
    server
}

/// The files of the destination `b`, but for those that a killed command was writing.
fn all_files(home: &Path) -> Vec<PathBuf> {
    let folders = files_of(&home.join("b"), "");
    let mut files: Vec<_> = folders.iter().flat_map(|folder| files_of(folder, "")).collect();
    files.retain(|file| file.extension().is_none_or(|it| it != "tmp"));
    files.sort();
    files
}

/// Makes a full backup, an incremental one and changes, with the key `old`.
fn back_up_in_each_way(home: &Path, server: &Server) {
    let mut random = fastrand::Rng::with_seed(1);
    let mut value = || (0..1000).map(|_| random.alphanumeric()).collect::<String>();
    let rows: Vec<_> = (100..600).map(|key| format!("planted/{key}\t{}\n", value())).collect();
    fs::write(home.join("in.tsv"), rows.concat()).unwrap();
    done(home, server, "import raw in.tsv");
    create(home, server, "b --key-file old");
    done(home, server, "raw delete-range --prefix planted/1");
    create(home, server, "b --key-file old --incremental");
    done(home, server, "txn put planted5 planted6");
    follow_a_commit(home, server, "b --key-file old");
}

#[test]
fn no_file_shows_a_pair_and_all_come_back() {
    let scratch = scratch();
    let (home, source) = (scratch.path(), planted(scratch.path()));
    back_up_in_each_way(home, &source);
    let archive = attempt(home, &source, "backup create - --key-file new").stdout;
    fs::write(home.join("b.tar"), archive).unwrap();
    for file in all_files(home).into_iter().chain([home.join("b.tar")]) {
        let content = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
        assert!(content.contains("age-encryption.org/v1"), "{file:?}");
        // A manifest has its keys in base64.
        for plain in ["planted", "cGxhbnRl", "PINIBACK"] {
            assert!(!content.contains(plain), "{file:?}");
        }
    }
    done(home, &source, "txn delete counter");
    for (name, line) in [("x", "b --until latest --key-file old"), ("y", "b.tar --key-file new")] {
        let target = Server::start(&home.join(name), &[]);
        done(home, &target, &format!("restore {line}"));
        done(home, &target, "txn delete counter");
        assert_eq!(dump(home, &target), dump(home, &source));
    }
}

#[test]
#[ignore = "needs age"]
fn the_tool_age_opens_each_file_and_can_change_its_key() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), planted(scratch.path()));
    // `cargo xtask test` installs the tool there for a user who is not root.
    let conda = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../conda/age/bin");
    let path = format!("{}:{}", std::env::var("PATH").unwrap(), conda.display());
    let tool = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        let output = command.args(arguments).env("PATH", &path).current_dir(home).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        output.stdout
    };
    for key in ["old", "new"] {
        fs::write(home.join(key), tool("age-keygen", &[])).unwrap();
    }
    back_up_in_each_way(home, &server);
    for (action, key, option) in [("-d", "old", ""), ("-e", "new", " --key-file new")] {
        for file in all_files(home) {
            fs::write(&file, tool("age", &[action, "-i", key, file.to_str().unwrap()])).unwrap();
        }
        done(home, &server, &format!("backup verify b{option}"));
    }
}

#[test]
fn a_missing_or_wrong_key_is_named_and_changes_nothing() {
    let scratch = scratch();
    let (home, source) = (scratch.path(), planted(scratch.path()));
    let target = Server::start(&home.join("target"), &[]);
    create(home, &source, "b");
    create(home, &source, "b");
    let refused = |server: &Server, line: &str| {
        let before = all_files(home);
        for (option, said) in [("", "no key was given"), (" --key-file new", "wrong key")] {
            let output = attempt(home, server, &format!("{line}{option}"));
            assert_refused(&output, 3, &[said, "--key-file"]);
            assert!(!text(&output.stderr).contains("damaged"));
        }
        assert_eq!(all_files(home), before);
    };
    let all_are_refused = || {
        for line in ["create b", "follow b", "prune b --keep 1", "verify b --allow-unencrypted"] {
            refused(&source, &format!("backup {line}"));
        }
        refused(&target, "restore b --until latest --allow-unencrypted");
    };
    follow_a_commit(home, &source, "b --key-file old");
    all_are_refused();
    done(home, &source, "backup verify b --key-file old --allow-unencrypted");
    create(home, &source, "b --key-file old");
    fs::remove_dir_all(home.join("b/changes")).unwrap();
    all_are_refused();
    refused(&source, "backup list b");
    assert_eq!(dump(home, &target).concat(), "");

    fs::write(home.join("cut"), &OLD[..70]).unwrap();
    for (given, said) in [(OLD, "not a key"), ("cut", "line 1"), ("none", "No such file")] {
        let output = attempt(home, &source, &format!("backup create c --key-file {given}"));
        assert_refused(&output, 2, &[said]);
        assert!(!text(&output.stderr).contains(&OLD[20..30]) && !home.join("c").exists());
    }
}

/// In pgbackrest/pgbackrest#680, a new key left a hole in the kept changes.
#[test]
fn a_new_key_begins_with_a_full_backup_and_leaves_no_gap() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), planted(scratch.path()));
    let both = "b --key-file new --key-file old";
    let first = create(home, &server, "b --key-file old");
    let line = "backup follow b --every 100ms --key-file old";
    let outdated = command(home, &server, line).spawn().unwrap();
    wait_for(|| !files_of(&home.join("b/changes"), ".none").is_empty());
    let incremental = attempt(home, &server, &format!("backup create {both} --incremental"));
    assert_refused(&incremental, 3, &["needs a full backup"]);
    let unfinished = create(home, &server, "b --key-file old");
    fs::remove_file(home.join("b").join(&unfinished).join("manifest")).unwrap();
    let full = attempt(home, &server, &format!("backup create {both}"));
    assert_refused(&full, 0, &[&unfinished, "lacks the first key"]);
    fs::remove_dir_all(home.join("b").join(unfinished)).unwrap();
    assert_refused(&outdated.wait_with_output().unwrap(), 3, &["wrong key"]);
    follow_a_commit(home, &server, both);
    create(home, &server, "b --key-file new --incremental");
    let listed = json(home, &server, &format!("backup list {both}"));
    assert!(listed.iter().all(|it| it["encrypted"] == true));
    assert_eq!(listed[0]["changes_until"].as_str().unwrap(), listed[1]["changes_until"]);
    done(home, &server, &format!("backup verify {both} --backup {first}"));
    let pruned = attempt(home, &server, "backup prune b --keep 1 --key-file new");
    assert_refused(&pruned, 3, &["wrong key", &first]);
    assert!(done(home, &server, &format!("backup prune {both} --keep 1")).contains(&first));
    done(home, &server, "backup list b --key-file new");
}

#[test]
fn the_last_files_of_a_follower_keep_no_old_key_in_use() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), planted(scratch.path()));
    create(home, &server, "b --key-file old");
    follow_a_commit(home, &server, "b --key-file old");
    create(home, &server, "b --key-file new --key-file old");
    done(home, &server, "backup prune b --keep 1 --key-file new --key-file old");
    create(home, &server, "b --key-file new");
    done(home, &server, "backup prune b --keep 1 --key-file new");
    assert_refused(&attempt(home, &server, "backup create b --key-file old"), 3, &["wrong key"]);
}

/// A follower of 0.2.0 leaves such files.
#[test]
fn plain_changes_beside_an_encrypted_backup_are_restored_only_on_request() {
    let scratch = scratch();
    let (home, source) = (scratch.path(), planted(scratch.path()));
    let line = "backup follow b --every 100ms";
    let mut follower = command(home, &source, line).spawn().unwrap();
    wait_for(|| !files_of(&home.join("b/changes"), ".none").is_empty());
    let backup = create(home, &source, "c --key-file old");
    done(home, &source, "txn put followed plain");
    wait_for(|| !files_of(&home.join("b/changes"), ".changes").is_empty());
    follower.kill().unwrap();
    follower.wait().unwrap();
    let quiet = attempt(home, &source, "backup list c --key-file old");
    assert_eq!(text(&quiet.stderr), "");
    fs::rename(home.join("c").join(&backup), home.join("b").join(&backup)).unwrap();

    let target = Server::start(&home.join("target"), &[]);
    for (line, status) in [("backup list b --key-file old", 0), ("backup list b", 3)] {
        let said = ["warning: changes", "not encrypted"];
        assert_refused(&attempt(home, &target, line), status, &said);
    }
    for line in ["backup verify b --key-file old", "restore b --key-file old --until latest"] {
        assert_refused(&attempt(home, &target, line), 3, &["not encrypted", "--allow-unencrypted"]);
        assert_eq!(dump(home, &target).concat(), "");
        done(home, &target, &format!("{line} --allow-unencrypted"));
    }
    assert_eq!(done(home, &target, "txn get followed"), "plain\n");
    assert_eq!(json(home, &source, "backup list b --key-file old")[0]["encrypted"], true);
}

#[test]
fn a_command_with_a_key_refuses_a_plain_backup() {
    let scratch = scratch();
    let home = scratch.path();
    let source = planted(scratch.path());
    let target = Server::start(&home.join("target"), &[]);
    let plain = create(home, &source, "b");
    for line in ["restore b --key-file old", "backup verify b --key-file old"] {
        assert_refused(&attempt(home, &target, line), 3, &[&plain, "--allow-unencrypted"]);
    }
    // The later backup may have revocations, so even the plain one needs the key.
    let later = create(home, &source, "b --key-file old");
    done(home, &source, "backup verify b --key-file old");
    let line = format!("restore b --backup {plain}");
    assert_refused(&attempt(home, &target, &line), 3, &["no key was given", "folder away"]);
    assert_eq!(dump(home, &target).concat(), "");
    done(home, &target, &format!("{line} --key-file old --allow-unencrypted"));
    assert_eq!(dump(home, &target), dump(home, &source));
    fs::rename(home.join("b").join(later), home.join("away")).unwrap();
    done(home, &target, &format!("{line} --continue"));
}

#[test]
fn a_damaged_or_cut_file_is_damage() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), planted(scratch.path()));
    let folder = home.join("b").join(create(home, &server, "b --key-file old"));
    follow_a_commit(home, &server, "b --key-file old");
    let changes = files_of(&home.join("b/changes"), ".changes").remove(0);
    let files = ["manifest", ".index", ".data"].map(|suffix| files_of(&folder, suffix).remove(0));
    for file in files.iter().chain([&changes]) {
        let (sound, name) = (fs::read(file).unwrap(), file.file_name().unwrap().to_str().unwrap());
        for at in [0, 40, sound.len() - 1] {
            let mut flipped = sound.clone();
            flipped[at] ^= 1;
            // `list` finds a cut too, and so does a restore before its first write.
            let finds_cut = if *file == changes { "verify" } else { "list" };
            for (bad, line) in [(&flipped[..], "verify"), (&sound[..at], finds_cut)] {
                fs::write(file, bad).unwrap();
                let output = attempt(home, &server, &format!("backup {line} b --key-file old"));
                assert_refused(&output, 3, &[name]);
                assert!(!text(&output.stderr).contains("key"), "{output:?}");
            }
        }
        fs::write(file, sound).unwrap();
    }
}

#[test]
fn the_fixture_is_restored() {
    let scratch = scratch();
    let server = Server::start(&scratch.path().join("store"), &[]);
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
    let line = "restore backup-1-encrypted --key-file backup-1-encrypted.key --until latest";
    done(&fixtures, &server, line);
    let expected = ["a\tfull\n", "", "", "b\tfull\nc\tincremental\nd\tfollowed\n"];
    assert_eq!(dump(&fixtures, &server), expected);
}
