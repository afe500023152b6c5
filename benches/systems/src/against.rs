//! `--against COMMIT` of the benchmarks: this tree's program beside that of an earlier commit.
//!
//! Each round measures the earlier program twice and the present one once. How far the earlier one
//! differs from itself shows how noisy the machine is.

use super::bounds::print_header;
use super::cost::{Cost, RATE};
use super::rounds::Results;
use crate::workspace::Tree;
use anyhow::{Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};

/// The part by which a row may be slower than before, whatever the noise is.
const SLOWER_MAX: f64 = 0.03;
const PROGRAMS: [&str; 3] = ["before", "now", "before, again"];

/// Whether a benchmark compares with an earlier commit, and how often.
#[derive(Args)]
pub(crate) struct AgainstArguments {
    /// Compare this tree's program with that of an earlier commit, and with nothing else; fails
    /// when a row is slower by more than 3 %, or than the earlier program differs from itself. Both
    /// are built without a profile
    #[arg(long, value_name = "COMMIT")]
    against: Option<String>,
    /// Rounds of that comparison; the medians count
    #[arg(long, default_value_t = 9, requires = "against")]
    rounds: usize,
}

impl AgainstArguments {
    /// Compares if a commit was named, and says whether one was. `build` makes a tree's program;
    /// `measure` gives the rate of each row with the row's name.
    pub(crate) fn run(
        &self,
        build: impl Fn(&Tree) -> Result<PathBuf>,
        measure: impl Fn(&Path) -> Result<Vec<(String, f64)>>,
    ) -> Result<bool> {
        let Some(commit) = &self.against else { return Ok(false) };
        let before = build(&Tree::at(commit)?)?;
        let now = build(&Tree::here())?;
        let mut results = Results::new(self.rounds, &[RATE])?;
        results.take_turns(&PROGRAMS, |results, &name, _| {
            for (row, rate) in measure(if name == "now" { &now } else { &before })? {
                results.add(row, name, Cost { rate, ..Cost::default() });
            }
            Ok(())
        })?;
        results.print()?;
        print_header("row", &[&format!("now / {commit}"), "noise"]);
        let mut slower = Vec::new();
        for row in results.rows() {
            let rates = PROGRAMS.map(|name| results.median(row, name, RATE).unwrap_or_default());
            let (ratio, itself) = ratios(rates);
            println!("| {row} | {ratio:.2} | {:.1} % |", (1.0 - itself) * 100.0);
            slower.extend(is_slower(rates).then_some(row));
        }
        ensure!(slower.is_empty(), "slower than {commit}: {}", slower.join("; "));
        Ok(true)
    }
}

/// The present rate as a ratio of the earlier one, and the ratio of the earlier program's lower
/// rate to its higher one.
fn ratios([before, now, again]: [f64; 3]) -> (f64, f64) {
    (now * 2.0 / (before + again), before.min(again) / before.max(again))
}

fn is_slower(rates: [f64; 3]) -> bool {
    let (now, itself) = ratios(rates);
    now < itself.min(1.0 - SLOWER_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_slower_when_it_differs_by_more_than_the_noise() {
        assert!(!is_slower([100.0, 98.0, 100.0]));
        assert!(is_slower([100.0, 96.0, 100.0]));
        assert!(!is_slower([100.0, 94.0, 90.0]));
        assert!(is_slower([100.0, 80.0, 90.0]));
    }
}
