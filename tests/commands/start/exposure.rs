//! A store listens beyond loopback only with certificates, or with `insecure`.

use crate::process::{PINION, SETTINGS, Server, assert_refused, found, run, scratch, server, text};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

/// No machine has this address, so a store that is not refused still serves nobody.
const BEYOND: &str = "192.0.2.1:20160";
const ADVICE: [&str; 5] =
    ["beyond loopback", "init --secure", "--join-token", "--insecure", "PINION_INSECURE=true"];

/// The entries of a directory, and when each was last changed.
fn entries(directory: &Path) -> Vec<(PathBuf, SystemTime)> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let changed = |path: PathBuf| (path.clone(), path.metadata().unwrap().modified().unwrap());
    let mut entries: Vec<_> = paths.chain([directory.to_owned()]).map(changed).collect();
    entries.sort();
    entries
}

/// The program in `home`, with none of the caller's variables.
fn pinion(home: &Path, line: &str) -> Command {
    let mut command = Command::new(PINION);
    command.args(line.split_whitespace()).current_dir(home).env_clear();
    command
}

#[test]
fn a_store_without_certificates_is_refused_before_it_changes_its_directory() {
    let home = scratch();
    let store = home.path().join("store");
    found(&store);
    let before = entries(&store);
    for listen in [BEYOND, "[2001:db8::1]:20160", "[::ffff:192.0.2.1]:20160"] {
        let mut start = server(&store, listen, &[]);
        assert_refused(&start.env_remove("PINION_INSECURE").output().unwrap(), 2, &ADVICE);
    }
    assert_eq!(entries(&store), before);

    // A volume with certificates may be late, so this status lets a service manager try again.
    let line = format!("server --data-dir new --listen {BEYOND} --join 127.0.0.1:1 --cores 1");
    assert_refused(&pinion(home.path(), &line).output().unwrap(), 3, &ADVICE);
    assert!(!home.path().join("new").exists());
}

#[test]
fn insecure_is_a_flag_a_variable_and_a_setting() {
    let home = scratch();
    found(&home.path().join("store"));
    for (flag, variable, setting, is_permitted) in [
        ("", None, "", false),
        ("--insecure", None, "", true),
        ("", Some("true"), "", true),
        ("", Some("1"), "", true),
        ("", None, "insecure = true", true),
        ("", Some("false"), "insecure = true", false),
        ("--insecure=false", Some("true"), "", false),
    ] {
        fs::write(home.path().join("settings"), setting).unwrap();
        let line = format!("config check --data-dir store --listen [::ffff:0.0.0.0]:0 {flag}");
        let mut check = pinion(home.path(), &format!("{line} --config settings --machine other"));
        let output = check.envs(variable.map(|it| ("PINION_INSECURE", it))).output().unwrap();
        assert_refused(&output, 0, &[]);
        let said = text(&output.stderr);
        assert_eq!(said.contains("beyond loopback"), !is_permitted, "{flag} {variable:?}: {said}");
    }
    let mut check = pinion(home.path(), "config check --data-dir store --listen 0.0.0.0:0");
    assert_refused(&check.output().unwrap(), 2, &ADVICE);
    assert_refused(&check.env("PINION_INSECURE", "true").output().unwrap(), 0, &[]);
    assert_refused(&check.env("PINION_INSECURE", "maybe").output().unwrap(), 2, &["--insecure"]);
}

#[test]
fn init_founds_no_cluster_whose_file_its_store_would_refuse() {
    let home = scratch();
    let settings = format!("listen = '{BEYOND}'\n{}", fs::read_to_string(SETTINGS).unwrap());
    fs::write(home.path().join("settings"), settings).unwrap();
    let init = |more| pinion(home.path(), &format!("init --config settings {more}")).output();
    assert_refused(&init("--data-dir a").unwrap(), 2, &ADVICE);
    assert!(!home.path().join("a").exists());
    assert_refused(&init("--data-dir a --secure").unwrap(), 0, &[]);
    assert_refused(&init("--data-dir b --insecure").unwrap(), 0, &[]);
    assert_refused(&init("--data-dir c --certs a/certs").unwrap(), 0, &[]);
}

#[test]
fn a_reload_warns_of_an_address_that_the_next_start_would_refuse() {
    let home = scratch();
    let [store, file] = ["store", "settings"].map(|name| home.path().join(name));
    let write = |first: &str| {
        fs::write(&file, format!("{first}\n{}", fs::read_to_string(SETTINGS).unwrap())).unwrap();
    };
    found(&store);
    write("listen = '127.0.0.1:0'");
    let line = "server --data-dir store --config settings --cores 1 --cpus none";
    let running = Server::begin(pinion(home.path(), line));
    for (insecure, warns) in [(false, true), (true, false)] {
        write(&format!("listen = '{BEYOND}'\ninsecure = {insecure}"));
        let output = run(&["config", "reload", "--pid", &running.pid().to_string()]);
        assert_refused(&output, 0, &[]);
        let said = text(&[output.stdout, output.stderr].concat());
        assert_eq!(said.contains("a start would be refused: listen"), warns, "{said}");
    }
}

#[test]
#[ignore = "needs network namespaces"]
fn insecure_lets_callers_in_only_if_the_store_has_no_certificates() {
    let home = scratch();
    found(&home.path().join("plain"));
    let mut init = pinion(home.path(), "init --secure --data-dir secure --certs admin");
    assert_refused(&init.env("PINION_CONFIG", SETTINGS).output().unwrap(), 0, &[]);
    for (flags, is_open) in
        [("plain --insecure", true), ("secure", false), ("secure --insecure", false)]
    {
        // Only this test reaches the store's network namespace.
        let mut start = Command::new("unshare");
        start.args(["--net", PINION, "server", "--listen", "0.0.0.0:20160", "--status", "0.0.0.0"]);
        start.args(["--advertise", "127.0.0.1", "--cores", "1", "--cpus", "none", "--data-dir"]);
        start.args(flags.split(' ')).current_dir(&home).env("PINION_CONFIG", SETTINGS);
        let running = Server::begin(start);
        let within = |program: &str, line: &str| {
            let mut enter = Command::new("nsenter");
            enter.arg(format!("--net=/proc/{}/ns/net", running.pid())).arg(program);
            enter.args(line.split(' ')).current_dir(&home).output().unwrap()
        };
        assert_refused(&within("ip", "link set lo up"), 0, &[]);
        if is_open {
            assert_refused(&within(PINION, "raw put key value"), 0, &[]);
        } else {
            assert_refused(&within(PINION, "raw put key value --certs admin"), 0, &[]);
            assert_refused(&within(PINION, "raw get key"), 3, &["TLS"]);
        }
    }
}
