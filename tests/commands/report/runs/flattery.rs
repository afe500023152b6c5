//! Runs that could look better than they are, or blame the stores for a limit of the tool.

use super::{Stage, first_line};
use crate::process::{PINION, assert_refused, text};
use std::process::Command;

#[test]
fn each_run_on_a_cluster_draws_a_seed_that_repeats_it() {
    let stage = Stage::new();
    let puts = "bench raw --workload put --distribution uniform --records 1000M --operations 5 \
        --no-load --keep --connections 1";
    let done = stage.command(puts).output().unwrap();
    let seed = first_line(&done)["seed"].as_u64().unwrap();
    assert!(seed < 1 << 53 && text(&done.stderr).contains(&format!("--seed {seed}")));
    stage.json(&format!("{puts} --seed {seed}"));
    assert_eq!(stage.pairs("raw").len(), 5);
    stage.json(puts);
    assert_eq!(stage.pairs("raw").len(), 10);

    let output = |words: &str| stage.command(words).output().unwrap();
    let print = "bench raw --print-operations 9";
    assert_eq!(output(print).stdout, output(&format!("{print} --seed 1")).stdout);
    let rounds = "bench raw --records 9 --connections 1 --rounds 2 --duration 100ms --against";
    let compared = first_line(&output(&format!("{rounds} {}", stage.server.address)));
    let seeds = ["baseline", "candidate"].map(|side| compared[side]["seed"].as_u64().unwrap());
    assert!(seeds[0] == seeds[1] && seeds[0] != 1, "{seeds:?}");
}

#[test]
fn scans_and_reads_count_what_they_return() {
    let stage = Stage::new();
    for way in ["raw", "txn", "txn --through-store"] {
        let scans =
            format!("bench {way} --workload scan --records 1 --operations 9 --connections 1");
        let empty = stage.json(&format!("{scans} --no-load"));
        assert!(empty["not_found"] == 9 && empty["achieved"]["scan_length"] == 0.0, "{empty}");
        assert!(empty["warnings"].to_string().contains("found nothing"));
        let found = stage.json(&scans);
        assert!(found["not_found"] == 0 && found["achieved"]["scan_length"] == 1.0, "{found}");
    }
    stage.json("bench raw --workload load --records 1 --value-size 7");
    let reads = stage.json("bench raw --workload c --records 1 --operations 9 --no-load");
    assert_eq!(reads["achieved"]["read_size_bytes"], 7.0);
    assert!(reads["warnings"].to_string().contains("found 7 B"));
}

#[test]
fn a_replay_says_that_the_order_of_a_hot_key_held_it_back() {
    let stage = Stage::new();
    let is_told = |keys: u32| {
        let lines: Vec<_> = (0..200).map(|it| format!("0.0 update k{} 9\n", it % keys)).collect();
        std::fs::write(stage.directory.path().join("trace"), lines.concat()).unwrap();
        stage.json("bench raw --trace trace")["warnings"].to_string().contains("order")
    };
    assert_eq!([1, 200].map(is_told), [true, false]);
}

#[test]
fn a_client_without_descriptors_says_so_and_cleans_up() {
    let stage = Stage::new();
    for pace in ["--depth 1", "--rate 1k"] {
        let line = format!(
            "ulimit -n 100; exec \"$0\" bench raw --connect {} --records 9 --connections 99 \
             --duration 300ms --timeout 2s {pace}",
            stage.server.address
        );
        let mut shell = Command::new("sh");
        let done =
            shell.args(["-c", &line, PINION]).current_dir(&stage.directory).output().unwrap();
        assert_refused(&done, 3, &[]);
        let said = text(&done.stdout) + &text(&done.stderr);
        assert!(said.contains("ulimit -n") && !said.contains("The stores refused"), "{said}");
        assert_eq!(stage.pairs("raw").len(), 0);
    }
}

#[test]
fn tables_fit_a_terminal_and_leave_out_thin_percentiles() {
    let stage = Stage::new();
    let words = "bench raw --records 9 --rate 90,1000M --arrivals random --duration 1s --name run";
    let plain = text(&stage.command(&format!("{words} --output plain")).output().unwrap().stdout);
    assert!(plain.lines().all(|line| line.len() <= 80), "{plain}");
    let row = plain.lines().find(|line| line.starts_with("90 ")).unwrap();
    let times = row.split_whitespace().skip(2).take(4).map(|cell| cell.ends_with('s'));
    let figures = &stage.json("report run")["steps"][0]["latency_us"]["all"];
    let calls = figures["calls"].as_u64().unwrap();
    assert!(times.eq([2, 100, 1000, 1].map(|needed| calls >= needed)), "{plain}");
    assert!(figures["p99.9"].is_number());
}
