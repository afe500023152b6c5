//! Wide tables, compressed files, and rows that are refused or repeated.

use super::{ExportBed, rows};
use crate::process::{assert_refused, text};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::Output;

/// A gzip member with one stored block, so that a test can find and change its text.
fn gzip(text: &str) -> Vec<u8> {
    let length = u16::try_from(text.len()).unwrap();
    [
        b"\x1f\x8b\x08\0\0\0\0\0\0\xff\x01".as_slice(),
        &length.to_le_bytes(),
        &(!length).to_le_bytes(),
        text.as_bytes(),
        &crc32fast::hash(text.as_bytes()).to_le_bytes(),
        &u32::from(length).to_le_bytes(),
    ]
    .concat()
}

fn pipe(bed: &ExportBed, line: &str, input: &[u8]) -> Output {
    let mut child = bed.spawn(line);
    // A command that has found a mistake stops reading; ignore the error.
    let _ = child.stdin.take().unwrap().write_all(input);
    child.wait_with_output().unwrap()
}

#[test]
fn a_compressed_table_is_imported_by_the_title_of_its_key() {
    let bed = ExportBed::new();
    let members = [gzip("name,code\n\"Field, North\",007\n"), gzip("South,8\n")].concat();
    std::fs::write(bed.files.join("a.csv.gz"), &members).unwrap();
    assert_refused(&bed.run("import raw a.csv.gz"), 2, &["--key-field"]);
    bed.told("import raw a.csv.gz --key-field code");
    assert!(pipe(&bed, "import txn - --format csv --key-field code", &members).status.success());
    let north = r#"{"name":"Field, North","code":"007"}"#;
    let south = r#"{"name":"South","code":"8"}"#;
    for scan in ["raw scan", "txn scan"] {
        assert_eq!(bed.told(scan), format!("007\t{north}\n8\t{south}\n"));
    }
}

#[test]
fn a_cut_or_damaged_file_writes_nothing() {
    let bed = ExportBed::new();
    let whole = gzip(&rows(5000, "v"));
    let changed = |byte| {
        let mut changed = whole.clone();
        changed[whole.iter().position(|it| *it == b'\t').unwrap() + 8 * 100] = byte;
        changed
    };
    // Without its tab, a row is wrong long before the checksum is read.
    for bytes in [whole[..whole.len() - 100].to_vec(), changed(b'x')] {
        std::fs::write(bed.files.join("a.tsv.gz"), bytes).unwrap();
        let done = bed.run("import raw a.tsv.gz --batch-size 1K");
        assert_refused(&done, 2, &["gzip data is cut or damaged", "nothing was written"]);
    }
    assert_eq!(bed.told("raw scan"), "");
}

#[test]
fn an_import_from_a_cut_pipe_is_resumed_at_the_line_that_it_names() {
    let bed = ExportBed::new();
    let pairs = rows(900, "value");
    let whole = gzip(&pairs);
    let command = "import raw - --format tsv --batch-size 8K";
    let cut = pipe(&bed, command, &whole[..whole.len() - 11]);
    assert_refused(&cut, 2, &["line 900 of", "cut or damaged", "the written pairs may be wrong"]);
    let said = text(&cut.stderr);
    let line = said.split("--from-line ").nth(1).unwrap().split(' ').next().unwrap();
    let written = line.parse::<usize>().unwrap() - 1;
    assert_eq!(bed.told("raw scan --limit 1000"), rows(written, "value"));
    assert!(pipe(&bed, &format!("{command} --from-line {line}"), &whole).status.success());
    assert_eq!(bed.told("raw scan --limit 1000"), pairs);
}

#[test]
fn a_pipe_with_titles_is_refused_before_its_first_batch() {
    let bed = ExportBed::new();
    let table = "iata\televation\nAMS\t-3\nLHR\t25\nOSL\t208\n";
    for command in ["import raw - --format tsv", "raw batch-put - --per-region"] {
        let done = bed.pipe(&format!("{command} --batch-size 1"), table);
        assert_refused(&done, 2, &["`iata` and `elevation` look like", "--header", "--no-header"]);
        assert_eq!(bed.told("raw scan"), "");
    }
}

#[test]
fn repeated_keys_get_one_warning() {
    let bed = ExportBed::new();
    bed.write("a.tsv", "iata\televation\nAMS\t-3\nLHR\t25\nAMS\t-4\nAMS\t-2\n");
    let done = bed.run("import txn a.tsv --header --batch-size 1 --output json");
    let repeated = "line 4 of a.tsv: the key `AMS` is repeated; the import has read 2 repetitions";
    assert_refused(&done, 0, &[repeated]);
    assert_eq!(text(&done.stderr).lines().count(), 1);
    assert_eq!(
        text(&done.stdout).parse::<Value>().unwrap(),
        json!({"imported": 4, "skipped": 0, "expired": 0, "repeated": 2, "repeated_is_exact": true})
    );
}
