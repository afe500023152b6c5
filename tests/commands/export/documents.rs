//! Imports of JSON documents.

use super::Place;
use crate::process::assert_refused;

#[test]
fn documents_are_stored_under_the_field_that_the_option_names() {
    let place = Place::new();
    let (ada, bo) = (r#"{"_id": "u1", "visits": 3.0}"#, r#"{"tags": ["a"], "_id": 2}"#);
    place.write("a.jsonl", &format!("{ada}\n{bo}\n"));
    place.write("a.json", &format!("[\n  {ada},\n  {bo}\n]\n"));
    place.write("cut.json", &format!("[\n  {ada},\n  {bo}\n"));
    for (kind, file) in [("raw", "a.jsonl"), ("txn", "a.json")] {
        assert_refused(&place.run(&format!("import {kind} {file}")), 2, &["--key-field"]);
        let cut = place.run(&format!("import {kind} cut.json --key-field _id --batch-size 1"));
        assert_refused(&cut, 2, &["line 3 of", "cut"]);
        assert_eq!(place.told(&format!("{kind} scan")), "");
        place.told(&format!("import {kind} {file} --key-field _id"));
        assert_eq!(place.told(&format!("{kind} scan")), format!("2\t{bo}\nu1\t{ada}\n"));
    }
}

#[test]
fn an_array_from_a_pipe_is_written_before_its_line_ends() {
    let place = Place::new();
    let done = place.pipe("import raw - --key-field id --batch-size 1", r#"[{"id":1},{"id":2},{"#);
    assert_refused(&done, 2, &["document 3", "1 pair written, up to a part of line 1"]);
    assert_eq!(place.told("raw scan"), "1\t{\"id\":1}\n");
}
