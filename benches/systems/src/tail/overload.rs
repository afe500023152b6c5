//! Successes against the offered rate, for calls with a deadline.
//!
//! The plot shows the rate that the client really sent, which may be less than the planned one.

use super::Bench;
use super::plot::{Line, Plot, Scale};
use crate::bounds::print_header;
use crate::busy;
use crate::load::{Client, Operation};
use crate::server::Server;
use anyhow::{Context, Result};
use serde_json::Value;
use std::time::Duration;

/// The planned rates, as multiples of the capacity.
const MULTIPLES: [f64; 7] = [0.5, 0.8, 1.0, 1.25, 1.5, 2.0, 3.0];
const DEADLINE: Duration = Duration::from_secs(1);
/// The outcomes of `pinion bench`, with the successes first.
const OUTCOMES: [&str; 6] = ["succeeded", "late", "refused", "timed_out", "unknown", "failed"];

/// One run of the open loop.
struct Point {
    offered: f64,
    successes: f64,
    /// The operations of each of [`OUTCOMES`].
    counts: Vec<f64>,
}

pub(super) fn measure(bench: &Bench) -> Result<()> {
    let mut lines: Vec<Line> = Vec::new();
    let mut rows: Vec<String> = Vec::new();
    for (color, operation) in [Operation::Put, Operation::Transfer].into_iter().enumerate() {
        let name = format!("{}s", operation.name());
        let folder = bench.folder()?;
        let (server, client) = bench.store(&folder.path().join("data"), operation)?;
        let loops = (0..bench.arguments.busy_loops).map(|_| bench.arguments.server_cpu);
        let _loops: Vec<Server> = loops.map(busy::start_on).collect::<Result<_>>()?;
        let capacity = bench.capacity(&client, operation)?;
        let mut points: Vec<(f64, f64)> = Vec::new();
        for multiple in bench.sample(MULTIPLES) {
            let mut rounds: Vec<Point> = Vec::new();
            for _ in 0..bench.rounds {
                bench.settle(&server)?;
                rounds.push(offer(bench, &client, operation, multiple * capacity)?);
            }
            rounds.sort_by(|a, b| a.successes.total_cmp(&b.successes));
            let Point { offered, successes, counts } = &rounds[rounds.len() / 2];
            let x = offered / capacity;
            let y = successes / capacity;
            let all: f64 = counts.iter().sum();
            let shares: Vec<String> =
                counts[1..].iter().map(|count| format!("{:.1} %", count / all * 100.0)).collect();
            let shares = shares.join(" | ");
            rows.push(format!(
                "| {name} | {capacity:.0} | {multiple} | {x:.2} | {y:.2} | {shares} |"
            ));
            points.push((x, y));
        }
        lines.push(Line { name, color, is_dashed: false, points });
    }
    println!("\nThe round with the median successes. Rates are multiples of the capacity.");
    let columns: [&str; 4] = ["capacity", "planned", "offered", "successes"];
    print_header("calls", &[&columns, &OUTCOMES[1..]].concat());
    println!("{}", rows.join("\n"));

    let points = vec![(0.0, 0.0), (1.0, 1.0), (MULTIPLES[MULTIPLES.len() - 1], 1.0)];
    let name = "only the excess fails".to_owned();
    lines.push(Line { name, color: lines.len(), is_dashed: true, points });
    let plot = Plot {
        title: "Successes of calls with a deadline",
        x_label: "offered rate / capacity",
        y_label: "successes / capacity",
        y_scale: Scale::Linear,
        lines,
    };
    bench.save("overload.svg", &plot)
}

fn offer(bench: &Bench, client: &Client, operation: Operation, rate: f64) -> Result<Point> {
    let deadline = if bench.arguments.short { bench.duration } else { DEADLINE };
    // The queues are full only when the first calls have run out of time.
    let client = Client { warmup: client.warmup + deadline, ..client.clone() };
    let flags = format!("--rate {:.0} --deadline {}ms", rate.ceil(), deadline.as_millis());
    let report: Value = bench.report(&client, operation, &flags)?;
    eprintln!("  {}s {flags}: {}", operation.name(), report["outcomes"]);
    let figure = |name: &str| report["outcomes"][name].as_f64().context("no outcomes were printed");
    Ok(Point {
        offered: figure("offered_per_second")?,
        successes: figure("successes_per_second")?,
        counts: OUTCOMES.into_iter().map(figure).collect::<Result<_>>()?,
    })
}
