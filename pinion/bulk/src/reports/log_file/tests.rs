//! Interval logs as other tools write them, whole and damaged.

use super::*;
use crate::reports::interval_log::{begin, write};
use crate::reports::{all, histogram};
use base64::Engine as _;
use hdrhistogram::serialization::{Serializer as _, V2Serializer};

/// Ten calls with the value 500, in version 2 of the encoding.
fn ten_calls() -> Vec<u8> {
    let (mut calls, mut bytes) = (histogram(), Vec::new());
    calls.record_n(500, 10).unwrap();
    V2Serializer::new().serialize(&calls, &mut bytes).unwrap();
    bytes
}

fn compressed(bytes: &[u8]) -> String {
    let mut stream = Vec::new();
    let mut encoder = flate2::read::ZlibEncoder::new(bytes, flate2::Compression::fast());
    encoder.read_to_end(&mut stream).unwrap();
    let length = u32::try_from(stream.len()).unwrap().to_be_bytes();
    let whole = [&[0x1c, 0x84, 0x93, 0x14], &length, &stream[..]].concat();
    base64::engine::general_purpose::STANDARD.encode(whole)
}

/// Reads a log in which `@` stands for [`ten_calls`].
fn read(text: &str) -> anyhow::Result<Vec<Interval>> {
    let text = text.replace('@', &compressed(&ten_calls()));
    let log = LogFile::read(std::io::Cursor::new(text), "x".to_owned())?;
    log.intervals(log.unit.unwrap_or(Unit::Ns)).collect()
}

#[test]
fn what_was_written_is_read_again() {
    let mut reads = histogram();
    reads.record_n(1_234_567, 10).unwrap();
    let histograms = vec![("read".to_owned(), reads.clone()), ("update".to_owned(), reads)];
    let mut log = Vec::new();
    begin(&mut log, std::time::UNIX_EPOCH).unwrap();
    for second in [1, 3] {
        let (start, length) = (Duration::from_secs(second), Duration::from_secs(1));
        write(&mut log, &Interval { start, length, histograms: histograms.clone() }).unwrap();
    }
    let text = String::from_utf8(log).unwrap();
    assert!(text.contains("\nTag=read,1.000,1.000,1.235,HIST"), "{text}");
    let intervals = read(&text).unwrap();
    assert_eq!(intervals.iter().map(|one| one.start.as_secs()).collect::<Vec<_>>(), [1, 3]);
    assert!(intervals.iter().all(|interval| interval.histograms == histograms));
}

#[test]
fn times_count_in_seconds_from_the_first_interval() {
    for log in [
        "0.127,1.000,0,@\n1.127,1.000,0,@\n2.127,1.000,0,@\n",
        "\u{feff}#[StartTime: 17 (seconds since epoch)]\r\n\r\n2,1,0,@\r\n-0,1,0,@\r1,1,0,@",
        "1700000000.1,1,0,@\n1700000001.1,1,0,@\n1700000002.1,1,0,@\n",
        "0,1,0,@\n1,2,0,@\n2,3,0,@\n",
        "1698300000000,1698300001000,0,@\n1698300001000,1698300002000,0,@\n\
         1698300002000,1698300003000,0,@\n",
    ] {
        let millis = |one: &Interval| (one.start.as_millis(), one.length.as_millis());
        let times: Vec<_> = read(log).unwrap().iter().map(millis).collect();
        assert_eq!(times, [(0, 1000), (1000, 1000), (2000, 1000)], "{log}");
    }
    let never_set = read("9223372036854776.000,-9223372036854776.000,0,@\n").unwrap();
    assert_eq!((never_set[0].length, never_set[0].histograms[0].1.len()), (Duration::ZERO, 10));
}

#[test]
fn a_call_under_several_tags_counts_once() {
    for (tags, kinds) in [
        ("READ-st", "read"),
        ("READ-st READ-rt READ-wt", "read read.service"),
        ("co-fixed raw", "calls calls.service"),
        ("co-fixed raw co-fixed-read raw-read", "read read.service"),
    ] {
        let lines: Vec<_> = tags.split(' ').map(|tag| format!("Tag={tag},0,1,0,@")).collect();
        let found = Latencies::from_iter(read(&lines.join("\n")).unwrap().remove(0).histograms);
        assert_eq!(all(&found).len(), 10, "{tags}");
        assert_eq!(found.into_keys().collect::<Vec<_>>().join(" "), kinds);
    }
}

#[test]
fn ycsb_logs_have_microseconds_and_may_be_joined() {
    let file = |operation| format!("#[Logging for: {operation}]\n0.0,1.0,0,@\n");
    let intervals = read(&["READ", "READ-FAILED", "CLEANUP"].map(file).concat()).unwrap();
    let found = intervals[0].histograms.iter().map(|(tag, calls)| (&tag[..], calls.max() / 1000));
    assert_eq!(found.collect::<Vec<_>>(), [("failed", 500), ("read", 500)]);
}

#[test]
fn an_operation_of_ycsb_counts_once() {
    let file =
        |it| format!("#[Logging for: {it}]\n0,1,0,@\n#[Logging for: Intended-{it}]\n0,1,0,@\n");
    for (operations, expected) in [
        ("READ READ READ UPDATE READ-MODIFY-WRITE VERIFY", 30),
        ("READ READ UPDATE-FAILED READ-MODIFY-WRITE", 10),
        ("READ-MODIFY-WRITE", 10),
        ("READ READ-NOT_FOUND", 10),
        ("SCAN SCAN-LATENCY-PER-RECORD INSERT", 20),
        ("SCAN-LATENCY-PER-RECORD", 10),
    ] {
        let mut intervals = read(&operations.split(' ').map(file).collect::<String>()).unwrap();
        let found = Latencies::from_iter(intervals.remove(0).histograms);
        assert_eq!(all(&found).len(), expected, "{operations}");
    }
}

#[test]
fn older_encodings_and_that_of_go_are_read() {
    let mut go = ten_calls();
    go[11] = 1;
    let words = [&[0; 500 * 8][..], &300_u64.to_be_bytes()].concat();
    let v0 = [&[0x1c, 0x84, 0x93, 0x88], &go[12..32], &300_u64.to_be_bytes(), &words].concat();
    let v1 = |length: u32| {
        [&[0x1c, 0x84, 0x93, 0x81], &length.to_be_bytes(), &go[8..40], &words].concat()
    };
    for (bytes, calls) in [(go.clone(), 10), (v0, 300), (v1(4008), 300), (v1(4048), 300)] {
        let found = encoding::decode(&compressed(&bytes), Unit::Ns).unwrap();
        assert_eq!((found.len(), found.count_at(500)), (calls, calls));
    }
}

#[test]
fn damage_is_an_error_that_names_its_line() {
    let whole = compressed(&ten_calls());
    let cut = format!("0,1,0,{}", &whole[..whole.len() - 4]);
    for line in ["Tag=read,0.000,1.000,1.235,HISTabc!", "hello", "NaN,1,0,@", "0,1,0,", &cut] {
        let error = read(&format!("0,1,0,@\n\n{line}\n")).err().unwrap();
        assert_eq!(error.to_string(), "line 3 of x", "{line}");
    }
}

#[test]
fn a_histogram_with_any_bit_flipped_is_refused_or_can_be_merged() {
    let whole = ten_calls();
    for bit in 0..whole.len() * 8 {
        let mut bytes = whole.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        if let Ok(found) = encoding::decode(&compressed(&bytes), Unit::Ms) {
            assert!(histogram().add(found).is_ok(), "bit {bit}");
        }
        assert!(encoding::decode(&compressed(&whole[..bit / 8]), Unit::Ns).is_err(), "bit {bit}");
    }
}
