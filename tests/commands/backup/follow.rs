//! `pinion backup follow` as a service: restarts, full destinations and damaged files.

use super::{attempt, command, create, done, files_of, wait_for};
use crate::process::{Server, assert_refused, scratch};
use crate::start::disks::mount;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Follows until a commit is in a file of the folder `b`.
pub(super) fn follow_a_commit(home: &Path, server: &Server, destination: &str) {
    let files = || files_of(&home.join("b/changes"), ".changes").len();
    let (before, line) = (files(), format!("backup follow {destination} --every 100ms"));
    let mut follower = command(home, server, &line).spawn().unwrap();
    wait_for(|| attempt(home, server, "txn add counter 1").status.success() && files() > before);
    follower.kill().unwrap();
    follower.wait().unwrap();
}

fn holds(home: &Path, server: &Server) -> usize {
    done(home, server, "txn safe-point").matches("follow-").count()
}

#[test]
fn each_destination_has_one_hold() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let other = home.join("other");
    fs::create_dir(&other).unwrap();
    for (folder, destination, count) in [(home, "b", 1), (&other, "b", 2), (home, "./b/", 2)] {
        follow_a_commit(folder, &server, destination);
        assert_eq!(holds(home, &server), count);
    }
    // Another machine has another destination at the same path.
    fs::rename(home.join("b"), home.join("away")).unwrap();
    follow_a_commit(home, &server, "b");
    assert_eq!(holds(home, &server), 3);
}

#[test]
#[ignore = "needs mounts"]
fn a_follower_of_a_full_destination_holds_no_old_versions() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let disk = home.join("b");
    let _mounted = mount("tmpfs", "none", &disk);
    let shrunk = Command::new("mount").args(["-o", "remount,size=1m"]).arg(&disk).status();
    assert!(shrunk.unwrap().success());
    create(home, &server, "b");
    fs::write(disk.join("filler"), vec![0; 1 << 20]).unwrap_err();
    assert_refused(&attempt(home, &server, "backup follow b --every 100ms"), 3, &["No space left"]);
    assert_eq!(holds(home, &server), 0);
}

#[test]
fn missing_and_damaged_changes_are_reported_with_advice() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    create(home, &server, "b");
    assert_refused(&attempt(home, &server, "restore b --until latest"), 0, &["kept no time"]);
    follow_a_commit(home, &server, "b");
    let files = files_of(&home.join("b/changes"), "");
    for file in &files {
        fs::write(file, "").unwrap();
    }
    assert_refused(&attempt(home, &server, "backup follow b"), 3, &["move it away"]);
    for file in &files {
        fs::remove_file(file).unwrap();
    }
    follow_a_commit(home, &server, "b");
    done(home, &server, "backup verify b");
}
