//! A start tries what the store will need later: it falls back, or refuses with the cause.

use super::fail_system_call;
use super::portable::without_io_uring;
use crate::cluster::cluster;
use crate::process::{PINION, Server, assert_refused, found, run, scratch, server, text};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Output};

const ANY_PORT: &str = "127.0.0.1:0";

#[track_caller]
fn assert_done(output: &Output) {
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// As on a FUSE mount that has only what POSIX programs cannot do without.
fn on_plain_file_system(mut command: Command) -> Command {
    fail_system_call(&mut command, libc::SYS_linkat, libc::EOPNOTSUPP);
    fail_system_call(&mut command, libc::SYS_fallocate, libc::ENOSYS);
    // Only x86-64 and aarch64 are built, and both have `renameat` for a rename without flags.
    fail_system_call(&mut command, libc::SYS_renameat2, libc::EINVAL);
    without_io_uring(command)
}

/// Root obeys the permissions of its own files without this capability.
fn without_override(mut command: Command) -> Command {
    const CAP_DAC_OVERRIDE: libc::c_ulong = 1;
    // SAFETY: prctl is safe to call between fork and exec.
    unsafe {
        command.pre_exec(|| {
            // It fails for other users, who lack the capability anyway.
            libc::prctl(libc::PR_CAPBSET_DROP, CAP_DAC_OVERRIDE, 0, 0, 0);
            Ok(())
        });
    }
    command
}

fn with_file_size_limit(mut command: Command, bytes: u64) -> Command {
    let limit = rustix::process::Rlimit { current: Some(bytes), maximum: Some(bytes) };
    let set_limit =
        move || Ok(rustix::process::setrlimit(rustix::process::Resource::Fsize, limit)?);
    // SAFETY: setrlimit is safe to call between fork and exec.
    unsafe { command.pre_exec(set_limit) };
    command
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

#[test]
fn a_store_its_backup_and_an_export_need_no_hard_links() {
    let home = scratch();
    let store = home.path().join("store");
    found(&store);
    let start = || Server::begin(on_plain_file_system(server(&store, ANY_PORT, &[])));
    let first = start();
    assert_done(&first.raw(&["put", "z", "kept"]));
    assert_done(&cluster(&first, "split m"));
    drop(first);
    let second = start();
    assert_eq!(text(&second.raw(&["get", "z"]).stdout), "kept\n");
    let plain = |arguments: &[&str]| {
        let mut command = on_plain_file_system(Command::new(PINION));
        command.args(arguments).env("PINION_CONNECT", &second.address).current_dir(home.path());
        assert_done(&command.output().unwrap());
    };
    plain(&["backup", "create", "backups"]);
    plain(&["backup", "verify", "backups"]);
    plain(&["export", "raw", "pairs.jsonl"]);
    assert!(fs::read_to_string(home.path().join("pairs.jsonl")).unwrap().contains("kept"));
}

#[test]
fn a_start_refuses_what_would_fail_later_and_names_it() {
    let home = scratch();
    let store = home.path().join("store");
    found(&store);
    let mut command = without_io_uring(server(&store, ANY_PORT, &[]));
    fail_system_call(&mut command, libc::SYS_fdatasync, libc::ENOSYS);
    assert_refused(&command.output().unwrap(), 3, &["must be able to sync a file"]);

    let limited = with_file_size_limit(server(&store, ANY_PORT, &[]), 20 << 20).output();
    assert_refused(&limited.unwrap(), 3, &["limit on the file size", "LimitFSIZE"]);

    let start = || without_override(server(&store, ANY_PORT, &[]));
    let region = fs::read_dir(store.join("regions")).unwrap().next().unwrap().unwrap().path();
    set_mode(&region, 0o555);
    let refused = start().output().unwrap();
    set_mode(&region, 0o755);
    assert_refused(&refused, 3, &[region.to_str().unwrap(), "chown -R"]);

    // An empty folder is made again when it is needed.
    let snapshots = store.join("snapshots");
    fs::create_dir(&snapshots).unwrap();
    set_mode(&snapshots, 0o555);
    assert_done(&Server::begin(start()).raw(&["put", "k", "v"]));
    let names = fs::read_dir(&store).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(!names.into_iter().any(|name| name.to_string_lossy().starts_with(".probe")));
    assert!(!snapshots.exists());
}

#[test]
fn a_start_accepts_files_of_others_and_a_limit_that_its_segments_fit() {
    let home = scratch();
    let store = home.path().join("store");
    found(&store);
    for folder in ["regions/5.bak", "cores/0.old"].map(|name| store.join(name)) {
        fs::create_dir(&folder).unwrap();
        set_mode(&folder, 0o555);
    }
    for file in ["pinion.toml.new", "cores/notes.log"].map(|name| store.join(name)) {
        fs::write(&file, "").unwrap();
        set_mode(&file, 0o444);
    }
    let command = without_override(server(&store, ANY_PORT, &["--memory", "768M"]));
    assert_done(&Server::begin(with_file_size_limit(command, 32 << 20)).raw(&["put", "k", "v"]));
}

#[test]
fn a_name_without_an_address_is_no_final_error_but_a_malformed_one_is() {
    let home = scratch();
    let (store, file) = (home.path().join("store"), home.path().join("settings.toml"));
    let (store, late) = (store.to_str().unwrap(), "store-1.invalid:20160");
    fs::write(&file, format!("status = '{late}'")).unwrap();
    for flags in [["--listen", late], ["--status", late], ["--config", file.to_str().unwrap()]] {
        let mut command = Command::new(PINION);
        // No name server can be reached, so no question leaves the process.
        fail_system_call(&mut command, libc::SYS_socket, libc::ENETDOWN);
        command.args(["server", "--data-dir", store]).args(flags);
        assert_refused(&command.output().unwrap(), 3, &["cannot look up", late]);
    }
    for malformed in ["store-1", "store-1:70000"] {
        let refused = run(&["server", "--data-dir", store, "--listen", malformed]);
        assert_refused(&refused, 2, &["is not an address"]);
    }
}
