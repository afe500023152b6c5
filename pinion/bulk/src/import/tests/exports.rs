//! The rows of exports, and the backslashes of other files.

use super::{any_bytes, read, records};
use crate::export::{Encoder, Lifetime};
use crate::options::export::Format;
use crate::rows::Record;
use std::time::Duration;

fn random_record(random: &mut fastrand::Rng, lifetime: Lifetime) -> Record {
    let range = if lifetime == Lifetime::Expiry { 1 << 37..1 << 49 } else { 1..u64::MAX };
    let millis = random.bool().then(|| random.u64(range));
    Record {
        key: any_bytes(random),
        value: any_bytes(random),
        ttl: millis.filter(|_| lifetime == Lifetime::Ttl).map(Duration::from_millis),
        expires_ms: millis.filter(|_| lifetime == Lifetime::Expiry),
    }
}

fn encoded(encoder: Encoder, records: &[Record]) -> String {
    let mut text = Vec::new();
    for Record { key, value, ttl, expires_ms } in records {
        let ttl_ms = ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap());
        encoder.row(key, value, ttl_ms.or(*expires_ms), &mut text);
    }
    String::from_utf8(text).unwrap()
}

#[test]
fn any_export_is_read_back_byte_for_byte() {
    for seed in 0..400 {
        for (format, file) in
            [(Format::Jsonl, "f.jsonl"), (Format::Csv, "f.csv"), (Format::Tsv, "f.tsv")]
        {
            let mut random = fastrand::Rng::with_seed(seed);
            let lifetime = random.choice([Lifetime::Endless, Lifetime::Expiry, Lifetime::Ttl]);
            let lifetime = lifetime.unwrap();
            let has_header = format == Format::Jsonl || random.bool();
            let encoder = Encoder { format, is_hex: seed % 8 == 0, has_header, lifetime };
            let mut written: Vec<_> =
                (0..random.usize(..8)).map(|_| random_record(&mut random, lifetime)).collect();
            written.retain(|record| !record.key.is_empty());
            let rows = encoded(encoder, &written);
            let head = |has_bom| String::from_utf8(encoder.head(has_bom)).unwrap();
            let check = |text: &str, options: &str, expected: &[Record]| {
                let read = records(text, &format!("{file} {options}"));
                let read = read.map_err(|error| format!("{error:#}"));
                assert_eq!(read.as_deref(), Ok(expected), "seed {seed}: {options}: {text:?}");
            };
            let options = match (has_header, encoder.is_hex) {
                (true, _) => "",
                (false, false) => "--no-header",
                (false, true) => "--no-header --hex",
            };
            let text = head(random.bool()) + &rows;
            check(&text, options, &written);
            check(&text.replace('\n', "\r\n"), options, &written);
            check(&text, &format!("{options} --escapes"), &written);
            if has_header || encoder.is_hex || format == Format::Tsv {
                check(&text, "", &written);
            }
            if has_header {
                check(&rows, "", &written);
                let joined = [text.as_str(), &head(false), &rows].concat();
                check(&joined, "", &[written.as_slice(), &written].concat());
            }
            let is_control = |it: char| it.is_control() && !"\t\n".contains(it);
            assert!(!text.contains(is_control), "seed {seed}: {text:?}");
        }
    }
}

#[test]
fn pairs_that_resemble_titles_are_read_back_without_a_header() {
    for pairs in [
        "key=value&z=1",
        "value=key&z=1",
        "a=1&key=value&z=1",
        "a=1&sku=price&z=1",
        "host=localhost&port=80&timeout=5",
        "a=&host=localhost&port=80&timeout=5",
        "!=1&# a=1",
        "sep==&z=1",
    ] {
        for (format, file) in [(Format::Csv, "f.csv --no-header"), (Format::Tsv, "f.tsv")] {
            let lifetime = Lifetime::Expiry;
            let encoder = Encoder { format, is_hex: false, has_header: false, lifetime };
            let split = pairs.split('&').filter_map(|pair| pair.rsplit_once('='));
            let written: Vec<_> =
                split.map(|(key, value)| Record::new(key.into(), value.into())).collect();
            assert_eq!(read(&encoded(encoder, &written), file), pairs);
        }
    }
}

#[test]
fn a_backslash_that_begins_no_escape_is_data() {
    assert_eq!(read("key,value\na\\,C:\\Temp\\xml\n", "f.csv"), r"a\=C:\Temp\xml");
    assert_eq!(read(r#"{"key":"a","value":"^\\d+\\x4"}"#, "-"), r"a=^\d+\x4");
}

#[test]
fn a_row_that_contradicts_itself_or_an_option_is_refused() {
    for (text, file, cause) in [
        ("key,value,notation\na,\\x00,pinion\n", "f.csv --no-escapes", "omit --no-escapes"),
        ("61,31,pinion\n", "f.csv --hex", "omit --hex"),
        ("key,value,notation\na,1,algebraic\n", "f.csv", "--extra-cells ignore"),
        ("key,value,notation\na,1,pinion\nb,\\x00,\n", "f.csv", "--escapes"),
        ("key,value,expires_unix_ms\na,1,1.8E+12\n", "f.csv", "expires_unix_ms is"),
        (r#"{"key":"a","value":"1","ttl_ms":5,"expires_unix_ms":1800000000000}"#, "-", "both"),
    ] {
        let error = format!("{:#}", records(text, file).unwrap_err());
        assert!(error.contains(cause), "{error}");
    }
}
