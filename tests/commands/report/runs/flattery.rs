//! Runs that could look better than they are, or blame the stores for a limit of the tool.

use super::{ReportBed, first_line};
use crate::process::{PINION, assert_refused, text};
use std::process::Command;

#[test]
fn each_run_on_a_cluster_draws_a_seed_that_repeats_it() {
    let bed = ReportBed::new();
    let puts = "bench raw --workload put --distribution uniform --records 1000M --operations 5 \
        --no-load --keep --connections 1";
    let done = bed.command(puts).output().unwrap();
    let seed = first_line(&done)["seed"].as_u64().unwrap();
    assert!(seed < 1 << 53 && text(&done.stderr).contains(&format!("--seed {seed}")));
    bed.json(&format!("{puts} --seed {seed}"));
    assert_eq!(bed.pairs("raw").len(), 5);
    bed.json(puts);
    assert_eq!(bed.pairs("raw").len(), 10);

    let output = |words: &str| bed.command(words).output().unwrap();
    let print = "bench raw --print-operations 9";
    assert_eq!(output(print).stdout, output(&format!("{print} --seed 1")).stdout);
    let rounds = "bench raw --records 9 --connections 1 --rounds 2 --duration 100ms --against";
    let compared = first_line(&output(&format!("{rounds} {}", bed.server.address)));
    let seeds = ["baseline", "candidate"].map(|side| compared[side]["seed"].as_u64().unwrap());
    assert!(seeds[0] == seeds[1] && seeds[0] != 1, "{seeds:?}");
}

#[test]
fn scans_and_reads_count_what_they_return() {
    let bed = ReportBed::new();
    for way in ["raw", "txn", "txn --through-store"] {
        let scans =
            format!("bench {way} --workload scan --records 1 --operations 9 --connections 1");
        let empty = bed.json(&format!("{scans} --no-load"));
        assert!(empty["not_found"] == 9 && empty["achieved"]["scan_length"] == 0.0, "{empty}");
        assert!(empty["warnings"].to_string().contains("found nothing"));
        let found = bed.json(&scans);
        assert!(found["not_found"] == 0 && found["achieved"]["scan_length"] == 1.0, "{found}");
    }
    bed.json("bench raw --workload load --records 1 --value-size 7");
    let reads = bed.json("bench raw --workload c --records 1 --operations 9 --no-load");
    assert_eq!(reads["achieved"]["read_size_bytes"], 7.0);
    assert!(reads["warnings"].to_string().contains("found 7 B"));
    for (name, more) in [("scans", "scan --operations 9"), ("rounds", "c --rounds 2 --duration 1s")]
    {
        let words = format!("bench raw --records 1 --no-load --name {name} --workload {more}");
        assert!(bed.json(&words)["warnings"].to_string().contains("found 7 B"), "{name}");
        assert_refused(
            &bed.command(&format!("report {name}")).output().unwrap(),
            0,
            &["found 7 B"],
        );
    }
}

#[test]
fn a_replay_says_that_the_order_of_a_hot_key_held_it_back() {
    let bed = ReportBed::new();
    let is_told = |keys: u32| {
        let lines: Vec<_> = (0..200).map(|it| format!("0.0 update k{} 9\n", it % keys)).collect();
        std::fs::write(bed.directory.path().join("trace"), lines.concat()).unwrap();
        bed.json("bench raw --trace trace")["warnings"].to_string().contains("order")
    };
    assert_eq!([1, 200].map(is_told), [true, false]);
}

#[test]
fn a_trace_is_read_by_its_titles_and_a_guess_gets_a_notice() {
    let bed = ReportBed::new();
    for (lines, operations, ttl, notice) in [
        ("time,op,key\n47514.5,get,a\n47514.51,get,b", 2, None, "`time_days`"),
        ("time_days,op,key\n47514.5,get,a\n47514.51,get,b", 1, None, ""),
        ("elapsed_ms,op,key\n0,get,a\n100,get,b", 2, None, "by position"),
        ("time\top\tkey\tsize\tlatency_ms\n0\tset\ta\t4\t9", 1, None, "ignored"),
        ("time\top\tkey\tsize\texpiry\n0\tset\ta\t4\t9", 1, Some(9.0), "Size, Ttl]"),
        ("0\tset\titem 7\t9", 1, Some(9.0), "line 1 of trace: spaces"),
        ("time\top\tkey\tsize\n0\tset\titem 7\t9", 1, None, ""),
    ] {
        std::fs::write(bed.directory.path().join("trace"), lines).unwrap();
        let done = bed.command("bench raw --trace trace --duration 1m").output().unwrap();
        assert_refused(&done, 0, &[notice]);
        assert_eq!(text(&done.stderr).contains("pinion: "), !notice.is_empty(), "{done:?}");
        assert_eq!(first_line(&done)["operations"], operations, "{lines}");
        assert_eq!(first_line(&done)["achieved"]["ttl_seconds"].as_f64(), ttl, "{lines}");
    }
}

#[test]
fn the_files_of_one_run_of_ycsb_are_not_merged_in_silence() {
    let bed = ReportBed::new();
    let calls = "HISTFAAAACR4nJNpmSzMwMDAwgABzFCaEURYzzrFYP8BInCc8QI/AGElBcQ=";
    for tag in ["READ", "VERIFY", "READ-MODIFY-WRITE"] {
        let log = format!("#[Logging for: {tag}]\n0.0,1.0,0.1,{calls}\n");
        std::fs::write(bed.directory.path().join(tag), log).unwrap();
    }
    for (other, is_told) in [("VERIFY", false), ("READ-MODIFY-WRITE", true)] {
        let done = bed.command(&format!("report READ {other}")).output().unwrap();
        assert_refused(&done, 0, &[]);
        assert_eq!(text(&done.stderr).contains("`cat`"), is_told, "{done:?}");
    }
}

#[test]
fn a_client_without_descriptors_says_so_and_cleans_up() {
    let bed = ReportBed::new();
    for pace in ["--depth 1", "--rate 1k"] {
        let line = format!(
            "ulimit -n 100; exec \"$0\" bench raw --connect {} --records 9 --connections 99 \
             --duration 300ms --timeout 2s {pace}",
            bed.server.address
        );
        let mut shell = Command::new("sh");
        let done = shell.args(["-c", &line, PINION]).current_dir(&bed.directory).output().unwrap();
        assert_refused(&done, 3, &[]);
        let said = text(&done.stdout) + &text(&done.stderr);
        assert!(said.contains("ulimit -n") && !said.contains("The stores refused"), "{said}");
        assert_eq!(bed.pairs("raw").len(), 0);
    }
}

#[test]
fn tables_fit_a_terminal_and_leave_out_thin_percentiles() {
    let bed = ReportBed::new();
    let words = "bench raw --records 9 --rate 90,1000M --arrivals random --duration 1s --name run";
    let plain = text(&bed.command(&format!("{words} --output plain")).output().unwrap().stdout);
    assert!(plain.lines().all(|line| line.len() <= 80), "{plain}");
    let row = plain.lines().find(|line| line.starts_with("90 ")).unwrap();
    let times = row.split_whitespace().skip(2).take(4).map(|cell| cell.ends_with('s'));
    let figures = &bed.json("report run")["steps"][0]["latency_us"]["all"];
    let calls = figures["calls"].as_u64().unwrap();
    assert!(times.eq([2, 100, 1000, 1].map(|needed| calls >= needed)), "{plain}");
    assert!(figures["p99.9"].is_number());
}
