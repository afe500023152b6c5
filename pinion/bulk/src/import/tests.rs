//! Files as an export, people and spreadsheets write them.

mod documents;
mod exports;
mod losses;
mod saved_files;
mod wide_tables;

use super::*;
use clap::Parser;
use std::io::Cursor;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: ImportOptions,
}

/// `arguments` begin with the file's name.
fn records(text: &(impl AsRef<[u8]> + ?Sized), arguments: &str) -> anyhow::Result<Vec<Record>> {
    let options = Command::parse_from(format!("import {arguments}").split_whitespace()).options;
    let format = options.chosen_format()?;
    let mut records = parse(Box::new(Cursor::new(text.as_ref().to_vec())), format, &options)?;
    let read = std::iter::from_fn(|| records.record().transpose());
    let read = read.map(|found| found.map(|(_, record)| record)).collect::<Result<_, _>>()?;
    records.settle().map(|()| read)
}

#[track_caller]
fn read(text: &str, arguments: &str) -> String {
    let show = |Record { key, value, ttl, .. }| {
        let ttl = ttl.map_or_default(|ttl| format!("@{}", ttl.as_millis()));
        String::from_utf8([key, value].join(&b'=')).unwrap() + &ttl
    };
    records(text, arguments).unwrap().into_iter().map(show).collect::<Vec<_>>().join("&")
}

/// The same as [`any_bytes`], without the zeros that a file can have only as escapes.
fn random_bytes(random: &mut fastrand::Rng) -> Vec<u8> {
    any_bytes(random).into_iter().filter(|byte| *byte != 0).collect()
}

/// Random bytes, mixed with text that means something to a reader or to a spreadsheet.
fn any_bytes(random: &mut fastrand::Rng) -> Vec<u8> {
    let pieces = "\"/\"/,/;/\t/\n/\r/\r\n/ / /\\/\\x41/#/=/-/5/@/＝/\u{feff}/\u{a0}/\u{2028}/\
                  \0/\x1a/ü/🦀/\u{200d}/key/value/{/null";
    let pieces: Vec<_> = pieces.split('/').collect();
    let count = random.usize(..6);
    let piece = |_| match random.u8(..4) > 0 {
        true => pieces[random.usize(..pieces.len())].as_bytes().to_vec(),
        false => vec![random.u8(..)],
    };
    (0..count).flat_map(piece).collect()
}

#[test]
fn text_that_is_quoted_only_where_it_must_be_is_read_as_it_is() {
    for seed in 0..600 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (separator, end) = ([",", "\t"][random.usize(..2)], ["\n", "\r\n"][random.usize(..2)]);
        let quoted = |cell: &str| match cell.contains(['"', '\r', '\n']) || cell.contains(separator)
        {
            true => format!("\"{}\"", cell.replace('"', "\"\"")),
            false => cell.to_owned(),
        };
        let mut cell = || String::from_utf8_lossy(&random_bytes(&mut random)).into_owned();
        let (mut text, mut written) = (["key", separator, "value", end].concat(), Vec::new());
        for (key, value) in (0..5).map(|_| (cell(), cell())).filter(|(key, _)| !key.is_empty()) {
            text.extend([&quoted(&key), separator, &quoted(&value), end]);
            written.push(Record::new(key.into(), value.into()));
        }
        let read = records(&text, "f.tsv --quotes --no-escapes");
        assert_eq!(read.map_err(|it| format!("{it:#}")), Ok(written), "seed {seed}: {text:?}");
    }
}

#[test]
fn a_header_settles_the_separator_and_the_columns() {
    for (text, file, expected) in [
        ("Key;Value\r\na;1,5\r\n;\r\nb;\"x;y\"\r\n", "f.csv", "a=1,5&b=x;y"),
        ("\n,\n# note\nvalue,key,\n1,a,\n", "f.CSV", "a=1"),
        ("key,value\na,\"x\n\"\"y\"\"\"\n", "f.csv", "a=x\n\"y\""),
        ("\"key\"\t\"value\"\n\"a\"\t\"1\"\n", "f.tsv", "a=1"),
        ("ttl_ms\tkey\tvalue_hex\n5.0\ta\t31\n\tb\t\n", "f.tsv", "a=1@5&b="),
        ("a\t1\nb\t2\n", "f.tsv", "a=1&b=2"),
        ("key,value\n", "f.csv", ""),
        ("", "f.csv", ""),
    ] {
        assert_eq!(read(text, file), expected);
    }
}

#[test]
fn json_takes_whole_numbers_and_the_output_of_scan() {
    let text = "{\"value\": 5, \"key\": 18446744073709551615, \"ttl_ms\": null}\n\n\
                {\"key\":\"\\\\xc3\\\\xbc\",\"value\":\"a\\nb\",\"ttl_ms\":7}";
    assert_eq!(read(text, "- --escapes"), "18446744073709551615=5&ü=a\nb@7");
}

#[test]
fn an_ambiguous_file_is_refused_with_the_option_that_settles_it() {
    for (text, file, line, option, expected) in [
        ("email,plan\na,1\n", "f.csv", 1, "--header", "a=1"),
        ("a,1\n", "f.csv", 1, "--no-header", "a=1"),
        ("a;1,5\n", "f.csv --no-header", 1, "--separator ';'", "a=1,5"),
        ("\nExport,\nkey,value\na,1\n", "f.csv", 2, "--skip-lines 2", "a=1"),
        ("key,note,value\na,x,1\n", "f.csv", 1, "--extra-cells ignore", "a=1"),
        ("key,value\na,1,5\n", "f.csv", 2, "--extra-cells keep", "a=1,5"),
        ("key,value\na,\\\\host\n", "f.csv", 2, "--no-escapes", "a=\\\\host"),
        ("key,value\na,\\x3dA1\n", "f.csv", 2, "--escapes", "a==A1"),
        ("key\tvalue\r\na\t\"5\"\" disk\"\r\n", "f.tsv", 2, "--quotes", "a=5\" disk"),
        ("a\t1\t5000\n", "f.tsv", 1, "--extra-cells ignore", "a=1"),
        ("id\tname\na\t1\n", "f.tsv", 1, "--header", "a=1"),
        ("key,value\na,1\n", "-", 1, "--format csv", "a=1"),
        (r#"{"key":"a","value":"1","b":2}"#, "-", 1, "--extra-cells ignore", "a=1"),
        (r#"{"key":"a","value":"C:\\\\Temp"}"#, "-", 1, "--no-escapes", r"a=C:\\Temp"),
        (r#"{"key":"a","value":"C:\\\\Temp"}"#, "-", 1, "--escapes", r"a=C:\Temp"),
    ] {
        let error = format!("{:#}", records(text, file).unwrap_err());
        assert!(
            error.starts_with(&format!("line {line} of ")) && error.contains(option),
            "{error}"
        );
        assert_eq!(read(text, &format!("{file} {}", option.replace('\'', ""))), expected);
    }
}

#[test]
fn a_broken_line_is_refused_with_its_cause() {
    for (text, file, cause) in [
        ("key,value\na,\"1\nb,2\n", "f.csv", "never closed"),
        ("key,value\na\n", "f.csv", "fewer cells"),
        ("key,value\n,1\n", "f.csv", "the key is empty"),
        ("key,value,ttl_ms\na,1,0\n", "f.csv", "above 0"),
        ("\nkey, value\na, 1\n", "f.csv", "spaces"),
        ("\nkey,value,value\n", "f.csv", "repeated"),
        ("\n{\"key\":\"a\",\"val", "-", "not valid JSON"),
        ("\n{\"key\":\"a\",\"value\":\"1\"}{}", "-", "not valid JSON"),
        ("\n{\"key\":\"a\",\"key\":\"b\",\"value\":\"1\"}", "-", "repeated"),
        ("\n{\"key\":\"a\",\"value\":\"\\ud83e\"}", "-", "half of a surrogate pair"),
        ("key,value\na,\0\n", "f.csv", "zero byte"),
        ("\n{\"key\":1.50,\"value\":1}", "-", "as a string"),
        ("\n{\"key\":\"a\",\"value_hex\":1e10}", "-", "not hexadecimal"),
        (",key,value\nx,a,1\n", "f.csv", "index of pandas"),
        ("\n\tid\tname\n0\ta\t1\n", "f.tsv", "index of pandas"),
        ("\n{\"key\":\"a\",\"value\":null}", "-", "as a string"),
        ("\n{\"key\":\"a\"}", "-", "no field `value`"),
        ("\n[{\"key\":\"a\",\"value\":\"1\"}]", "-", "array"),
    ] {
        let error = format!("{:#}", records(text, file).unwrap_err());
        assert!(error.starts_with("line 2 of ") && error.contains(cause), "{error}");
    }
}

#[test]
fn a_json_document_is_stored_as_it_is_written() {
    let deep = "[".repeat(500) + &"]".repeat(500);
    let object = r#"{"z": "C:\\x41\n\u00fc}", "a" :[1.0, null], "z":"ü"}"#;
    for value in [object, "[ ]", "19.90", "1E+999", "-0", "123456789012345678901234567890", &deep] {
        for line in [
            format!(r#"{{"key":"a","value":{value}}}"#),
            format!(r#" {{ "value" : {value} , "key" : "a" }} "#),
        ] {
            assert_eq!(read(&line, "-"), format!("a={value}"));
        }
    }
}

#[test]
fn a_line_is_malformed_exactly_if_a_json_parser_says_so() {
    for seed in 0..3000 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut line = r#"{"key":"a","b":true,"value":{"c":[1.5,"\""]},"d":-1}"#.to_owned();
        for _ in 0..random.usize(1..3) {
            let at = random.usize(1..line.len());
            let piece = random.choice(["", " ", ",", ":", "\"", "{", "}", "]", "0", "\\"]).unwrap();
            line.replace_range(at..at + random.usize(..2), piece);
        }
        let read = records(&line, "- --extra-cells ignore --no-escapes");
        let is_malformed = read.is_err_and(|it| format!("{it:#}").contains("not valid JSON"));
        assert_eq!(is_malformed, line.parse::<serde_json::Value>().is_err(), "{line}");
    }
}

#[test]
fn separator_lines_spaced_titles_and_indexes_are_understood() {
    for (text, file, expected) in [
        ("\u{feff}sep=;\r\nkey;value\r\na;1,5\r\n", "f.csv", "a=1,5"),
        ("sep=,\n\nkey,value\na,1\n", "f.csv", "a=1"),
        ("\"SEP=^\"\nkey^value\na^1\n", "f.csv --header", "a=1"),
        ("sep=\t\nkey\tvalue\na\t1\n", "f.tsv", "a=1"),
        ("sep=;\nid;name\na;1\n", "f.csv --header", "a=1"),
        ("sep=;\na;\"1\n2\"\n", "f.csv --no-header", "a=1\n2"),
        ("key, value, ttl_ms\na,1,\nb, 2,5\n", "f.csv", "a=1&b= 2@5"),
        (",key,value\n0,a,1\n1,b,2\n", "f.csv", "a=1&b=2"),
        ("\"\",\"key\",\"value\"\n\"1\",\"a\",1\n", "f.csv", "a=1"),
        ("\tid\tname\n0\ta\t1\n", "f.tsv --header", "a=1"),
        (",id,name\n0,a,1\n", "f.csv --header --extra-cells ignore", "a=1"),
        (",id,n,m\n7,a,1,x\n", "f.csv --header --extra-cells ignore", "a=1"),
        (",n,m\na,1,x\n7,2,y\n", "f.csv --header --extra-cells ignore", "a=1&7=2"),
        (",sku,price\n5,a,1\n2,b,2\n", "f.csv --header", "a=1&b=2"),
        (",key,value\n0,a,1\n7,b,2\n", "f.csv", "a=1&b=2"),
    ] {
        assert_eq!(read(text, file), expected);
    }
}
