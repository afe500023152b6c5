//! `pinion export` and `pinion import`.

mod batches;
mod documents;
mod failed;
mod long_rows;
mod round_trip;
mod saved_files;
mod tables;

use crate::cluster::cluster;
use crate::process::{PINION, Server, assert_refused, scratch, text};
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

/// A store, and a directory in which commands run.
struct ExportBed {
    server: Server,
    files: PathBuf,
    _home: tempfile::TempDir,
}

impl ExportBed {
    fn new() -> Self {
        let home = scratch();
        let files = home.path().join("files");
        std::fs::create_dir(&files).unwrap();
        Self { server: Server::start(&home.path().join("store"), &[]), files, _home: home }
    }

    fn spawn(&self, line: &str) -> Child {
        let mut command = Command::new(PINION);
        command.args(line.split(' ')).env("PINION_CONNECT", &self.server.address);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.current_dir(&self.files).spawn().unwrap()
    }

    fn pipe(&self, line: &str, input: &str) -> Output {
        let mut child = self.spawn(line);
        // A command that has found a mistake stops reading; ignore the error.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.pipe(line, "")
    }

    /// What a command prints. It must succeed without a warning.
    #[track_caller]
    fn told(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
        text(&output.stdout)
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.files.join(name), content).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.files.join(name)).unwrap()
    }

    fn file_count(&self) -> usize {
        std::fs::read_dir(&self.files).unwrap().count()
    }
}

/// Rows of TSV with ascending keys.
fn rows(count: usize, value: &str) -> String {
    (0..count).fold(String::new(), |mut rows, key| {
        writeln!(rows, "{key:05}\t{value}").unwrap();
        rows
    })
}

#[test]
fn binary_pairs_of_several_regions_come_back_from_each_format() {
    let bed = ExportBed::new();
    assert!(cluster(&bed.server, "split @ a").status.success());
    let mut random = fastrand::Rng::with_seed(7);
    let mut hex = |least| {
        (0..random.usize(least..12)).fold(String::new(), |mut digits, _| {
            write!(digits, "{:02x}", random.u8(..)).unwrap();
            digits
        })
    };
    let pairs: std::collections::BTreeMap<_, _> = (0..200).map(|_| (hex(1), hex(0))).collect();
    let dump = pairs.iter().map(|(key, value)| [key, "\t", value, "\n"].concat());
    let dump: String = dump.collect();
    bed.write("dump.tsv", &dump);
    for (kind, family) in [("raw", " --cf lock"), ("txn", "")] {
        bed.told(&format!("import {kind} dump.tsv --hex{family}"));
        for (file, options) in
            [("f.jsonl", ""), ("f.csv", " --bom"), ("f.tsv", ""), ("h.csv", " --hex")]
        {
            let said = bed.told(&format!("export {kind} {kind}-{file}{options}{family}"));
            assert!(said.starts_with(&format!("exported {} pairs", pairs.len())), "{said}");
            bed.told(&format!("{kind} delete-range  {family}"));
            assert_eq!(bed.told(&format!("{kind} scan{family}")), "");
            bed.told(&format!("import {kind} {kind}-{file}{family}"));
            assert_eq!(bed.told(&format!("{kind} scan --hex --limit 1000{family}")), dump);
        }
    }
    assert_eq!(bed.told("raw scan"), "");
}

#[test]
fn an_export_has_its_range_as_text_and_remaining_times_on_request() {
    let bed = ExportBed::new();
    bed.write("in.csv", "key,value,ttl_ms\nu/1,\"Köln, =\",\nu/2,=A1,3600000\nv,3,\n");
    bed.told("import raw in.csv");
    let csv = "key,value,notation,expires_unix_ms\nu/1,\"Köln, =\",pinion,\nu/2,\\x3dA1,pinion,";
    let exported = bed.told("export raw - --format csv --prefix u/");
    assert!(exported.strip_prefix(csv).unwrap().trim().parse::<u64>().is_ok(), "{exported}");
    assert_eq!(bed.told("export raw - --start v"), "{\"key\":\"v\",\"value\":\"3\"}\n");
    let header = "key\tvalue\tttl_ms\tnotation\n";
    assert_eq!(bed.told("export raw - --format tsv --start w --with-ttl"), header);
    assert_eq!(bed.told("export raw all.tsv --with-ttl --output json"), "{\"exported\":3}\n");
    bed.told("import raw all.tsv --cf write");
    assert_eq!(bed.told("raw get u/2 --cf write"), "=A1\n");
    assert_refused(&bed.run("export raw - --start v"), 2, &["--cf write"]);
    assert_eq!(bed.told("raw ttl v --cf write"), "forever\n");
    let ttl_ms: u64 = bed.told("raw ttl u/2 --cf write").trim().parse().unwrap();
    assert!((1..=3_600_000).contains(&ttl_ms), "{ttl_ms}");
    assert_refused(&bed.run("import txn all.tsv"), 2, &["line 3", "time to live"]);
    assert_refused(&bed.run("export raw all.xlsx"), 2, &["--format"]);
}

#[test]
fn an_export_replaces_a_file_only_on_request_and_only_when_it_is_complete() {
    let bed = ExportBed::new();
    bed.told("raw put a 1");
    bed.write("old.csv", "precious");
    let path = bed.files.join("old.csv");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    assert_refused(&bed.run("export raw old.csv"), 2, &["old.csv exists", "--force"]);
    assert_refused(&bed.run("export raw /dev/full --format csv"), 3, &["incomplete", "space"]);
    assert_refused(&bed.run("export raw none/new.csv"), 3, &["cannot write to none/new.csv"]);
    let too_long = format!("export raw old.csv --force --start {}", "k".repeat(20_000));
    assert_refused(&bed.run(&too_long), 3, &["old.csv was not written"]);
    assert_eq!((bed.read("old.csv").as_str(), bed.file_count()), ("precious", 1));
    bed.told("export raw old.csv --force --no-header");
    assert_eq!((bed.read("old.csv").as_str(), bed.file_count()), ("a,1\n", 1));
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn a_transactional_export_is_one_snapshot_and_holds_a_barrier_while_it_runs() {
    let bed = ExportBed::new();
    // The export cannot keep so many pages in memory while nobody reads its pipe.
    let dump = rows(100, &"v".repeat(60_000));
    bed.write("in.tsv", &dump);
    bed.told("import txn in.tsv");
    let begin = || {
        let mut export = bed.spawn("export txn - --format tsv");
        let mut output = BufReader::new(export.stdout.take().unwrap());
        output.read_line(&mut String::new()).unwrap();
        assert!(bed.told("txn safe-point").contains("export-"));
        (export, output)
    };
    let (mut export, mut output) = begin();
    bed.told("txn put 00099 changed");
    let mut rest = String::new();
    output.read_to_string(&mut rest).unwrap();
    assert!(export.wait().unwrap().success() && rest == dump.replace('\n', "\tpinion\n"));
    assert!(!bed.told("txn safe-point").contains("export-"));

    let (export, _unread) = begin();
    let pid = rustix::process::Pid::from_child(&export);
    rustix::process::kill_process(pid, rustix::process::Signal::TERM).unwrap();
    let ended = export.wait_with_output().unwrap();
    assert_eq!(ended.status.signal(), Some(libc::SIGTERM));
    assert!(text(&ended.stderr).contains("incomplete"));
    assert!(!bed.told("txn safe-point").contains("export-"));
}

#[test]
fn an_import_replaces_or_keeps_the_keys_that_exist() {
    let bed = ExportBed::new();
    bed.write("in.csv", "key,value\na,new\nb,first\nb,last\n");
    for kind in ["raw", "txn"] {
        bed.told(&format!("{kind} put a old"));
        let kept = bed.run(&format!("import {kind} in.csv --existing keep --output json"));
        assert_refused(&kept, 0, &["`b` is repeated", "its first value"]);
        assert_eq!(
            text(&kept.stdout).parse::<Value>().unwrap(),
            json!({
                "imported": 1, "skipped": 2, "expired": 0, "repeated": 1, "repeated_is_exact": true
            })
        );
        assert_eq!(bed.told(&format!("{kind} scan")), "a\told\nb\tfirst\n");
        let replaced = bed.run(&format!("import {kind} in.csv"));
        assert_refused(&replaced, 0, &["`b` is repeated", "its last value"]);
        assert!(text(&replaced.stdout).contains("3 pairs, replacing"));
        assert_eq!(bed.told(&format!("{kind} scan")), "a\tnew\nb\tlast\n");
    }
}

#[test]
fn a_failed_import_says_what_is_written_and_can_be_continued() {
    let bed = ExportBed::new();
    let good = format!("key\tvalue\n{}", rows(5, "v"));
    bed.write("good.tsv", &good);
    bed.write("bad.tsv", &format!("{good}oops\n"));
    bed.write("long.tsv", &format!("{good}{}\tv\n", "k".repeat(5000)));
    for kind in ["raw", "txn"] {
        // A batch has space for two pairs.
        let import = |rest: &str| format!("import {kind} --batch-size 150 {rest}");
        let all = || bed.told(&format!("{kind} scan"));
        assert_refused(&bed.run(&import("bad.tsv")), 2, &["line 7", "nothing was written"]);
        assert_eq!(all(), "");
        let piped = bed.pipe(&import("- --format tsv"), &bed.read("bad.tsv"));
        assert_refused(&piped, 2, &["line 7", "4 pairs written", "--from-line 6"]);
        assert_eq!(all(), rows(4, "v"));
        assert!(bed.told(&import("good.tsv --from-line 6")).starts_with("imported 1 pair,"));
        assert_eq!(all(), rows(5, "v"));
        let said = ["line 7 of long.tsv", "5000", "nothing was written"];
        assert_refused(&bed.run(&import("long.tsv")), 3, &said);
        let piped = bed.pipe(&import("- --format tsv"), &bed.read("long.tsv"));
        assert_refused(&piped, 3, &["line 7", "5000", "5 pairs written", "--from-line 7"]);
    }
    assert_eq!(bed.told("txn locks"), "");
}

#[test]
fn a_header_below_a_caption_is_not_imported_as_a_pair() {
    let bed = ExportBed::new();
    for (name, options, content) in [
        ("hex.tsv", "", "Report\t\nkey_hex\tvalue_hex\n61\t31\n"),
        ("swapped.tsv", "", "Report\t\nvalue\tkey\n2\tb\n"),
        ("caption.csv", " --header", "Report,May\nkey,value\nc,3\n"),
    ] {
        bed.write(name, content);
        let line = format!("import raw {name}{options}");
        assert_refused(&bed.run(&line), 2, &["line 2", "--skip-lines 1"]);
        assert!(bed.run(&format!("{line} --skip-lines 1")).status.success());
    }
    assert_eq!(bed.told("raw scan"), "a\t1\nb\t2\nc\t3\n");
}
