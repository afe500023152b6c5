//! Imports of JSON documents, and the repeated keys of `--key-field`.

use super::ExportBed;
use crate::process::{PINION, assert_refused, scratch};
use serde_json::Value;
use std::process::Command;

#[test]
fn documents_are_stored_under_the_field_that_the_option_names() {
    let bed = ExportBed::new();
    let (ada, bo) = (r#"{"_id": "u1", "visits": 3.0}"#, r#"{"tags": ["a"], "_id": 2}"#);
    bed.write("a.jsonl", &format!("{ada}\n{bo}\n"));
    bed.write("a.json", &format!("[\n  {ada},\n  {bo}\n]\n"));
    bed.write("cut.json", &format!("[\n  {ada},\n  {bo}\n"));
    for (kind, file) in [("raw", "a.jsonl"), ("txn", "a.json")] {
        assert_refused(&bed.run(&format!("import {kind} {file}")), 2, &["--key-field"]);
        let cut = bed.run(&format!("import {kind} cut.json --key-field _id --batch-size 1"));
        assert_refused(&cut, 2, &["line 3 of", "cut"]);
        assert_eq!(bed.told(&format!("{kind} scan")), "");
        bed.told(&format!("import {kind} {file} --key-field _id"));
        assert_eq!(bed.told(&format!("{kind} scan")), format!("2\t{bo}\nu1\t{ada}\n"));
    }
}

#[test]
fn an_array_from_a_pipe_is_written_before_its_line_ends() {
    let bed = ExportBed::new();
    let done = bed.pipe("import raw - --key-field id --batch-size 1", r#"[{"id":1},{"id":2},{"#);
    assert_refused(&done, 2, &["document 3", "1 pair written, up to a part of line 1"]);
    assert_eq!(bed.told("raw scan"), "1\t{\"id\":1}\n");
}

#[test]
fn different_rows_with_one_key_are_refused_unless_an_option_names_the_winner() {
    let bed = ExportBed::new();
    let table = "id,item\n7,lamp\n8,sofa\n8,sofa\n7,desk\n";
    let stored = |item| {
        format!("7\t{{\"id\":\"7\",\"item\":\"{item}\"}}\n8\t{{\"id\":\"8\",\"item\":\"sofa\"}}\n")
    };
    bed.write("a.csv", table);
    let import = "import raw a.csv --key-field id --batch-size 1";
    for more in ["", " --existing keep", " --from-line 5"] {
        let said = ["line 2 and line 5", "`7`", "--repeated-keys", "nothing was written"];
        assert_refused(&bed.run(&format!("{import}{more}")), 2, &said);
    }
    assert_eq!(bed.told("raw scan"), "");
    for existing in ["replace", "keep"] {
        for (winner, item) in [("first", "lamp"), ("last", "desk")] {
            let options = format!("--existing {existing} --repeated-keys {winner} --output json");
            let report: Value = bed.told(&format!("{import} {options}")).parse().unwrap();
            assert_eq!(report["repeated"], 2);
            assert_eq!(bed.told("raw scan"), stored(item));
            bed.told("raw delete-range 7 9");
        }
    }
    let piped = "import raw - --format csv --key-field id --batch-size 1";
    let undecidable = bed.pipe(&format!("{piped} --existing keep --repeated-keys last"), table);
    assert_refused(&undecidable, 2, &["save it to a file", "nothing was written"]);
    assert_refused(&bed.pipe(piped, table), 2, &["line 2 and line 5", "--from-line 4"]);
    assert_eq!(bed.told("raw scan"), stored("lamp"));
    assert_refused(&bed.run("import raw a.csv --repeated-keys last"), 2, &["--key-field"]);
}

#[test]
fn ids_of_different_types_with_one_text_are_one_key() {
    let bed = ExportBed::new();
    bed.write("a.json", r#"[{"id":1},{"id":2},{"id":{"$numberLong":"1"}}]"#);
    let done = bed.run("import txn a.json --key-field id");
    assert_refused(&done, 2, &["documents 1 and 3 on line 1", "nothing was written"]);
}

#[test]
fn a_long_line_of_json_is_refused_within_a_few_times_its_size() {
    const LINE_BYTES: usize = 8 << 20;
    let home = scratch();
    for (head, part, tail, options) in [
        (r#"{"data":["#, "[1],", "", ""),
        ("{", r#""":0,"#, r#""a":0}"#, "--extra-cells ignore"),
        ("{", r#""":0,"#, r#""a":0}"#, "--key-field id"),
        (r#"{"key":"a","value":"b","ttl_ms":["#, "[1],", "1]}", ""),
    ] {
        let line = [head, &part.repeat(LINE_BYTES / part.len()), tail].concat();
        std::fs::write(home.path().join("a.jsonl"), line).unwrap();
        let limit_kib = 10 * LINE_BYTES / 1024;
        let script = format!("ulimit -d {limit_kib}; exec \"$0\" import raw a.jsonl {options}");
        let mut command = Command::new("sh");
        command.args(["-c", &script, PINION]).current_dir(home.path());
        assert_refused(&command.output().unwrap(), 2, &["line 1 of a.jsonl"]);
    }
}
