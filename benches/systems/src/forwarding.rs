//! `cargo xtask bench forwarding`: calls through a store that does not lead their regions.
//!
//! Each cluster has three stores of one core. The first leads all regions, and the second is the
//! gateway.
//!
//! - `memory`: the peak memory of the stores under many large reads;
//! - `rate`: the rate of large gets;
//! - `ahead`: the bytes of other clients that travel ahead of a small get, which `relay` counts;
//! - `instructions`: the instructions for small pipelined calls;
//! - `priority`: a bystander beside loads of low priority, direct and forwarded.

mod ahead;
mod instructions;
mod memory;
mod priority;
mod rate;
mod reads;
mod relay;
mod trio;

use super::bounds::Verdicts;
use super::rounds::RoundsArguments;
use anyhow::Result;
use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};

const NOW: &str = "now";
const EARLIER: &str = "earlier";

/// These options choose the programs and the parts.
#[derive(Args)]
pub(crate) struct ForwardingArguments {
    #[command(flatten)]
    rounds: RoundsArguments,
    /// The parts, with commas between them. `instructions` needs Valgrind, and `priority` runs only
    /// if it is named
    #[arg(long, value_delimiter = ',', default_value = "memory,rate,ahead,instructions")]
    parts: Vec<Part>,
    #[command(flatten)]
    memory: memory::MemoryArguments,
    #[command(flatten)]
    instructions: instructions::InstructionsArguments,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    Memory,
    Rate,
    Ahead,
    Instructions,
    Priority,
}

/// All parts of the benchmark run with these options and programs.
struct Bench<'a> {
    arguments: &'a ForwardingArguments,
    now: PathBuf,
    earlier: Option<PathBuf>,
}

impl Bench<'_> {
    /// The programs with their names.
    fn programs(&self) -> Vec<(&'static str, &Path)> {
        let earlier = self.earlier.as_deref().map(|program| (EARLIER, program));
        [(NOW, self.now.as_path())].into_iter().chain(earlier).collect()
    }

    /// The program that makes the load. It is the same for both, so that only the stores differ.
    fn client(&self) -> &Path {
        self.earlier.as_deref().unwrap_or(&self.now)
    }
}

pub(super) fn run(arguments: &ForwardingArguments) -> Result<()> {
    let now = arguments.rounds.program()?;
    let bench = Bench { arguments, now, earlier: arguments.rounds.earlier_program()? };
    let mut verdicts = Verdicts::default();
    for part in &arguments.parts {
        match part {
            Part::Memory => memory::run(&bench, &mut verdicts)?,
            Part::Rate => rate::run(&bench, &mut verdicts)?,
            Part::Ahead => ahead::run(&bench, &mut verdicts)?,
            Part::Instructions => instructions::run(&bench, &mut verdicts)?,
            Part::Priority => priority::run(&bench, &mut verdicts)?,
        }
    }
    verdicts.finish("row")
}
