//! The part of the status about wall clocks. It only informs: a store whose clock is far off also
//! reports a fault, and that makes the cluster unhealthy.

use pinion_client::ClockReport;
use serde_json::{Value, json};

/// The report on the clocks as JSON.
pub fn json(report: &ClockReport) -> Value {
    let jumps = report.jumps.iter().map(
        |jump| json!({ "by_ms": jump.by_ms, "ago_ms": jump.ago_ms, "at_start": jump.is_at_start }),
    );
    let offsets = report
        .offsets
        .iter()
        .map(|clock| json!({ "store": clock.store.0, "ahead_ms": clock.ahead_ms }));
    json!({ "jumps": jumps.collect::<Value>(), "offsets": offsets.collect::<Value>() })
}

pub(super) fn lines(report: &ClockReport) -> impl Iterator<Item = String> {
    let jumps =
        report.jumps.iter().map(|jump| format!("clocks   {} s ago: {jump}", jump.ago_ms / 1000));
    jumps.chain(report.offsets.iter().map(|clock| {
        let side = if clock.ahead_ms > 0 { "ahead of" } else { "behind" };
        let seconds = clock.ahead_ms.unsigned_abs() / 1000;
        format!("store {}: its clock is {seconds} s {side} the cluster's time", clock.store)
    }))
}
