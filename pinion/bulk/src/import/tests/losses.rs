//! Files of which an import could lose a part without a word.

use super::{read, records};
use crate::export::{Encoder, Lifetime};
use crate::options::export::Format;
use crate::rows::{INCOMPLETE, Record};
use std::time::Duration;

const SOON_MS: u64 = 1_800_000_000_000;
const FILES: [(Format, &str); 3] =
    [(Format::Jsonl, "f.jsonl"), (Format::Csv, "f.csv"), (Format::Tsv, "f.tsv")];

#[track_caller]
fn refusal(text: &str, arguments: &str) -> String {
    format!("{:#}", records(text, arguments).expect_err(text))
}

/// An export whose first row has a mark, and its pairs.
fn export(encoder: Encoder) -> (Vec<u8>, Vec<Record>) {
    let mut text = encoder.head(false);
    let mut written = Vec::new();
    for (key, value, expires) in
        [("a", "x\n", true), ("#b", "1,5", false), ("c", "1000000", true), ("d", "25", false)]
    {
        let millis = (expires && encoder.lifetime != Lifetime::Endless).then_some(SOON_MS);
        encoder.row(key.as_bytes(), value.as_bytes(), millis, &mut text);
        written.push(Record {
            ttl: millis.filter(|_| encoder.lifetime == Lifetime::Ttl).map(Duration::from_millis),
            expires_ms: millis.filter(|_| encoder.lifetime == Lifetime::Expiry),
            ..Record::new(key.into(), value.into())
        });
    }
    (text, written)
}

#[test]
fn an_export_that_is_cut_within_a_row_is_refused() {
    for (format, file) in FILES {
        for lifetime in [Lifetime::Endless, Lifetime::Expiry, Lifetime::Ttl] {
            for (is_hex, has_header) in [(false, true), (true, true), (false, false), (true, false)]
            {
                let (text, written) = export(Encoder { format, is_hex, has_header, lifetime });
                let is_bare = !has_header && format != Format::Jsonl;
                let arguments = format!("{file} {}", if is_bare { "--no-header" } else { "" });
                // Without a header, nothing before the first mark shows that this is an export.
                let mark = text.windows(6).position(|word| word == b"pinion");
                let first = mark.filter(|_| is_bare).unwrap_or(0) + 1;
                for end in first..=text.len() {
                    let cut = String::from_utf8_lossy(&text[..end]);
                    let is_whole = cut.ends_with('\n');
                    match records(&*cut, &arguments) {
                        Ok(read) => {
                            let rows = cut.lines().count();
                            let rows = rows - usize::from(has_header && format != Format::Jsonl);
                            assert_eq!(read, written[..rows], "{cut:?}");
                        }
                        Err(error) => assert!(!is_whole, "{cut:?}: {error:#}"),
                    }
                }
            }
        }
    }
    let header = "key,value,notation,expires_unix_ms\n";
    assert!(refusal(&format!("{header}a,100\n"), "f.csv").contains("is cut"));
    let cut = format!("{header}a,1,pinion,18");
    assert!(refusal(&cut, "f.csv --key-field key").contains("is cut"));
}

#[test]
fn other_files_and_whole_rows_may_lack_the_last_line_end() {
    for (text, file, expected) in [
        ("key,value\na,1", "f.csv", "a=1"),
        ("key,value,ttl_ms\na,1,5\nb,2", "f.csv", "a=1@5&b=2"),
        ("a\t1\nb\t2", "f.tsv", "a=1&b=2"),
        ("key,value,notation\na,1,pinion", "f.csv", "a=1"),
        (r#"{"key":"a","value":"1"}"#, "f.jsonl", "a=1"),
    ] {
        assert_eq!(read(text, file), expected);
    }
}

#[test]
fn the_last_line_of_a_failed_export_is_refused() {
    for (format, file) in FILES {
        let encoder = Encoder { format, is_hex: false, has_header: true, lifetime: Lifetime::Ttl };
        let text = String::from_utf8(export(encoder).0).unwrap() + INCOMPLETE + "\n";
        assert!(refusal(&text, file).contains("has failed"));
        refusal(&text, &format!("{file} --key-field key"));
    }
}

#[test]
fn a_time_of_expiry_in_another_unit_is_refused() {
    for (file, row) in [
        ("f.jsonl", r#"{"key":"a","value":"1","expires_unix_ms":TIME}"#),
        ("f.csv", "key,value,expires_unix_ms\na,1,TIME\n"),
        ("f.tsv", "a\t1\tpinion\tTIME\n"),
    ] {
        let text = |time: u64| row.replace("TIME", &time.to_string());
        let expiry = |time, option: &str| {
            records(&text(time), &format!("{file} {option}")).unwrap()[0].expires_ms
        };
        for (time, unit) in
            [(SOON_MS / 1000, "s"), (SOON_MS * 1000, "us"), (SOON_MS * 1_000_000, "ns")]
        {
            let option = format!("--expiry-unit {unit}");
            assert!(refusal(&text(time), file).contains(&option));
            refusal(&text(SOON_MS), &format!("{file} {option}"));
            assert_eq!(expiry(time, &option), Some(SOON_MS));
            assert_eq!(expiry(time, "--expiry-unit ms"), Some(time));
        }
        // The year 2000, the year 9999, and the usual numbers for "for ever".
        for time in [946_684_800_000, 253_402_300_799_999, 1 << 53, 1 << 63, u64::MAX] {
            assert_eq!(expiry(time, ""), Some(time));
        }
    }
}

#[test]
fn the_advice_to_ignore_names_all_that_is_left_out() {
    let lines = "{\"db\":0,\"key\":\"a\",\"value\":\"1\",\"notation\":\"x\"}\n\
                 {\"key\":\"b\",\"value\":\"2\",\"ttl\":60,\"size\":1}\n";
    for (text, file) in [
        (lines, "f.jsonl"),
        ("db,key,value,ttl,size\n0,a,1,,\n0,b,2,60,1\n", "f.csv"),
        ("id,name,db,ttl,size\na,1,0,,\nb,2,0,60,1\n", "f.csv --header"),
    ] {
        let error = refusal(text, file);
        assert!(["`db`", "`ttl`", "`size`"].iter().all(|name| error.contains(name)), "{error}");
        let ignoring = format!("{file} --extra-cells ignore");
        assert!(refusal(text, &ignoring).contains("`ttl` is `60`"));
        assert_eq!(read(text, &format!("{ignoring} --drop-expiry")), "a=1&b=2");
    }
    let error = refusal("id,n,n,,n\n", "f.csv --key-field id");
    assert!(error.contains("the columns 3, 4, 5, and all cells after column 5"), "{error}");
}

#[test]
fn only_its_own_option_drops_an_expiry() {
    let table = |title: &str, cell: &str| format!("key,value,{title}\na,1,{cell}\n");
    for title in ["TTL", "pttl", "ttl_seconds", "keyTtlMs", "expireAt", "Expiration time", "ex"] {
        assert!(refusal(&table(title, "60"), "f.csv --extra-cells ignore").contains(title));
        assert_eq!(read(&table(title, "60"), "f.csv --drop-expiry"), "a=1");
        assert_eq!(read(&table(title, "-1"), "f.csv --extra-cells ignore"), "a=1");
    }
    for title in ["settled", "SETTLED", "text", "exported"] {
        assert_eq!(read(&table(title, "60"), "f.csv --extra-cells ignore"), "a=1");
    }
    assert_eq!(read(&table("ttl_ms", "60"), "f.csv --extra-cells ignore"), "a=1@60");
    assert_eq!(read(&table("ttl_ms", "60"), "f.csv --drop-expiry"), "a=1");
    assert_eq!(read("a\t1\t60\tpinion\tnote\n", "f.tsv --extra-cells ignore"), "a=1@60");
}
