//! Which backup a command takes or keeps, and what it says of the others.

use super::{attempt, command, create, done, files_of, json, wait_for};
use crate::process::{Server, assert_refused, scratch, text};
use std::fs;
use std::path::Path;
use std::process::Command;

fn shell(home: &Path, line: &str) {
    let status = Command::new("sh").args(["-c", line]).current_dir(home).status();
    assert!(status.unwrap().success(), "{line}");
}

#[test]
fn a_backup_that_cannot_be_restored_takes_the_place_of_no_other() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    done(home, &server, "txn put k v");
    let [first, good, damaged, broken] = ["b"; 4].map(|it| create(home, &server, it));
    let data = |name: &str| files_of(&home.join("b").join(name), ".data").remove(0);
    fs::remove_file(data(&broken)).unwrap();
    let mut bytes = fs::read(data(&damaged)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(data(&damaged), bytes).unwrap();

    let listed = attempt(home, &server, "backup list b");
    assert_refused(&listed, 3, &[&broken, "is missing"]);
    assert!(text(&listed.stdout).lines().last().unwrap().contains(" broken "));
    let unread = done(home, &server, "backup prune b --keep 1 --no-verify --dry-run");
    assert_eq!(unread, format!("would remove {first}\nwould remove {good}\n"));
    let pruned = attempt(home, &server, "backup prune b --keep 1");
    assert_refused(&pruned, 0, &[&format!("{broken} does not"), &format!("{damaged} does not")]);
    assert_eq!(text(&pruned.stdout), format!("removed {first}\n"));
    done(home, &server, &format!("backup verify b --backup {good}"));
}

#[test]
fn a_backup_beside_a_running_one_is_its_own() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    done(home, &server, &format!("txn put a {}", "x".repeat(2000)));
    let mut slow = command(home, &server, "backup create b --rate 10").spawn().unwrap();
    let folder = || files_of(&home.join("b"), "").pop();
    wait_for(|| folder().is_some_and(|folder| folder.join("start").exists()));
    done(home, &server, "txn put b 2");
    let made = &json(home, &server, "backup create b")[0];
    slow.kill().unwrap();
    slow.wait().unwrap();
    assert_eq!((&made["keys"], &made["continued"]), (&2.into(), &false.into()));
}

#[test]
fn a_backup_that_is_killed_in_its_incremental_stage_is_continued() {
    let scratch = scratch();
    let home = scratch.path();
    let server = Server::start(&scratch.path().join("store"), &[]);
    done(home, &server, &format!("txn put a {}", "x".repeat(2000)));
    let first = create(home, &server, "b");
    // This leaves the same files as a repeated command that is killed in its second stage.
    let line = "backup create b --incremental --rate 10";
    let mut slow = command(home, &server, line).spawn().unwrap();
    let folders = || files_of(&home.join("b"), "");
    wait_for(|| folders().iter().filter(|folder| folder.join("start").exists()).count() == 2);
    slow.kill().unwrap();
    slow.wait().unwrap();
    done(home, &server, "txn put b 2");
    let made = &json(home, &server, "backup create b")[0];
    assert_eq!((&made["keys"], &made["continued"]), (&2.into(), &true.into()));
    let listed = json(home, &server, "backup list b");
    assert_eq!((&listed[1]["base"], &listed[1]["name"]), (&first.into(), &made["base"]));
    done(home, &server, "backup verify b");
}

#[test]
fn what_looks_like_a_backup_and_is_not_read_is_named() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let [old, new] = ["b", "b"].map(|it| create(home, &server, it));
    shell(home, &format!("ln -s {old} b/latest && mv b/{new} . && mkdir b/notes"));
    assert_eq!(text(&attempt(home, &server, "backup list b").stderr), "");
    let changes = format!("changes/{:020}-{:020}.changes.gz", 1, 2);
    for (make, named) in [
        (format!("cp -r {new} c/{new}.bak"), format!("{new}.bak")),
        (format!("cp -r {new} c/before-upgrade"), "before-upgrade".to_owned()),
        (format!("mkdir c/more && cp -r {new} c/more"), format!("more/{new}")),
        (format!("ln -s ../{new} c/{new}"), new.clone()),
        (format!("tar cf c/monday.tar {new}"), "monday.tar".to_owned()),
        (format!("mkdir c/changes && touch c/{changes}"), changes.clone()),
    ] {
        shell(home, &format!("rm -rf c && cp -a b c && {make} && tar cf c.tar c"));
        for line in ["backup list c", "backup prune c --keep 1"] {
            assert_refused(&attempt(home, &server, line), 0, &[&named, "is not read"]);
        }
        for line in ["restore c", "backup verify c.tar"] {
            assert_refused(&attempt(home, &server, line), 3, &[&named, "is not read", "--backup"]);
            let chosen = attempt(home, &server, &format!("{line} --backup {old}"));
            assert_refused(&chosen, 0, &[&named, "is not read"]);
        }
    }
}

#[test]
fn archives_of_tar_are_read_under_any_path() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    done(home, &server, "txn put k v");
    let [old, new] = ["b", "b --incremental"].map(|it| create(home, &server, it));
    for make in [
        "tar cf x.tar b".to_owned(),
        "tar cf x.tar -C b .".to_owned(),
        "tar cPf x.tar --format posix $PWD/./b/".to_owned(),
        format!("tar cf - b/{old} > x.tar && tar cf - b/{new} >> x.tar"),
    ] {
        shell(home, &make);
        assert_eq!(json(home, &server, "backup verify x.tar")[0]["name"], *new, "{make}");
    }
    shell(home, "cp -al b linked && mkdir deep && mv linked deep && tar cf x.tar deep b");
    done(home, &server, &format!("backup verify x.tar --backup {new}"));
    shell(home, &format!("tar cf x.tar -b 1 b/{old} && truncate -s -1024 x.tar"));
    assert_refused(&attempt(home, &server, "backup verify x.tar"), 3, &["is cut short"]);
    shell(home, "cp -r b c && tar cf x.tar b c");
    assert_refused(&attempt(home, &server, "restore x.tar"), 3, &["in b/ and in c/"]);
    let whole = attempt(home, &server, "backup create -").stdout;
    fs::write(home.join("x.tar"), whole).unwrap();
    assert_eq!(text(&attempt(home, &server, "backup verify x.tar").stderr), "");
}
