//! Defaults on small and large machines, and what `config check` finds of a start's refusals.

use crate::cluster::cluster;
use crate::process::{PINION, Server, assert_refused, found, run, scratch, text};
use crate::shortages::{put_large, until};
use std::fs::{self, File};
use std::net::TcpStream;
use std::process::{Command, Output};

/// The program with a soft and a hard limit on open files.
fn with_files(soft: usize, hard: usize) -> Command {
    let mut command = Command::new("sh");
    let script = format!("ulimit -Sn {soft} && ulimit -Hn {hard} && exec \"$0\" \"$@\"");
    command.args(["-c", &script, PINION]);
    command
}

fn check(flags: &str) -> Output {
    let line = format!("config check --machine this --cpus none {flags}");
    run(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_store_of_24_cores_needs_no_other_ports_few_files_and_little_disk() {
    let home = scratch();
    let [store, log, settings] = ["store", "log", "settings"].map(|name| home.path().join(name));
    fs::write(&settings, "log.segment_size = '8M'\nlimits.value_max = '2M'").unwrap();
    found(&store);
    let ip = format!("127.{}.{}.1", fastrand::u8(1..), fastrand::u8(..));
    let start = || {
        let mut command = with_files(32, 400);
        command.args(["server", "--cores", "24", "--cpus", "none", "--status", &ip]);
        command.args(["--listen", &format!("{ip}:20160")]).arg("--data-dir").arg(&store);
        command.arg("--config").arg(&settings).stderr(File::create(&log).unwrap());
        Server::begin(command)
    };
    let running = start();
    assert_eq!(running.cores[20], format!("{ip}:20180"));
    TcpStream::connect(format!("{ip}:20159")).unwrap();
    let said = || fs::read_to_string(&log).unwrap();
    assert!(until(|| said().contains("portable I/O") && said().contains("is 400")), "{}", said());

    let largest_segment = || {
        let files = fs::read_dir(store.join("cores/23/log")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).max().unwrap()
    };
    assert!(largest_segment() <= 2 << 20);
    assert!(until(|| cluster(&running, "move-core 3 1 23").status.success()));
    assert!((0..6).all(|number| put_large(&running, number).status.success()));
    assert_eq!(largest_segment(), 8 << 20);
    drop(running);
    let again = start();
    assert!((0..6).all(|number| again.raw(&["get", &format!("large{number}")]).status.success()));
}

#[test]
fn an_overridden_setting_is_warned_of_and_can_be_used() {
    let home = scratch();
    let file = home.path().join("settings");
    for (settings, warns) in [("", false), ("log.replay_max = '128M'", true)] {
        fs::write(&file, settings).unwrap();
        let output = check(&format!("--listen 127.0.0.1:0 --config {}", file.display()));
        assert!(output.status.success(), "{output:?}");
        assert_eq!(text(&output.stderr).contains("overrides"), warns, "{output:?}");
    }
}

#[test]
fn little_memory_gives_few_cores() {
    let home = scratch();
    found(home.path());
    let mut command = Command::new(PINION);
    command.args(["server", "--listen", "127.0.0.1:0", "--memory", "100M", "--data-dir"]);
    command.arg(home.path());
    let running = Server::begin(command);
    assert_eq!(running.cores.len(), 1);

    // A store that runs does not fail the check of its own settings. A member needs no `advertise`.
    let (address, directory) = (&running.address, home.path().display());
    let flags = format!("--listen {address} --advertise 0.0.0.0 --join a:1 --data-dir {directory}");
    assert_refused(&check(&flags), 0, &["another process", "--advertise"]);
}

#[test]
fn config_check_refuses_what_a_start_refuses() {
    let home = scratch();
    fs::write(home.path().join("letter"), "dear").unwrap();
    let folder = home.path().display();
    for (flags, said) in [
        ("--cores 21 --status 0.0.0.0:20180", "the port of core 20"),
        ("--cores 2 --listen 127.0.0.1:65535", "the highest port"),
        ("--listen 0.0.0.0:0 --insecure --join a:1", "a new store cannot join"),
        ("--labels zone", "NAME=VALUE"),
        (&format!("--listen 127.0.0.1:0 --data-dir {folder}"), "not a data directory"),
        (&format!("--listen 127.0.0.1:0 --certs {folder}"), "is missing"),
    ] {
        assert_refused(&check(flags), 2, &[said]);
    }
    // Not even root may write there.
    let unwritable = check("--listen 127.0.0.1:0 --data-dir /proc/sys/store");
    assert_refused(&unwritable, 0, &["cannot write to /proc/sys"]);
    let flags = ["config", "check", "--machine", "this", "--listen", "127.0.0.1:0", "--cpus"];
    assert_refused(&run(&[&flags[..], &["9999"]].concat()), 2, &["no processor 9999"]);
    let with_256_cores =
        |hard| with_files(512, hard).args(flags).args(["none", "--cores", "256"]).output().unwrap();
    assert_refused(&with_256_cores(1024), 2, &["open files", "ulimit -n"]);
    assert_eq!(text(&with_256_cores(4096).stdout), "these settings can be used\n");
    assert_eq!(fs::read_dir(home.path()).unwrap().count(), 1);
}

#[test]
fn what_the_machine_lacks_is_an_error_only_on_the_machine_of_the_store() {
    let home = scratch();
    let [present, absent] = ["present", "absent"].map(|name| home.path().join(name));
    fs::create_dir(&present).unwrap();
    let certs = format!("--listen 127.0.0.1:0 --certs {}", absent.display());
    let too_many = pinion_runtime::resources::allowed_processors().len() + 1;
    let cores = format!("--listen 127.0.0.1:0 --cores {too_many}");
    for (flags, said) in [
        (certs.as_str(), "is missing"),
        (&cores, "set cpus to none"),
        ("--listen 127.0.0.1:0 --cpus 9999", "no processor 9999"),
        ("--listen 192.0.2.1:20160 --insecure", "no such address"),
        ("--listen 0.0.0.0:0", "beyond loopback"),
        ("--listen 0.0.0.0:0 --insecure --join a:1", "a new store cannot join"),
    ] {
        for (index, status) in [
            (String::new(), 0),
            (format!("--data-dir {}", absent.display()), 0),
            (format!("--data-dir {}", present.display()), 2),
            (format!("--data-dir {} --machine this", absent.display()), 2),
            (format!("--data-dir {} --machine other", present.display()), 0),
        ] {
            let line = format!("config check {flags} {index}");
            assert_refused(&run(&line.split_whitespace().collect::<Vec<_>>()), status, &[said]);
        }
    }
    assert!(!absent.exists());
}

#[test]
fn wrong_settings_are_errors_and_overrides_are_warnings_on_any_machine() {
    let home = scratch();
    let file = home.path().join("settings");
    for (settings, status, said) in [
        ("replicas = 8", 2, "replicas is 8"),
        ("cores = 21\nstatus = '0.0.0.0:20180'", 2, "the port of core 20"),
        ("cpus = '9999'\nlog.replay_max = '128M'", 0, "overrides"),
    ] {
        fs::write(&file, settings).unwrap();
        let flags = ["config", "check", "--machine", "other", "--config", file.to_str().unwrap()];
        assert_refused(&run(&flags), status, &[said]);
    }
}
