//! The documents of `--key-field`.

use super::{Record, random_bytes, records};
use serde_json::{Value, json};

const OPTIONS: &str = "f.json --key-field id";

#[test]
fn documents_stay_as_they_are_in_any_arrangement_and_encoding() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let end = random.choice(["\n", "\r\n", "\r", ""]).unwrap();
        let (mut documents, mut written) = (Vec::new(), Vec::new());
        for _ in 0..random.usize(..5) {
            let key = format!("k{}", String::from_utf8_lossy(&random_bytes(&mut random)));
            let document = json!({ "a": [{ "id": 1 }, "}"], "id": key, "z": key });
            let document = format!("{document:#}").replace('\n', end);
            written.push(Record::new(key.into(), document.clone().into()));
            documents.push(document);
        }
        for text in [documents.join(end), format!("{end}[{end}{}]{end}", documents.join(" ,"))] {
            let marked = format!("\u{feff}{text} ");
            let wide = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for bytes in [text.into_bytes(), marked.into_bytes(), wide] {
                assert_eq!(records(&bytes, OPTIONS).unwrap(), written, "seed {seed}");
            }
        }
    }
}

#[test]
fn a_key_is_the_text_of_its_field() {
    for (id, more, key) in [
        ("123456789012345678901234567890", "", "123456789012345678901234567890"),
        (r#"{ "$oid": "65a1" }"#, "", "65a1"),
        (r#"{"$numberLong":"-7"}"#, "", "-7"),
        (r#"{"a":{"b":5}}"#, ".a.b", "5"),
        (r#"{"a":1},"id.a":2"#, ".a", "2"),
        (r#""\\x41\u00fc","cut":"\ud83e""#, "", "\\x41ü"),
        (r#""\\x41""#, " --escapes", "A"),
        (r#""a","\ud83e":1"#, "", "a"),
        (r#""41""#, " --hex", "A"),
    ] {
        let text = format!(r#"{{"id":{id}}}"#);
        let read = records(&text, &format!("{OPTIONS}{more}")).unwrap();
        assert_eq!(read, [Record::new(key.into(), text.into())]);
    }
}

#[test]
fn a_wrong_document_is_named_with_its_line_and_cause() {
    for (rest, cause) in [
        (r#"{"ID":1}]"#, "document 2: there is no field `id`; the document has `ID`"),
        (r#"{"rows":[{"id":1}]}]"#, "jq .FIELD"),
        (r#"{"id":null}]"#, "is `null`"),
        (r#"{"id":1.5}]"#, "is `1.5`"),
        (r#"{"id":""}]"#, "the key is empty"),
        (r#"{"id":1,"id":2}]"#, "repeated"),
        (r#"{"id":{"$oid":"a","$oid":"b"}}]"#, "but a key is"),
        (r#"{"id":"\ud83e"}]"#, "half of a surrogate pair"),
        ("{\"id\":\"\0\"}]", "zero byte"),
        ("\0{\0", "zero byte"),
        (r#"{"id":"a"#, "ends within the document"),
        ("{\"id\":1}\n", "no `]`"),
        ("{\"id\":1,\n\"a\":NaN}]", "expected value on line 3"),
        ("]", "after the comma"),
    ] {
        let text = format!("[{{\"id\":0}},\r\n{rest}");
        let error = format!("{:#}", records(&text, OPTIONS).unwrap_err());
        assert!(error.starts_with("line 2 of ") && error.contains(cause), "{error}");
    }
}

#[test]
fn a_changed_array_is_read_exactly_if_a_json_parser_finds_its_keys() {
    for seed in 0..2000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut text = r#"[{"id":"a","b":{"c":[1.5,"\"}"]}}, {"id":"bc"}]"#.to_owned();
        let at = random.usize(1..text.len());
        let piece = random.choice(["", "\n", ",", "\"", "{", "}", "[", "0", "\\"]).unwrap();
        text.replace_range(at..at + random.usize(..2), piece);
        let key = |it: &Value| Some(it["id"].as_str().filter(|id| !id.is_empty())?.into());
        let parsed = serde_json::from_str::<Vec<Value>>(&text).ok();
        let expected: Option<Vec<Vec<u8>>> = parsed.and_then(|all| all.iter().map(key).collect());
        let read = records(&text, OPTIONS).ok();
        assert_eq!(read.map(|all| all.into_iter().map(|it| it.key).collect()), expected, "{text}");
    }
}
