//! Settings that change while a store runs. `effects` has what each of them does.

mod effects;

use super::cluster::cluster;
use super::process::{PINION, Server, assert_refused, found, run, scratch, server, text};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Command, Output};

/// Small segments keep the start short.
const SMALL: &str = "log.segment_size = '4M'\nlimits.message_max = '2M'\n";

/// A store in a folder of its own. It is started there, with relative paths.
struct ReloadStore {
    server: Server,
    home: tempfile::TempDir,
}

impl ReloadStore {
    fn start(settings: &str, more: &[&str]) -> Self {
        let home = scratch();
        fs::write(home.path().join("pinion.toml"), file_with(settings)).unwrap();
        if !more.contains(&"--join") {
            let mut init = Command::new(PINION);
            init.args(["init", "--data-dir", "store", "--config", "pinion.toml"]);
            assert!(init.current_dir(&home).output().unwrap().status.success());
        }
        let mut command = server("store".as_ref(), "127.0.0.1:0", more);
        command.args(["--config", "pinion.toml", "--status", "127.0.0.1:0"]).current_dir(&home);
        command.stderr(File::create(home.path().join("log")).unwrap());
        Self { server: Server::begin(command), home }
    }

    fn file(&self) -> PathBuf {
        self.home.path().join("pinion.toml")
    }

    fn write(&self, settings: &str) {
        fs::write(self.file(), file_with(settings)).unwrap();
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap()
    }

    /// Runs the unit's `ExecReload`.
    fn reload(&self, more: &[&str]) -> Output {
        let unit = include_str!("../../packaging/debian/pinion.service");
        let line = unit.lines().find_map(|line| line.strip_prefix("ExecReload=/usr/bin/pinion "));
        let line = line.unwrap().replace("$MAINPID", &self.server.pid().to_string());
        run(&line.split(' ').chain(more.iter().copied()).collect::<Vec<_>>())
    }

    /// Writes the file and reloads it. Returns what the command prints.
    #[track_caller]
    fn change(&self, settings: &str) -> String {
        self.write(settings);
        done(&self.reload(&[]))
    }

    fn settings(&self) -> Value {
        objects(&cluster(&self.server, "settings --output json")).remove(0)
    }
}

fn file_with(settings: &str) -> String {
    let value = if settings.contains("value_max") { "" } else { "limits.value_max = '64K'\n" };
    format!("{SMALL}{value}{settings}\n")
}

#[track_caller]
fn done(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

fn objects(output: &Output) -> Vec<Value> {
    text(&output.stdout).lines().map(|line| line.parse().unwrap()).collect()
}

#[test]
fn a_reload_names_what_changes_and_what_needs_a_restart() {
    let store = ReloadStore::start("limits.idle_seconds_max = 99", &["--log-level", "error"]);
    assert!(done(&store.reload(&[])).ends_with("pinion.toml: no setting has changed\n"));
    store.write("replicas = 5\nlog_level = 'trace'\nscrub.rate = '1M'");
    let preview = done(&store.reload(&["--dry-run"]));
    assert!(preview.contains("scrub.rate would change from 4M to 1M"), "{preview}");
    assert_eq!(store.settings()["settings"]["scrub.rate"], "4M");

    let said = done(&store.reload(&[]));
    let expected = [
        "limits.idle_seconds_max changed from 99 to 3600",
        "scrub.rate changed from 4M to 1M",
        "replicas needs a restart to change from 3 to 5",
        "warning: a flag or the environment overrides log_level in the file",
    ];
    assert_eq!(said.lines().skip(1).collect::<Vec<_>>(), expected);
    super::scheduler::wait_for("the log", || expected.iter().all(|it| store.log().contains(it)));
    let shown = store.settings();
    assert_eq!(shown["pending"], json!([{ "name": "replicas", "old": 3, "new": 5 }]));
    assert_eq!(shown["settings"]["log_level"], "error");
    assert!(done(&store.reload(&[])).contains("replicas needs a restart"));

    let said = store.change("limits.value_max = '1M'\nlimits.key_max = 9");
    assert!(said.contains("limits.value_max changed from 64K to 1M"), "{said}");
    // The segments of the start are too small for the default.
    fs::write(store.file(), "").unwrap();
    let said = done(&store.reload(&[]));
    assert!(said.contains("limits.value_max needs a restart to change from 1M to 8M"), "{said}");
    assert!(!said.contains("replicas"), "{said}");
}

#[test]
fn a_file_that_cannot_be_used_changes_nothing() {
    let store = ReloadStore::start("", &[]);
    let (before, file) = (store.settings(), store.file());
    for (wrong, said) in [
        ("limits.busy_percent = 7", "50 to 100"),
        ("limits.value_max = '16000000T'", "limits.value_max"),
        ("unknown = '\x1b[2J'", "line 5"),
        ("[limits", "line 5"),
    ] {
        store.write(&format!("scrub.rate = '1M'\n{wrong}"));
        let output = store.reload(&[]);
        assert_refused(&output, 2, &["no setting has changed", said]);
        assert!(!output.stderr.contains(&0x1b));
    }
    fs::write(&file, vec![b'#'; 2 << 20]).unwrap();
    assert_refused(&store.reload(&[]), 2, &["has more than"]);
    fs::remove_file(&file).unwrap();
    assert_refused(&cluster(&store.server, "reload"), 2, &["store 1: no setting", "cannot read"]);
    assert!(Command::new("mkfifo").arg(&file).status().unwrap().success());
    assert_refused(&store.reload(&[]), 2, &["not a regular file"]);
    super::scheduler::wait_for("the log", || store.log().contains("not a regular file"));
    assert!(!store.log().contains('\x1b'));
    assert_eq!(store.settings(), before);
    done(&store.server.raw(&["put", "k", "v"]));

    // Kubernetes replaces a link to the folder of a ConfigMap.
    fs::remove_file(&file).unwrap();
    symlink("..data/pinion.toml", &file).unwrap();
    let path = |name: &str| store.home.path().join(name);
    for rate in ["2M", "3M"] {
        fs::create_dir(path(rate)).unwrap();
        fs::write(path(rate).join("pinion.toml"), file_with(&format!("scrub.rate = '{rate}'")))
            .unwrap();
        symlink(rate, path("..new")).unwrap();
        fs::rename(path("..new"), path("..data")).unwrap();
        let reload =
            || done(&run(&["config", "reload", "--data-dir", path("store").to_str().unwrap()]));
        let said = std::thread::scope(|scope| {
            [(); 8].map(|()| scope.spawn(reload)).map(|thread| thread.join().unwrap())
        });
        assert_eq!(said.concat().matches(&format!(" to {rate}\n")).count(), 1, "{said:?}");
    }
}

#[test]
fn the_stores_show_where_they_differ_and_reload_without_a_quorum() {
    let first = ReloadStore::start("", &[]);
    let second = ReloadStore::start("", &["--join", &first.server.address]);
    let row = |output: &Output, name: &str| -> Vec<String> {
        let rows = text(&output.stdout);
        let rows = rows.lines().filter(|row| row.starts_with(name));
        rows.map(|row| row.split_whitespace().skip(1).collect::<Vec<_>>().join(" ")).collect()
    };
    first.write("scrub.rate = '1M'");
    second.write("scrub.rate = '2M'\nticker = false");
    assert!(done(&cluster(&first.server, "reload 2")).contains("store 2: scrub.rate changed"));
    let shown = cluster(&first.server, "settings");
    assert_eq!(row(&shown, "scrub.rate"), ["2M 2 yes differs", "4M 1 yes differs"]);
    assert_eq!(row(&shown, "ticker"), ["true 1 no", "true 2 no false after a restart"]);
    assert_eq!([row(&shown, "join"), row(&shown, "replicas")].concat(), [""; 0]);
    assert_eq!(row(&cluster(&first.server, "settings --all"), "replicas"), ["3 all no"]);
    assert_eq!(first.settings()["differing"], json!(["scrub.rate"]));
    assert_refused(&cluster(&first.server, "reload 7"), 3, &["no store 7"]);
    let status = objects(&cluster(&first.server, "status --output json")).remove(0);
    assert_eq!(status["formats"]["can_go_back_to"], "0.6.0");

    // Of two stores, the first has the only vote.
    drop(first);
    assert!(second.change("").contains("scrub.rate changed from 2M to 4M"));
}

#[test]
fn a_store_without_a_file_refuses_a_reload_and_shows_its_settings() {
    let home = scratch();
    let directory = home.path().join("store");
    found(&directory);
    let reload = || run(&["config", "reload", "--data-dir", directory.to_str().unwrap()]);
    assert_refused(&reload(), 3, &["no running store"]);
    let mut command = server(&directory, "127.0.0.1:0", &[]);
    command.env_remove("PINION_CONFIG");
    let _server = Server::begin(command);
    assert_refused(&reload(), 2, &["without a file"]);

    let embedded = pinion::Embedded::builder().temp_dir(home.path()).start().unwrap();
    let ask = |what| run(&["cluster", what, "--connect", &embedded.address().to_string()]);
    assert_refused(&ask("reload"), 2, &["without a file"]);
    assert!(done(&ask("settings")).contains("portable"));
}
