//! Whether the loads of writes ran long enough to pay for their flushes.
//!
//! A server is stopped between its rounds, so the rounds of a load continue one another. A median
//! leaves out work that comes in few rounds, so the table also has the mean of all rounds.

use super::bounds::print_header;
use super::cost::Cost;
use super::load::Load;
use super::rounds::Results;
use pinion_harness::figures::median;

/// With fewer flushes on a store, work that is only put off would look like a gain.
const FLUSHES_MIN: f64 = 5.0;

/// Prints a row for each load of writes and each system. `flag` makes memtables smaller.
pub(super) fn print(results: &Results, loads: &[Load], flag: &str) {
    let writes: Vec<_> = loads.iter().filter(|load| load.operation.writes()).collect();
    if writes.is_empty() {
        return;
    }
    let flushes = "flushes of a store, or rewrites of the log, by round";
    print_header("row", &["system", "mean processor us", flushes, "verdict"]);
    let mut are_all_enough = true;
    for load in writes {
        for (system, costs) in results.systems(load.to_string()) {
            let counts: Vec<_> = costs.iter().filter_map(|cost| cost.flushes).collect();
            let verdict = if counts.is_empty() {
                ""
            } else if are_enough(&counts) {
                "enough"
            } else {
                are_all_enough = false;
                "**too few**"
            };
            let counts = counts.iter().map(f64::to_string).collect::<Vec<_>>().join(", ");
            println!("| {load} | {system} | {:.2} | {counts} | {verdict} |", mean_us(costs));
        }
    }
    if !are_all_enough {
        println!(
            "\nA load needs {FLUSHES_MIN} flushes, and one in the median round. Raise --seconds, \
             or lower {flag}."
        );
    }
}

fn are_enough(counts: &[f64]) -> bool {
    counts.iter().sum::<f64>() >= FLUSHES_MIN && median(counts) >= Some(1.0)
}

/// The processor time of an operation over rounds of equal length.
pub(super) fn mean_us(costs: &[Cost]) -> f64 {
    let time: f64 = costs.iter().map(|cost| cost.usage.server_us * cost.rate).sum();
    time / costs.iter().map(|cost| cost.rate).sum::<f64>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flushes_in_few_rounds_are_not_enough() {
        assert!(are_enough(&[2.0, 0.0, 3.0]));
        assert!(!are_enough(&[1.0, 2.0, 1.0]));
        assert!(!are_enough(&[0.0, 64.0, 0.0]));
    }

    #[test]
    fn each_operation_has_the_same_weight_in_the_mean() {
        assert_eq!(mean_us(&[Cost::new(300.0, 1.0), Cost::new(100.0, 5.0)]).to_string(), "2");
    }
}
