//! The tables of `--beyond-memory`: reads from the disk, and the bytes that the load wrote.

use crate::report::{median, ratio, show, workloads};
use anyhow::{Result, ensure};
use serde_json::Value;

const RATE: &str = "operations_per_second";
const TIME: &str = "cpu_us_per_operation";
/// The field and the number of decimals of each column.
const COLUMNS: [(&str, usize); 5] = [
    (RATE, 0),
    (TIME, 3),
    ("latency_us_p99", 0),
    ("read_bytes_per_operation", 0),
    ("write_amplification", 2),
];
/// A ratio may exceed its floor by this factor, which is the usual noise between runs.
const TOLERANCE: f64 = 1.1;

/// Prints the tables, and fails if our engine misses a floor beside RocksDB.
pub(crate) fn judge(lines: &[Value], engines: &[String], lengths: &[usize]) -> Result<()> {
    let mut holds = true;
    for &length in lengths {
        let lines: Vec<_> = lines.iter().filter(|line| line["value_bytes"] == length).collect();
        println!(
            "\n| values of {length} bytes | a second | processor time, us | p99, us | \
             bytes read | bytes written for a byte |\n| --- | ---: | ---: | ---: | ---: | ---: |"
        );
        for workload in workloads(&lines) {
            for engine in engines {
                let cells = COLUMNS
                    .map(|(field, digits)| show(median(&lines, engine, workload, field), digits));
                println!("| {workload}, {engine} | {} |", cells.join(" | "));
            }
        }
        holds &= print_bounds(&lines);
    }
    ensure!(holds, "gets beyond memory miss a floor");
    Ok(())
}

/// Prints the ratios if both engines were measured. Returns false if one misses its floor.
fn print_bounds(lines: &[&Value]) -> bool {
    let figure = |engine, field| median(lines, engine, "get-hit-32", field);
    let rate = ratio(figure("rocksdb", RATE), figure("pinion", RATE));
    let time = ratio(figure("pinion", TIME), figure("rocksdb", TIME));
    let Some((rate, time)) = rate.zip(time) else { return true };
    println!("\n| 32 gets in flight | measured | floor | aim | verdict |");
    println!("| --- | ---: | ---: | ---: | ---: |");
    let mut holds = true;
    for (name, measured, floor, aim) in [
        ("rate, RocksDB / Pinion", rate, 1.0, Some(0.8)),
        ("processor time, Pinion / RocksDB", time, 0.6, None),
    ] {
        let verdict = match aim {
            Some(aim) if measured <= aim => "aim met",
            _ if measured <= floor => "floor met",
            _ if measured <= floor * TOLERANCE => "floor met within 10 %",
            _ => {
                holds = false;
                "**floor missed**"
            }
        };
        println!("| {name} | {measured:.2} | {floor} | {} | {verdict} |", show(aim, 1));
    }
    holds
}
