//! Files are removed while their store runs.

use super::backup::done;
use super::cluster::cluster;
use super::process::{Server, run, scratch, text};
use super::shortages::{put_large, small_segments, until};
use std::fs;

#[test]
fn an_emptied_data_directory_is_filled_again_while_the_store_runs_and_at_its_stop() {
    for io in ["auto", "portable"] {
        let home = scratch();
        let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
        fs::write(
            &settings,
            text(&fs::read(&settings).unwrap()) + "[tree]\nmemtable_size = \"64K\"\n",
        )
        .unwrap();
        let options = ["--config", &settings, "--io", io];
        let server = Server::start(&directory, &options);
        let empty = || {
            for entry in fs::read_dir(&directory).unwrap() {
                let path = entry.unwrap().path();
                // The store may be writing its files again already.
                drop(fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)));
            }
        };
        assert!(put_large(&server, 0).status.success());
        assert!(server.raw(&["put", "before", "kept"]).status.success());
        empty();
        let is_restored = || {
            let status = cluster(&server, "status");
            let has_trace = text(&status.stdout).contains("store 1 lost files at ");
            has_trace && status.status.success() && directory.join("LOCK").exists()
        };
        assert!(until(is_restored), "{}", text(&cluster(&server, "status").stdout));
        assert!(until(|| server.raw(&["put", "after", "kept"]).status.success()));
        let looked = run(&["inspect", directory.to_str().unwrap(), "verify"]);
        assert!(text(&looked.stderr).contains("in use"), "{}", text(&looked.stderr));
        empty();
        assert!(server.stop().success());
        let server = Server::start(&directory, &options);
        for key in ["large0", "before", "after"] {
            assert!(server.raw(&["get", key]).status.success(), "{key}");
        }
    }
}

#[test]
fn a_store_without_its_data_directory_can_be_backed_up_and_does_not_stop_with_0() {
    let home = scratch();
    let (directory, settings) = (home.path().join("store"), small_segments(home.path()));
    let server = Server::start(&directory, &["--config", &settings]);
    assert!(server.raw(&["put", "key", "kept"]).status.success());
    fs::remove_dir_all(&directory).unwrap();
    // The status can be 1 for another cause before the store has checked its files.
    assert!(until(|| {
        let status = cluster(&server, "status");
        status.status.code() == Some(1) && text(&status.stdout).contains("1: the data directory")
    }));
    let refused = server.raw(&["put", "key", "lost"]);
    assert!(text(&refused.stderr).contains("the data directory"), "{}", text(&refused.stderr));
    done(home.path(), &server, "backup create saved");
    assert_eq!(server.stop().code(), Some(3));
    assert!(!directory.exists());
    let other = Server::start(&home.path().join("other"), &["--config", &settings]);
    done(home.path(), &other, "restore saved");
    assert_eq!(text(&other.raw(&["get", "key"]).stdout).trim(), "kept");
}
