//! The programs that make the loads: `pinion bench`, and benches/clients/go/overload.
//!
//! The Go program takes those flags of `pinion bench` that set the pace, and prints the same JSON.

use super::outcomes::step_length;
use super::workload::{KEYS, Workload};
use crate::load::{Client, Interface, VALUE_BYTES};
use crate::tail::TailArguments;
use crate::{setup, shell, workspace};
use anyhow::Result;
use clap::ValueEnum;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const GO_FOLDER: &str = "benches/clients/go/overload";
/// The file that a generator creates in its folder when it is about to make its calls.
pub(super) const BEGUN: &str = "run/latency.hlog";
/// In this time the quota takes effect. It is short, because the calls that begin in it count.
const CLOSED_WARMUP: Duration = Duration::from_millis(100);
const LOCK_SCRIPT: &str = r#"
[sets.busy]
records = 1

[transactions.rewrite]
share = 1
steps = [{ lock = "busy" }, { put = "busy" }]
"#;

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum Route {
    /// The Rust client, which calls the leaders and runs its transactions itself
    Rust,
    /// The Go client, whose transactions a store runs
    Go,
}

/// When the programs of a run make their calls.
pub(super) enum Pace {
    /// Each program has `depth` callers, which wait for their answers.
    Closed { programs: u32, depth: u32, time: Duration, deadline: Duration },
    /// Each rate, in calls a second of all programs, lasts for one step.
    Open { programs: u32, rates: Vec<f64>, deadline: Duration },
}

pub(super) struct Generator {
    route: Route,
    program: PathBuf,
}

impl Generator {
    /// Builds the route's program, unless that is `pinion`.
    pub(super) fn new(route: Route, pinion: &Path) -> Result<Self> {
        let program = match route {
            Route::Rust => pinion.to_owned(),
            Route::Go => build_go()?,
        };
        Ok(Self { route, program })
    }

    pub(super) fn name(&self) -> &'static str {
        match self.route {
            Route::Rust => "Rust",
            Route::Go => "Go",
        }
    }

    /// Writes the accounts of the transfers.
    pub(super) fn open_accounts(&self, address: &str) -> Result<()> {
        match self.route {
            Route::Rust => Client::new(&self.program, address, KEYS).fill(Interface::Txn),
            Route::Go => {
                let mut command = Command::new(&self.program);
                command.args(["--connect", address, "--workload", "load"]).args(sizes());
                shell::quietly(&mut command)
            }
        }
    }

    /// The command for one run, whose files go to an empty `folder`. It lacks `--connect`.
    pub(super) fn command(
        &self,
        workload: Workload,
        pace: &Pace,
        arguments: &TailArguments,
        folder: &Path,
    ) -> Result<Command> {
        // Many programs send each put in a packet of its own, which takes more than one processor.
        // The quota leaves nearly all of the store's free.
        let has_two_threads = workload == Workload::Put && pace.programs() > 1;
        let mut cpus = vec![arguments.client_cpu.to_string()];
        cpus.extend(has_two_threads.then(|| arguments.server_cpu.to_string()));
        let mut command = shell::command("taskset", ["--cpu-list", &cpus.join(",")]);
        command.arg(&self.program);
        match self.route {
            Route::Rust => {
                command.arg("bench");
                choose_rust_workload(&mut command, workload, folder)?;
                command.args(["--distribution", "uniform", "--no-load", "--keep"]);
                command.args(["--output", "json", "--name", "run", "--reports"]).arg(folder);
                command.args(["--threads", &cpus.len().to_string()]);
                // One program needs no flag, so a `pinion` that lacks it can still be measured.
                command.args((pace.programs() > 1).then_some("--independent"));
            }
            Route::Go => {
                command.args(["--workload", workload.name()]).args(sizes());
                command.arg("--begun").arg(folder.join(BEGUN));
            }
        }
        command.args(pace.flags().split(' '));
        Ok(command)
    }
}

impl Pace {
    fn programs(&self) -> u32 {
        let (Self::Closed { programs, .. } | Self::Open { programs, .. }) = self;
        *programs
    }

    fn flags(&self) -> String {
        match self {
            Self::Closed { programs, depth, time, deadline } => format!(
                "--connections {programs} --depth {depth} --warmup {}ms --duration {}ms \
                 --timeout {}ms",
                CLOSED_WARMUP.as_millis(),
                time.as_millis(),
                deadline.as_millis()
            ),
            Self::Open { programs, rates, deadline } => {
                let time: Duration = rates.iter().map(|_| step_length(*deadline)).sum();
                let rates: Vec<_> = rates.iter().map(|rate| rate.ceil().to_string()).collect();
                format!(
                    "--connections {programs} --rate {} --duration {}ms --deadline {}ms",
                    rates.join(","),
                    time.as_millis(),
                    deadline.as_millis()
                )
            }
        }
    }
}

fn choose_rust_workload(command: &mut Command, workload: Workload, folder: &Path) -> Result<()> {
    match workload {
        Workload::Transfer => command.args(["txn", "--workload", "transfer"]).args(sizes()),
        Workload::Lock => {
            let file = folder.join("lock.toml");
            std::fs::write(&file, LOCK_SCRIPT)?;
            command.args(["txn", "--value-size", &VALUE_BYTES.to_string()]);
            command.arg("--workload-file").arg(file)
        }
        Workload::Add => command.args(["txn", "--workload", "add", "--one-call", "--records", "1"]),
        Workload::Put => command.args(["raw", "--workload", "put"]).args(sizes()),
    };
    Ok(())
}

fn sizes() -> [String; 2] {
    [format!("--records={KEYS}"), format!("--value-size={VALUE_BYTES}")]
}

fn build_go() -> Result<PathBuf> {
    setup::debian(&["golang-go"])?;
    let program = std::path::absolute(workspace::target().join("bench-clients/go/overload"))?;
    let mut command = shell::command("go", ["build", "-buildvcs=false", "-o"]);
    shell::run(command.arg(&program).current_dir(workspace::root().join(GO_FOLDER)))?;
    Ok(program)
}
