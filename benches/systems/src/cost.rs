//! One measurement: what a client prints, and what the kernel counts while it runs.

use super::usage::{Counters, Usage};
use crate::server::Server;
use anyhow::{Context as _, Result, ensure};
use pinion_harness::figures::{figure, operations_per_second};
use serde_json::Value;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

/// Each key of a batch counts as an operation. Latencies are those of the slowest kind of call.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    /// Operations a second.
    pub(super) rate: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    pub(super) p999_us: f64,
    pub(super) max_us: f64,
    /// Operations whose callers gave up.
    pub(super) errors: f64,
    /// The fewest flushes of any store, or the rewrites of a log, if they were counted.
    pub(super) flushes: Option<f64>,
    /// What the stores read from the disk for an operation, if it was counted.
    pub(super) read_bytes: f64,
    /// What the client has counted for an operation, if anything.
    pub(super) count: f64,
    pub(super) usage: Usage,
}

/// A figure of a measurement: its name, its number of decimals, and its value.
#[derive(Clone, Copy)]
pub(super) struct Figure(pub(super) &'static str, pub(super) usize, pub(super) fn(&Cost) -> f64);

pub(super) const RATE: Figure = Figure("operations a second", 0, |it| it.rate);
pub(super) const TIME: Figure = Figure("processor us an operation", 2, |it| it.usage.server_us);
pub(super) const CLIENT_TIME: Figure =
    Figure("client's processor us an operation", 2, |it| it.usage.client_us);
pub(super) const P50: Figure = Figure("p50 in us", 0, |it| it.p50_us);
pub(super) const P99: Figure = Figure("p99 in us", 0, |it| it.p99_us);
pub(super) const P999: Figure = Figure("p99.9 in us", 0, |it| it.p999_us);
pub(super) const STOLEN: Figure = Figure("% stolen", 1, |it| it.usage.stolen_percent);

impl Cost {
    pub(super) fn new(rate: f64, server_us: f64) -> Self {
        Self { rate, usage: Usage { server_us, ..Usage::default() }, ..Self::default() }
    }

    /// Reads the JSON of `pinion bench`, or of a client that imitates it.
    pub(super) fn parse(printed: &str) -> Result<Self> {
        let rate = operations_per_second(printed)?;
        let line: Value = serde_json::from_str(printed.lines().last().unwrap_or_default())?;
        if line["missed"].as_u64() > Some(0) {
            eprintln!("warning: latencies lack {} operations that were never sent", line["missed"]);
        }
        let kinds = line["latency_us"].as_object().context("the client printed no latencies")?;
        let [p50_us, p99_us, tail, max_us] = ["p50", "p99", "p99.9", "max"]
            .map(|name| kinds.values().filter_map(|it| it[name].as_f64()).fold(f64::NAN, f64::max));
        let errors = line["errors"].as_f64().unwrap_or_default();
        Ok(Self { rate, p50_us, p99_us, p999_us: tail, max_us, errors, ..Self::default() })
    }

    /// Runs a client. The counters of `servers` are read after the warm-up and at the end, so they
    /// exclude the client's start and report. That window is ahead of the client's own by the few
    /// milliseconds that the client needs to start.
    pub(super) fn of(
        client: &mut Command,
        [warmup, duration]: [Duration; 2],
        servers: &[Server],
    ) -> Result<Self> {
        let child = client.stdout(Stdio::piped()).spawn()?;
        let [before, after] = [warmup, duration].map(|time| {
            sleep(time);
            Counters::read(servers, child.id())
        });
        let output = child.wait_with_output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{client:?} failed: {}\n{printed}", output.status);
        let missing = figure(&printed, "/not_found").unwrap_or_default();
        ensure!(missing == 0.0, "some keys were missing: {printed}");
        let cost = Self::parse(&printed)?;
        Ok(Self { usage: after?.since(&before?, cost.rate), ..cost })
    }
}
