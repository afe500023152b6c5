//! `pinion backup` and `pinion restore` with real stores, directories and pipes.

mod bad_input;
mod choice;
mod encrypted;
mod follow;
mod leases;
mod left_out;

use super::cluster::{cluster, three};
use super::process::{PINION, Server, assert_refused, scratch, text};
use pinion_client::{Client, Options, Transaction, TxnOptions};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A command that runs in `home`, with nothing in its environment but the store's address.
pub(super) fn command(home: &Path, server: &Server, line: &str) -> Command {
    let mut command = Command::new(PINION);
    command.args(line.split(' ')).current_dir(home).env_clear();
    command.env("PINION_CONNECT", &server.address).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

pub(super) fn attempt(home: &Path, server: &Server, line: &str) -> Output {
    command(home, server, line).output().unwrap()
}

/// What a command prints that must succeed.
#[track_caller]
pub(super) fn done(home: &Path, server: &Server, line: &str) -> String {
    let output = attempt(home, server, line);
    assert!(output.status.success(), "{line}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[track_caller]
pub(super) fn json(home: &Path, server: &Server, line: &str) -> Vec<Value> {
    let printed = done(home, server, &format!("{line} --output json"));
    printed.lines().map(|line| line.parse().unwrap()).collect()
}

/// Makes a backup, and returns its name.
#[track_caller]
fn create(home: &Path, server: &Server, arguments: &str) -> String {
    let made = json(home, server, &format!("backup create {arguments}"));
    made[0]["name"].as_str().unwrap().to_owned()
}

/// All raw keys by family, and then all transactional keys.
fn dump(home: &Path, server: &Server) -> [String; 4] {
    ["raw --cf default", "raw --cf lock", "raw --cf write", "txn"]
        .map(|keys| done(home, server, &format!("{keys} scan --limit 100000")))
}

fn files_of(folder: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().ends_with(suffix)).collect()
}

#[track_caller]
pub(super) fn wait_for(is_so: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < Duration::from_mins(1), "it does not come to that");
        std::thread::sleep(Duration::from_millis(10));
    }
}

fn transfer(client: &Client, round: u64) -> bool {
    let keys = [round * 7, round * 7 + 33].map(|it| format!("a{:03}", it % 128).into_bytes());
    let work = async move |transaction: &Transaction| {
        for (key, amount) in keys.iter().zip([-1, 1]) {
            let balance: i64 = text(&transaction.get(key).await?.unwrap()).parse().unwrap();
            transaction.put(key, (balance + amount).to_string().as_bytes())?;
        }
        Ok(())
    };
    client.blocking().transact(TxnOptions::default(), work).is_ok()
}

#[test]
fn a_bank_on_three_stores_of_which_one_is_killed_is_restored_on_one() {
    let scratch = scratch();
    let (home, mut servers) = (scratch.path(), three(scratch.path()));
    let (victim, first) = (servers.remove(0), &servers[0]);
    let accounts: Vec<_> = (0..128).map(|number| format!("a{number:03}")).collect();
    let puts: Vec<_> = accounts.iter().map(|key| format!("put\t{key}\t100\n")).collect();
    fs::write(home.join("accounts"), puts.concat()).unwrap();
    done(home, first, "txn run accounts");
    let borders: Vec<_> = accounts.iter().step_by(2).skip(1).map(String::as_str).collect();
    done(home, first, &format!("cluster split --txn {}", borders.join(" ")));
    let client = Client::connect_blocking(&[first.address.parse().unwrap()], Options::default());
    let (client, transfers, ends) = (client.unwrap(), AtomicU64::new(0), AtomicBool::new(false));
    let backup = std::thread::scope(|scope| {
        let backup = scope.spawn(|| {
            wait_for(|| transfers.load(Ordering::Relaxed) > 10);
            let mut create = command(home, first, "backup create b --rate 500 --output json");
            let child = create.spawn().unwrap();
            let indexes = || files_of(&home.join("b"), "").pop().map(|it| files_of(&it, ".index"));
            wait_for(|| indexes().is_some_and(|indexes| !indexes.is_empty()));
            drop(victim);
            let output = child.wait_with_output().unwrap();
            ends.store(true, Ordering::Relaxed);
            output
        });
        for round in (0..).take_while(|_| !ends.load(Ordering::Relaxed) && !backup.is_finished()) {
            transfers.fetch_add(transfer(&client, round).into(), Ordering::Relaxed);
        }
        backup.join().unwrap()
    });
    assert!(backup.status.success(), "{}", text(&backup.stderr));
    let backup: Value = text(&backup.stdout).parse().unwrap();
    let snapshot = done(home, first, &format!("txn scan --limit 1000 --at {}", backup["ts"]));
    drop(servers);

    let target = Server::start(&home.join("target"), &["--cores", "2"]);
    done(home, &target, "restore b");
    let restored = done(home, &target, "txn scan --limit 1000");
    let balance = |line: &str| line.split('\t').nth(1).unwrap().parse::<i64>().unwrap();
    assert_eq!((restored.lines().map(balance).sum::<i64>(), restored), (12_800, snapshot));
    assert!(json(home, &target, "cluster regions").len() >= 64);
}

#[test]
fn families_expiry_rules_and_settings_come_through_a_pipe() {
    let scratch = scratch();
    let home = scratch.path();
    let [source, target] = ["source", "target"].map(|name| Server::start(&home.join(name), &[]));
    for line in [
        "raw --hex put 00ff 0a00",
        "raw --cf lock put k lock --ttl 1h",
        "raw --cf write put k write",
        "txn put t value",
        "cluster labels 1 disk=fast",
        "cluster rules set one --raw --txn --prefix p --replicas 1 --on disk=fast \
         --no-split-by-load",
        "cluster config set merge_after 3m",
    ] {
        done(home, &source, line);
    }
    let large = source.raw_with_input(&["put", "large", "-"], &vec![b'x'; 5 << 20]);
    assert!(large.status.success());
    done(home, &target, "cluster labels 1 disk=fast");
    let mut create = command(home, &source, "backup create -").spawn().unwrap();
    let restore = command(home, &target, "restore -").stdin(create.stdout.take().unwrap()).output();
    assert_refused(&create.wait_with_output().unwrap(), 0, &["created", "5 keys"]);
    assert_refused(&restore.unwrap(), 0, &[]);
    assert_eq!(dump(home, &target), dump(home, &source));
    let ttl_ms: u64 = done(home, &target, "raw --cf lock ttl k").trim().parse().unwrap();
    assert!((3_000_000..3_610_000).contains(&ttl_ms), "{ttl_ms}");
    assert_eq!(done(home, &target, "raw --cf write ttl k"), "forever\n");
    for shown in ["rules", "config"] {
        assert_eq!(text(&cluster(&target, shown).stdout), text(&cluster(&source, shown).stdout));
    }
    assert!(!done(home, &source, "txn safe-point").contains("backup-"), "a hold stays");
}

#[test]
fn a_prefix_is_restored_beside_other_keys_and_nothing_is_overwritten() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let done = |line: &str| done(home, &server, line);
    for key in ["a", "b/1", "b/2", "c"] {
        done(&format!("raw put {key} old"));
        done(&format!("txn put {key} old"));
    }
    done("cluster config set merge_after 3m");
    create(home, &server, "b");
    done("cluster config set merge_after 4m");
    done("raw put c new");
    done("raw delete-range --prefix b/");
    let (settings, before) = (done("cluster config"), dump(home, &server));
    for (line, said) in [
        ("restore b", "has raw keys already, such as \"a\""),
        ("restore b --prefix b/", "has transactional keys already, such as \"b/1\""),
        ("restore b --continue", "differ from the backup's, such as \"c\""),
    ] {
        assert_refused(&attempt(home, &server, line), 3, &[said]);
        assert_eq!(dump(home, &server), before);
    }
    assert!(done("restore b --prefix b/ --only raw").starts_with("restored 2 keys"));
    assert_eq!(done("raw scan"), "a\told\nb/1\told\nb/2\told\nc\tnew\n");
    done("txn delete b/1");
    assert!(done("restore b --prefix b/ --continue").starts_with("restored"));
    assert_eq!(dump(home, &server)[3], before[3]);
    done("txn put b/3 new");
    assert_refused(&attempt(home, &server, "restore b --prefix b/ --continue"), 3, &["\"b/3\""]);
    assert_eq!(done("cluster config"), settings);
}

#[test]
fn a_region_with_several_indexes_is_shared_and_restored_in_parts() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let done = |line: &str| done(home, &server, line);
    // Long keys fill an index soon.
    let pairs: Vec<_> = (0..1000).map(|it| format!("{it:03}{}\t1\n", "k".repeat(4000))).collect();
    fs::write(home.join("pairs"), pairs.concat()).unwrap();
    done("raw batch-put pairs");
    create(home, &server, "b");
    done("raw delete-range --prefix 99");
    let folder = home.join("b").join(create(home, &server, "b --incremental"));
    assert!(files_of(&folder, ".index").len() > 1 && files_of(&folder, ".data").len() <= 1);
    done("backup verify b");
    done("raw delete-range 1 :");
    assert!(done("restore b --prefix 8").starts_with("restored 100 keys"));
    done("restore b --continue");
    assert_eq!(done("raw scan --limit 1000"), pairs[..990].concat());
}

#[test]
fn pruning_keeps_the_bases_of_what_it_keeps() {
    let scratch = scratch();
    let (home, server) = (scratch.path(), Server::start(&scratch.path().join("store"), &[]));
    let names = |line: &str| -> Vec<String> {
        json(home, &server, line).iter().map(|it| it["name"].as_str().unwrap().into()).collect()
    };
    done(home, &server, "raw put k v");
    let made = ["b", "b --incremental", "b", "b --incremental"].map(|it| create(home, &server, it));
    let abandoned = "20200101T000000Z-0000000";
    for folder in [abandoned, "notes"] {
        fs::create_dir(home.join("b").join(folder)).unwrap();
        fs::write(home.join("b").join(folder).join("file"), "").unwrap();
    }
    assert_eq!(names("backup prune b --keep 1 --keep-within 1h"), [abandoned]);
    assert_eq!(names("backup prune b --keep 3"), [] as [&str; 0]);
    assert_eq!(names("backup prune b --keep 1 --dry-run"), made[..2]);
    assert_eq!(names("backup list b"), made);
    assert_eq!(names("backup prune b --keep 1"), made[..2]);
    assert_eq!(names("backup list b"), made[2..]);
    assert_eq!(names("backup verify b"), made[3..]);
    assert_eq!(files_of(&home.join("b"), "").len(), 3, "two backups and the notes stay");
}

#[test]
fn a_backup_of_format_1_is_restored() {
    let scratch = scratch();
    let server = Server::start(&scratch.path().join("store"), &[]);
    let home = &Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
    let listed = json(home, &server, "backup list backup-1");
    assert_eq!(listed[1]["needs"][0], listed[0]["name"]);
    done(home, &server, "backup verify backup-1");
    let unmet = ["the rule \"one\"", "no key was written", "--no-settings"];
    assert_refused(&attempt(home, &server, "restore backup-1"), 3, &unmet);
    done(home, &server, "cluster labels 1 disk=fast");
    let restored = &json(home, &server, "restore backup-1")[0];
    assert_eq!((&restored["keys"], &restored["expired"]), (&7.into(), &1.into()));
    let raw = format!("\\x00\\xff\t\\x0a\nlong\t{}\np/century\tyes\n", "x".repeat(200));
    assert_eq!(dump(home, &server), [&raw, "k\tlock\n", "k\twrite\n", "a\t1\nz\tchanged\n"]);
    assert_ne!(done(home, &server, "raw ttl p/century"), "forever\n");
    let rule = &json(home, &server, "cluster rules")[0];
    assert_eq!((&rule["name"], &rule["no_split_by_load"]), (&"one".into(), &true.into()));
    assert_eq!(rule["on"]["disk"], "fast");
    let settings = done(home, &server, "cluster config");
    assert!(settings.lines().any(|it| it.starts_with("merge_after") && it.contains(" 3m")));
}

#[test]
fn a_follower_lets_a_restore_stop_before_a_deletion() {
    let scratch = scratch();
    let home = scratch.path();
    let [old, new] = ["old", "new"].map(|name| Server::start(&home.join(name), &[]));
    done(home, &old, "txn put a 1");
    create(home, &old, "b");
    let follower = command(home, &old, "backup follow b --every 100ms").spawn().unwrap();
    done(home, &old, "txn put b 2");
    let before = done(home, &old, "txn timestamp");
    done(home, &old, "txn delete-range a z");
    let after = pinion_client::Timestamp(done(home, &old, "txn timestamp").trim().parse().unwrap());
    let reach =
        || json(home, &old, "backup list b")[0]["changes_until"].as_str().map(str::to_owned);
    wait_for(|| reach() > Some(pinion_backup::utc(after.nominal_time())));
    let id = rustix::process::Pid::from_child(&follower);
    rustix::process::kill_process(id, rustix::process::Signal::TERM).unwrap();
    assert!(text(&follower.wait_with_output().unwrap().stdout).starts_with("kept the changes"));
    done(home, &old, "backup verify b");

    assert_refused(&attempt(home, &new, "backup follow b"), 3, &["destination of its own"]);
    assert_refused(
        &attempt(home, &new, "restore b --until 2999-01-01T00:00:00Z"),
        3,
        &["not to 2999"],
    );
    assert_refused(&attempt(home, &new, "restore b --until 2999-01-01T00:00:00"), 2, &["UTC"]);
    done(home, &new, &format!("restore b --until {}", before.trim()));
    assert_eq!(done(home, &new, "txn scan"), "a\t1\nb\t2\n");
}

#[test]
fn the_changes_of_the_first_format_are_restored() {
    let scratch = scratch();
    let server = Server::start(&scratch.path().join("store"), &[]);
    let home = &Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures");
    done(home, &server, "restore backup-1-changes --until latest");
    let pairs = format!("empty\t\nlast\t1\nlong\t{}\nstays\t0\n", "x".repeat(200));
    assert_eq!(done(home, &server, "txn scan"), pairs);
}

#[test]
fn a_backup_is_restored_on_a_store_with_small_messages() {
    let scratch = scratch();
    let (home, source) = (scratch.path(), Server::start(&scratch.path().join("source"), &[]));
    let rows = |verb: &str| -> String {
        let lines: Vec<_> = (0..8000).map(|it| format!("{verb}key{it}\t{it:040}\n")).collect();
        lines.concat()
    };
    for (file, verb, line) in [("raw", "", "raw batch-put raw"), ("txn", "put\t", "txn run txn")] {
        fs::write(home.join(file), rows(verb)).unwrap();
        done(home, &source, line);
    }
    create(home, &source, "b");
    let config = home.join("small.toml");
    fs::write(&config, "[limits]\nvalue_max = '64K'\nmessage_max = '128K'\n").unwrap();
    let target = Server::start(&home.join("target"), &["--config", config.to_str().unwrap()]);
    done(home, &target, "restore b");
    assert_eq!(dump(home, &target), dump(home, &source));
}
