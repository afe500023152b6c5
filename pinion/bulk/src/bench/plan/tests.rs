//! Workload files, and the flags that override them.

use super::super::achieved::Achieved;
use super::super::records::Records;
use super::super::share::Share;
use super::super::workload::{Action, Generator};
use super::*;
use crate::options::bench::BenchTarget;
use clap::Parser as _;
use std::io::Write as _;
use tempfile::NamedTempFile;

const TOML: &str = r#"records = 1_000_000
key_size = { min = 18, max = 62 }
value_size = [{ value = 100, share = 90 }, { min = "1K", max = "3K", share = 10 }]
ttl = { median = "100s", p99 = "200s" }
scan_length = 7
zipf = 1.21
[mix]
get = "40%"
update = 0.4
delete = 0.1
scan = 0.1
"#;
const YCSB: &str = "! comment\nrecordcount : 1\nrecordcount 5\\\n  00 \noperationcount=7\n\
    fieldcount=4\nfieldlength=9\\u0039\nfieldlengthdistribution=uniform\nthreadcount=3\n\
    readproportion=0.5\nupdateproportion=0.5\nrequestdistribution=exponential\n";

/// The plan of the words after `pinion bench`.
pub(in super::super) fn plan(words: &str) -> Result<Plan, String> {
    #[derive(clap::Parser)]
    struct Line {
        #[command(subcommand)]
        target: BenchTarget,
    }
    match Line::parse_from(format!("bench {words}").split_whitespace()).target {
        BenchTarget::Raw(options) => Plan::new(options, Interface::Raw),
        BenchTarget::Txn(options) => Plan::new(options, Interface::Txn),
    }
    .map_err(|error| format!("{error:#}"))
}

/// The same, with the name of a file as the last word.
pub(in super::super) fn with_file(
    words: &str,
    bytes: &[u8],
) -> Result<(Plan, NamedTempFile), String> {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    Ok((plan(&format!("{words} {}", file.path().display()))?, file))
}

/// The ASCII text with one random change each time.
pub(in super::super) fn mutations(text: &str) -> impl Iterator<Item = String> {
    let pieces = ["", "0", "-", ".", ",", "\n", "\\", "\"", "é", "e99", "999999999999999999", " "];
    let mut random = fastrand::Rng::with_seed(1);
    (0..150).map(move |_| {
        let start = random.usize(..text.len());
        let end = (start + random.usize(..3)).min(text.len());
        [&text[..start], random.choice(pieces).unwrap(), &text[end..]].concat()
    })
}

fn described(flags: &str, text: &str) -> Result<Plan, String> {
    Ok(with_file(&format!("{flags} --workload-file"), text.as_bytes())?.0)
}

/// Draws requests, and checks that each figure is within 5 % of the expected one.
fn assert_achieves(plan: &Plan, expected: &[(&str, f64)]) {
    let mut generator = Generator::new(plan, Records::default(), Share::WHOLE);
    let mut achieved = Achieved::default();
    for _ in 0..50_000 {
        let action = generator.next().unwrap();
        achieved.note(&generator.request(action));
        if let Action::Scan(_, pairs) = action {
            achieved.found.note_scan(vec![((), ""); pairs]);
        }
    }
    achieved.ranks = generator.chooser.ranks;
    let achieved = achieved.json(plan.options.records);
    for (pointer, expected) in expected {
        let found = achieved.pointer(pointer).and_then(Value::as_f64).unwrap();
        let margin = if *pointer == "/zipf_exponent" { 0.02 } else { expected * 0.05 };
        assert!((found - expected).abs() <= margin, "{pointer}: {achieved}");
    }
}

#[test]
fn a_toml_file_gives_its_mix_sizes_and_skew() {
    let expected = [
        ("/mix/read", 0.4),
        ("/mix/delete", 0.1),
        ("/key_size_bytes", 40.0),
        ("/value_size_bytes", 294.8),
        ("/ttl_seconds", 104.5),
        ("/scan_length", 7.0),
        ("/zipf_exponent", 1.21),
    ];
    assert_achieves(&described("raw", TOML).unwrap(), &expected);
}

#[test]
fn the_examples_have_the_shapes_of_twitters_caches() {
    let pointers =
        ["/key_size_bytes", "/value_size_bytes", "/mix/update", "/zipf_exponent", "/ttl_seconds"];
    for (cluster, figures) in [
        (12, [44.0, 1030.0, 0.8, 0.3, 300.0]),
        (15, [18.0, 102.0, 1.0, 0.02, 30.0]),
        (19, [42.0, 101.0, 0.25, 0.74, 25_200.0]),
        (37, [72.0, 20_134.0, 0.37, 0.43, 20.0]),
        (52, [20.0, 273.0, 0.06, 1.21, 86_400.0]),
    ] {
        let words = format!("raw --workload-file ../../examples/workloads/twitter-{cluster}.toml");
        assert_achieves(
            &plan(&words).unwrap(),
            &pointers.into_iter().zip(figures).collect::<Vec<_>>(),
        );
    }
}

#[test]
fn properties_are_read_as_java_reads_them() {
    let plan = described("raw", YCSB).unwrap();
    let BenchOptions { records, operations, connections, .. } = plan.options;
    assert_eq!((records, operations, connections, plan.is_timed), (500, Some(7), 3, false));
    assert_achieves(&plan, &[("/value_size_bytes", 200.0), ("/mix/read", 0.5)]);
}

#[test]
fn a_search_has_the_connections_of_a_run_at_its_rate() {
    for pace in ["--find-rate p99<2ms", "--rate 10k"] {
        let connections = |more| plan(&format!("raw {pace} {more}")).unwrap().options.connections;
        assert_eq!(
            ["--threads 3", "--connections 7", "--threads 64"].map(connections),
            [50, 7, 64]
        );
    }
}

#[test]
fn flags_override_a_file_even_with_their_default_values() {
    let flags = "raw --records 100000 --value-size 100 --duration 10s --connections 50 \
                 --distribution zipfian --workload a";
    assert_eq!(described(flags, YCSB).unwrap().json(), plan("raw").unwrap().json());
    assert_eq!(
        described("raw", "records = '2M'\nmix.read = 1").unwrap().options.records,
        2_000_000
    );
    let key = |flags| described(flags, TOML).unwrap().keys.key(7).to_vec();
    assert_eq!(key("raw --workload load"), key("raw"));
}

#[test]
fn each_option_that_changes_the_work_is_recorded() {
    let options = |more: &str| plan(&format!("txn --workload put --rate 9 {more}")).unwrap().json();
    let flags = "--one-call,--serializable,--through-store,--depth 1,--no-load,--warmup 1s,\
                 --cores 1,--memory 1G,--operations 5,--cpu 0,--timeout 1s,--duration 1s";
    for flag in flags.split(',') {
        assert_ne!(options(flag), options(""), "{flag}");
    }
}

#[test]
fn a_wrong_line_is_named_with_its_cause() {
    for (text, cause) in [
        ("\n[mix]\nread = 50\nupdate = 40", "add up to 90"),
        ("[mix]\nraed = 1", "`raed` is unknown"),
        ("[mix]\nread = -1", "no number from 0"),
        ("mix.read = 1\nrecrods = 5", "unknown property"),
        ("mix.read = 1\nvalue_size = \"1G\"", "over the limit"),
        ("mix.read = 1\nvalue_size = { min = 9, max = 1 }", "not below"),
        ("mix.read = 1\nvalue_size = [{ value = 1, share = 0.5 }]", "add up to 0.5"),
        ("mix.read = 1\nkey_size = 6", "at least 8 bytes"),
        ("mix.read = 1\nzipf = nan", "no number"),
        ("mix.read = 1\nttl = 5", "only raw keys"),
        ("mix.read = 1\nmix.read = 1", "duplicate"),
        ("readproportion=0\nupdateproportion=0", "all proportions are 0"),
        ("readproportion=0.5\nupdateproprotion=0.5", "unknown property `updateproprotion`"),
        ("\nrecordcount=1,000", "not a whole number"),
        ("\nfieldlength=100000000", "over the limit"),
        ("\nworkload=site.ycsb.workloads.TimeSeriesWorkload", "CoreWorkload"),
    ] {
        let error = described("txn", text).err().unwrap();
        assert!(error.starts_with("line 2 of ") && error.contains(cause), "{error}");
    }
}

#[test]
fn any_text_gives_usable_sizes_or_is_refused_with_a_line() {
    for text in mutations(TOML).chain(mutations(YCSB)) {
        match described("raw", &text) {
            Ok(Plan { shape, .. }) => {
                for amounts in [shape.key_size, shape.value_size, shape.ttl_ms, shape.scan_length] {
                    let drawn = amounts.draw(&mut super::super::random::Random(1));
                    assert!((amounts.min()..=amounts.max()).contains(&drawn), "{text}");
                }
            }
            Err(error) => {
                assert!(error.starts_with("line ") || error.contains("connections"), "{error}");
            }
        }
    }
}

#[test]
fn the_inserts_of_a_flag_must_fit_the_keys_of_a_file() {
    let text = "mix.read = 1\nkey_size = 7\nrecords = 4000";
    assert!(described("raw --workload d", text).err().unwrap().contains("at least 11 bytes"));
    assert!(described("raw --workload load", text).is_ok());
}
