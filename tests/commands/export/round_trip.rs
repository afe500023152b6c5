//! An export and its import give the same keys, without options.

use super::ExportBed;
use crate::process::{assert_refused, text};
use pinion_client::{Client, ColumnFamily, Options, Remaining};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

/// Keys with their values, and their times to live in hours.
type ExpiringPairs = BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>)>;

const GZIP: &[u8] = b"\x1f\x8b";
const ZSTD: &[u8] = b"\x28\xb5\x2f\xfd";

/// Random bytes, mixed with text that means something to a reader.
fn random_bytes(random: &mut fastrand::Rng, least: usize) -> Vec<u8> {
    let pieces = "\"/,/;/\t/\n/\r/ /\\/\\\\/\\x41/#/=/\u{feff}/\0/ü/key/value/pinion/sep=";
    let pieces: Vec<_> = pieces.split('/').collect();
    let count = random.usize(least..5);
    let piece = |_| match random.u8(..4) {
        0 => vec![random.u8(..)],
        _ => pieces[random.usize(..pieces.len())].as_bytes().to_vec(),
    };
    (0..count).flat_map(piece).collect()
}

fn random_pairs(seed: u64) -> ExpiringPairs {
    let mut random = fastrand::Rng::with_seed(seed);
    let pair = |_| {
        let hours = random.bool().then(|| random.u64(1..1_000_000));
        (random_bytes(&mut random, 1), (random_bytes(&mut random, 0), hours))
    };
    (0..60).map(pair).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// The pairs as `scan --hex` prints them.
fn listed(pairs: &ExpiringPairs) -> String {
    let line =
        |(key, (value, _)): (&Vec<u8>, &(Vec<u8>, _))| [hex(key), hex(value)].join("\t") + "\n";
    pairs.iter().map(line).collect()
}

fn connect(bed: &ExportBed) -> Client {
    Client::connect_blocking(&[bed.server.address.parse().unwrap()], Options::default()).unwrap()
}

fn ttl_ms(bed: &ExportBed, key: &str) -> u64 {
    bed.told(&format!("raw ttl {key}")).trim().parse().unwrap()
}

#[test]
fn arbitrary_keys_values_and_ttls_come_back_from_each_format_and_compression() {
    let source = ExportBed::new();
    let target = ExportBed::new();
    let writer = connect(&source);
    let reader = connect(&target);
    let names = ["jsonl", "csv", "tsv"]
        .into_iter()
        .flat_map(|format| [("", &b""[..]), (".gz", GZIP), (".zst", ZSTD)].map(|it| (format, it)));
    for (seed, (format, (compression, magic))) in (0..).zip(names) {
        println!("seed {seed}");
        let pairs = random_pairs(seed);
        source.told("raw delete-range  ");
        source.told("txn delete-range  ");
        source.write("in.tsv", &listed(&pairs));
        source.told("import txn in.tsv --hex --no-header");
        let begun = Instant::now();
        for (key, (value, hours)) in &pairs {
            writer
                .blocking()
                .put(ColumnFamily::Default, key, value, hours.map(Duration::from_hours))
                .unwrap();
        }
        for kind in ["raw", "txn"] {
            let name = format!("{kind}.{format}{compression}");
            source.told(&format!("export {kind} {name}"));
            let bytes = std::fs::read(source.files.join(&name)).unwrap();
            assert!(bytes.starts_with(magic), "{name}");
            std::fs::write(target.files.join(&name), &bytes).unwrap();
            target.told(&format!("{kind} delete-range  "));
            if kind == "raw" {
                target.told(&format!("import raw {name}"));
            } else {
                let mut import = target.spawn(&format!("import txn - --format {format}"));
                import.stdin.take().unwrap().write_all(&bytes).unwrap();
                assert_refused(&import.wait_with_output().unwrap(), 0, &[]);
            }
            assert_eq!(target.told(&format!("{kind} scan --hex")), listed(&pairs), "{name}");
        }
        for (key, (_, hours)) in &pairs {
            match (reader.blocking().time_to_live(ColumnFamily::Default, key).unwrap(), hours) {
                (Remaining::Forever, None) => {}
                (Remaining::For(left), Some(hours)) => {
                    let error = left.abs_diff(Duration::from_hours(*hours));
                    assert!(error <= begun.elapsed() + Duration::from_secs(1), "{key:?}: {left:?}");
                }
                other => panic!("{key:?}: {other:?}"),
            }
        }
    }
}

#[test]
fn a_key_keeps_its_time_of_expiry_and_is_left_out_after_it() {
    let bed = ExportBed::new();
    bed.told("raw put long 1 --ttl 1h");
    let line: Value = bed.told("export raw -").parse().unwrap();
    let expires_ms = line["expires_unix_ms"].as_u64().unwrap();
    // The file is read as if it had been written half an hour ago.
    let rows = format!(
        "key,value,expires_unix_ms\nhalf,1,{}\ngone,1,{}\nplain,1,\n",
        expires_ms - 1_800_000,
        expires_ms - 5_400_000
    );
    bed.write("old.csv", &rows);
    for options in ["", " --existing keep", " --batch-size 1"] {
        bed.told("raw delete-range a z");
        let said = bed.told(&format!("import raw old.csv --ttl 5h{options}"));
        assert!(said.starts_with("imported 2 pairs") && said.contains("1 expired key"), "{said}");
        assert_eq!(bed.told("raw scan --keys-only"), "half\nplain\n");
        assert!((1_200_000..2_400_000).contains(&ttl_ms(&bed, "half")));
        assert!(ttl_ms(&bed, "plain") > 3_600_000);
    }
    assert_refused(&bed.run("import txn old.csv"), 2, &["line 2", "time to live"]);
    assert_refused(&bed.run("import txn old.csv --extra-cells ignore"), 2, &["--drop-expiry"]);
    assert!(bed.told("import txn old.csv --drop-expiry").starts_with("imported 3 pairs"));

    // Rows without a header say when they expire too.
    let rows = bed.told("export raw - --format tsv --no-header --prefix half");
    bed.told("raw delete half");
    assert_refused(&bed.pipe("raw batch-put -", &rows), 0, &[]);
    assert!((1_200_000..2_400_000).contains(&ttl_ms(&bed, "half")));
}

#[test]
fn leased_keys_are_left_out_and_counted() {
    let bed = ExportBed::new();
    let lease = bed.told("lease grant 1h");
    for key in ["detached", "leased", "other/leased"] {
        bed.told(&format!("txn put {key} 1 --lease {}", lease.trim()));
    }
    bed.told("txn put detached 2");
    let said: Value = bed.told("export txn now.tsv --no-header --output json").parse().unwrap();
    assert_eq!([&said["exported"], &said["leased"]], [1, 2]);
    assert_eq!(bed.read("now.tsv"), "detached\t2\n");
    // The snapshot decides, also when the lease has ended since.
    bed.told(&format!("lease revoke {}", lease.trim()));
    let past = bed.run(&format!("export txn - --end m --at {}", said["timestamp"]));
    assert_refused(&past, 0, &["left out 1 leased key"]);
    assert_eq!(text(&past.stdout), "{\"key\":\"detached\",\"value\":\"2\"}\n");
    let piped = bed.run("export txn - --format csv --output json");
    assert_eq!(text(&piped.stderr).parse::<Value>().unwrap()["exported"], 1);
}

#[test]
fn an_export_is_private_and_refuses_what_it_cannot_write() {
    let bed = ExportBed::new();
    bed.told("raw put a 1");
    bed.write("open.csv", "");
    let open = std::fs::Permissions::from_mode(0o644);
    std::fs::set_permissions(bed.files.join("open.csv"), open).unwrap();
    for name in ["new.csv", "open.csv"] {
        bed.told(&format!("export raw {name} --force"));
        let mode = bed.files.join(name).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    for name in ["a.csv.xz", "a.csv.BZ2", "a.zip", "a.tar.gz", "a.csv.gz.zst"] {
        let refused = bed.run(&format!("export raw {name} --format csv"));
        assert_refused(&refused, 2, &["cannot be written as"]);
    }
    bed.told("raw put b 2 --cf lock");
    assert_refused(&bed.run("export raw all.csv"), 2, &["--cf default or --cf lock"]);
    assert_eq!(bed.file_count(), 2);
    bed.told("export raw - --prefix a");
    assert_eq!(bed.told("export raw - --cf default"), "{\"key\":\"a\",\"value\":\"1\"}\n");
}

#[test]
fn backslashes_with_two_meanings_are_refused_until_an_option_names_one() {
    let bed = ExportBed::new();
    bed.write(
        "old.jsonl",
        "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"\\\\x41\"}\n",
    );
    bed.write("old.csv", "key,value\na,1\nb,\\x41\n");
    bed.write("scan.tsv", "a\t1\nb\t\\x41\n");
    for (kind, command) in [
        ("raw", "import raw old.jsonl --batch-size 1"),
        ("txn", "import txn old.csv --batch-size 1"),
        ("raw", "raw batch-put scan.tsv"),
    ] {
        assert_refused(&bed.run(command), 2, &["line ", "--escapes", "--no-escapes"]);
        assert_eq!(bed.told(&format!("{kind} scan")), "");
        for (option, value) in [("--escapes", "A"), ("--no-escapes", "\\x41")] {
            bed.told(&format!("{command} {option}"));
            assert_eq!(bed.told(&format!("{kind} get b --exact")), value);
        }
        bed.told(&format!("{kind} delete-range a z"));
    }
}

#[test]
fn a_step_has_escapes_of_bytes_and_needs_an_option_for_a_double_backslash() {
    let bed = ExportBed::new();
    bed.write("byte", "put\tb\t\\x41\n");
    bed.write("double", "put\tb\tC:\\\\temp\n");
    assert_refused(&bed.run("txn run double"), 2, &["line 1", "--escapes", "--no-escapes"]);
    assert_eq!(bed.told("txn scan"), "");
    for (arguments, value) in [
        ("byte", "A"),
        ("byte --no-escapes", r"\x41"),
        ("double --escapes", r"C:\temp"),
        ("double --no-escapes", r"C:\\temp"),
    ] {
        bed.told(&format!("txn run {arguments}"));
        assert_eq!(bed.told("txn get b --exact"), value);
    }
}

#[test]
fn the_exports_of_the_fixtures_are_imported_without_options() {
    let bed = ExportBed::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/exports");
    let expected = std::fs::read_to_string(folder.join("marks-1.txt")).unwrap();
    for name in ["jsonl", "csv.gz", "tsv.zst", "hex.csv", "ttl.tsv"] {
        let name = format!("marks-1.{name}");
        std::fs::copy(folder.join(&name), bed.files.join(&name)).unwrap();
        bed.told("raw delete-range  ");
        bed.told(&format!("import raw {name}"));
        assert_eq!(bed.told("raw scan --hex"), expected, "{name}");
        assert_eq!(bed.told("raw ttl plain"), "forever\n");
        assert!(ttl_ms(&bed, "century") > 0);
    }
}
