//! `--against COMMIT` of the benchmarks: this tree's program beside that of an earlier commit.
//!
//! Each round measures the earlier program twice and the present one once. How far the earlier one
//! differs from itself shows how noisy the machine is.

use crate::workspace::Tree;
use anyhow::{Result, ensure};
use clap::Args;
use pinion_harness::figures::median;
use std::path::{Path, PathBuf};

/// The part by which a row may be slower than before, whatever the noise is.
const SLOWER_MAX: f64 = 0.03;
/// The place of the present program among those of a round; the others are the earlier one.
const NOW: usize = 1;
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
    /// `measure` shows the rate of each row, and gives it with the row's name.
    pub(crate) fn run(
        &self,
        build: impl Fn(&Tree) -> Result<PathBuf>,
        measure: impl Fn(&Path) -> Result<Vec<(String, f64)>>,
    ) -> Result<bool> {
        let Some(commit) = &self.against else { return Ok(false) };
        let before = build(&Tree::at(commit)?)?;
        let now = build(&Tree::here())?;
        let mut rows: Vec<Row> = Vec::new();
        for round in 0..self.rounds {
            eprintln!("round {} of {}", round + 1, self.rounds);
            for turn in 0..PROGRAMS.len() {
                // Each program is the first one, the second and the last equally often.
                let program = (round + turn) % PROGRAMS.len();
                let path = if program == NOW { &now } else { &before };
                eprintln!("{}:", PROGRAMS[program]);
                for (place, (name, rate)) in measure(path)?.into_iter().enumerate() {
                    if place == rows.len() {
                        rows.push(Row { name, rates: Default::default() });
                    }
                    rows[place].rates[program].push(rate);
                }
            }
        }
        print(&rows, commit);
        let slower: Vec<&str> =
            rows.iter().filter(|row| row.is_slower()).map(|row| row.name.as_str()).collect();
        ensure!(slower.is_empty(), "slower than {commit}: {}", slower.join("; "));
        Ok(true)
    }
}

/// The rates of one row by each of [`PROGRAMS`], one for each round.
struct Row {
    name: String,
    rates: [Vec<f64>; PROGRAMS.len()],
}

impl Row {
    fn medians(&self) -> [f64; PROGRAMS.len()] {
        self.rates.each_ref().map(|rates| median(rates).unwrap_or_default())
    }

    /// The present rate as a ratio of the earlier one, and the ratio of the earlier program's lower
    /// rate to its higher one.
    fn ratios(&self) -> (f64, f64) {
        let [before, now, again] = self.medians();
        (now * 2.0 / (before + again), before.min(again) / before.max(again))
    }

    fn is_slower(&self) -> bool {
        let (now, itself) = self.ratios();
        now < itself.min(1.0 - SLOWER_MAX)
    }
}

fn print(rows: &[Row], commit: &str) {
    println!("| row, a second | {commit} | {commit}, again | now | now / before | noise |");
    println!("| --- | ---: | ---: | ---: | ---: | ---: |");
    for row in rows {
        let [before, now, again] = row.medians();
        let (ratio, itself) = row.ratios();
        let noise = (1.0 - itself) * 100.0;
        println!(
            "| {} | {before:.0} | {again:.0} | {now:.0} | {ratio:.2} | {noise:.1} % |",
            row.name
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(before: f64, now: f64, again: f64) -> Row {
        Row { name: String::new(), rates: [vec![before], vec![now], vec![again]] }
    }

    #[test]
    fn a_row_is_slower_when_it_differs_by_more_than_the_noise() {
        assert!(!row(100.0, 98.0, 100.0).is_slower());
        assert!(row(100.0, 96.0, 100.0).is_slower());
        assert!(!row(100.0, 94.0, 90.0).is_slower());
        assert!(row(100.0, 80.0, 90.0).is_slower());
    }
}
