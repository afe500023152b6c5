//! Options of `pinion bench` for rounds, and for a comparison in turn.

use clap::{ArgGroup, Args, value_parser};
use std::path::PathBuf;

/// Rounds of a side at most. Their histograms stay in memory.
pub(crate) const ROUNDS_MAX: u32 = 2000;

/// How a measurement is cut into rounds, and what it is compared with.
#[derive(Clone, Debug, Args)]
#[command(group(ArgGroup::new("baseline").args(["against", "against_program"])))]
#[group(conflicts_with_all = ["trace", "find_rate", "operations", "print_operations"])]
pub(crate) struct RoundsOptions {
    /// Divides the duration into so many rounds for each rate, and gives the figures with
    /// confidence intervals. A comparison chooses the number by itself, and may then end early.
    #[arg(long = "rounds", value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(2..=i64::from(ROUNDS_MAX)))]
    pub(crate) count: Option<u32>,
    /// Compares with the cluster at these addresses, the baseline, by measuring both in turn for
    /// --duration at most (then 2m by default). The status is 0 for not slower, 1 for slower, 4 for
    /// too noisy to tell, and 3 if they cannot be compared.
    #[arg(long, value_name = "ADDRESS,...")]
    pub(crate) against: Option<String>,
    /// The same with a cluster that this `pinion` program starts for the run.
    #[arg(long, value_name = "PATH")]
    pub(crate) against_program: Option<PathBuf>,
    /// The `pinion` program that is compared with the baseline; by default this one.
    #[arg(long, value_name = "PATH", requires = "baseline", conflicts_with = "connect")]
    pub(crate) program: Option<PathBuf>,
    /// The loss of throughput, or rise of latency, beyond which a comparison says slower.
    #[arg(long, default_value = "10%", value_parser = percent, value_name = "PERCENT")]
    #[arg(requires = "baseline")]
    pub(crate) margin: f64,
}

impl RoundsOptions {
    /// Whether there is a baseline.
    pub(crate) fn compares(&self) -> bool {
        self.against.is_some() || self.against_program.is_some()
    }

    /// Whether the run has rounds.
    pub(crate) fn is_used(&self) -> bool {
        self.compares() || self.count.is_some()
    }
}

/// The sign is required, because 0.1 could mean a tenth.
fn percent(text: &str) -> Result<f64, &'static str> {
    let number = text.trim().strip_suffix('%').and_then(|number| number.trim().parse().ok());
    number.filter(|it: &f64| it.is_finite() && *it > 0.0).ok_or("write it as 10%, and above 0")
}
