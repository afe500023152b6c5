//! Plays a scenario, and says what has come of it: `cargo xtask scheduler`.

use clap::{Parser, ValueEnum as _};
use pinion_placement::scenarios::{Scenario, Size, play};
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
struct Arguments {
    /// What happens; all of it, one after the other, by default
    scenarios: Vec<Scenario>,
    /// How many stores there are, at least 9; by default each scenario has its own number
    #[arg(long, value_parser = clap::value_parser!(u64).range(9..=1000))]
    stores: Option<u64>,
    /// How many regions there are; by default each scenario has its own number
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..))]
    regions: Option<u64>,
    /// What decides about everything that is random
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let number = |number: u64| usize::try_from(number).expect("it fits in memory");
    let scenarios = match arguments.scenarios.is_empty() {
        true => Scenario::value_variants().to_vec(),
        false => arguments.scenarios,
    };
    let mut faults = 0;
    for scenario in scenarios {
        let (stores, regions) = scenario.stores_and_regions();
        let size = Size {
            stores: arguments.stores.map_or(stores, number),
            regions: arguments.regions.map_or(regions, number),
            seed: arguments.seed,
            is_short: false,
        };
        println!("{scenario:?}, {} stores, {} regions", size.stores, size.regions);
        let outcome = play(scenario, size);
        print!("{}", outcome.text);
        faults += outcome.faults.len();
    }
    match faults {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
