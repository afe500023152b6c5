//! Files of Excel and pandas, in each command that reads rows.

use super::ExportBed;
use crate::process::assert_refused;

#[test]
fn each_command_reads_a_separator_line_and_names_titles_and_an_index() {
    let bed = ExportBed::new();
    bed.write("separator.tsv", "sep=;\r\na;1\r\n");
    bed.write("titles.tsv", "key\tttl_ms\nb\t60000\n");
    bed.write("index.tsv", "\tid\tname\n0\tc\t3\n");
    for command in ["import raw", "import txn", "raw batch-put"] {
        bed.told(&format!("{command} separator.tsv"));
        assert_refused(&bed.run(&format!("{command} titles.tsv")), 2, &["line 1", "ttl_ms"]);
        bed.told(&format!("{command} titles.tsv --no-header"));
        assert_refused(&bed.run(&format!("{command} index.tsv")), 2, &["index=False"]);
    }
    for scan in ["raw scan", "txn scan"] {
        assert_eq!(bed.told(scan), "a\t1\nb\t60000\nkey\tttl_ms\n");
    }
    for steps in ["sep=;\nappend;a;2\n", "sep=\t\nappend\ta\t3\n"] {
        assert!(bed.pipe("txn run -", steps).status.success());
    }
    assert_eq!(bed.told("txn get a"), "123\n");
}

#[test]
fn a_last_line_that_has_expired_wins() {
    let bed = ExportBed::new();
    let past = 1_700_000_000_000_u64;
    bed.write("a.csv", &format!("key,value,expires_unix_ms\na,old,\na,new,{past}\nb,new,{past}\n"));
    for (options, left) in [
        ("", ""),
        (" --batch-size 100", ""),
        (" --existing keep", "a\told\nb\tkept\n"),
        (" --from-line 3", ""),
    ] {
        bed.told("raw put b kept");
        assert_refused(&bed.run(&format!("import raw a.csv{options}")), 0, &[]);
        assert_eq!(bed.told("raw scan"), left, "{options}");
    }
    bed.told("raw put b kept");
    assert_refused(&bed.pipe("raw batch-put -", &format!("b\tnew\tpinion\t{past}\n")), 0, &[]);
    assert_eq!(bed.told("raw scan"), "");
}

#[test]
fn a_file_with_a_pair_over_the_limits_writes_nothing() {
    let bed = ExportBed::new();
    for (key, value) in [("k".repeat(5000), String::new()), ("k".into(), "v".repeat(9 << 20))] {
        bed.write("a.tsv", &format!("a\t1\n{key}\t{value}\n"));
        for kind in ["raw", "txn"] {
            let done = bed.run(&format!("import {kind} a.tsv --batch-size 100"));
            assert_refused(&done, 3, &["line 2", "nothing was written"]);
            assert_eq!(bed.told(&format!("{kind} scan")), "");
        }
    }
}
