//! `cargo xtask bench gateway`: what it costs the stores if a client knows no regions, and if
//! io_uring is refused. Each column has its own cluster of three stores with 64 regions.

use super::bounds::{Bound, Verdicts};
use super::cluster::Cluster;
use super::cost::Cost;
use super::load::{Interface, Load, Operation, VALUE_BYTES, WARMUP, processor_shares};
use super::regions::Filled;
use super::rounds::{RoundsArguments, System, Systems};
use crate::server::Server;
use crate::{setup, shell, workspace};
use anyhow::{Result, ensure};
use clap::Args;
use pinion_harness::figures::figure;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

const DIRECT: &str = "to the leaders";
const THROUGH: &str = "through one store";
const PORTABLE: &str = "portable machine";
const CPP: &str = "C++, through one store";
const REGIONS: NonZeroUsize = NonZeroUsize::new(64).expect("it is not 0");
const KEYS: u64 = 100_000;

/// The program to measure, and where.
#[derive(Args)]
pub(crate) struct GatewayArguments {
    #[command(flatten)]
    rounds: RoundsArguments,
    /// Folder on a real disk, in which the data get a temporary folder
    #[arg(long)]
    directory: Option<PathBuf>,
}

pub(super) fn run(arguments: &GatewayArguments) -> Result<()> {
    let (pinion, cpp) = (arguments.rounds.program()?, build_cpp_client()?);
    let [get, put] = [Operation::Get, Operation::Put].map(|it| Load::single(it, 4, 64));
    let (batch, transfer) =
        (Load::batched(Operation::Get), Load::single(Operation::Transfer, 4, 16));
    let mut results = arguments.rounds.results()?;
    for (interface, loads, columns) in [
        (Interface::Raw, vec![get, put], &[DIRECT, THROUGH, PORTABLE, CPP][..]),
        (Interface::Raw, vec![batch], &[DIRECT, THROUGH]),
        (Interface::Txn, vec![transfer], &[DIRECT, THROUGH]),
    ] {
        let directory = super::data_folder(arguments.directory.as_deref())?;
        let mut systems = Systems::default();
        for (index, &name) in columns.iter().enumerate() {
            let io = ["--io", if name == PORTABLE { "portable" } else { "uring" }];
            let data = directory.path().join(index.to_string());
            let cluster = Cluster::start_with(&pinion, &data, 3, &io)?;
            let mut filled = Filled::new(&pinion, cluster, interface, REGIONS, KEYS)?;
            filled.client.flags.extend((name == THROUGH).then(|| "--through-store".into()));
            match name {
                CPP => systems.add(name, CppClient { program: cpp.clone(), filled })?,
                _ => systems.add(name, filled)?,
            }
        }
        systems.measure(loads, arguments.rounds.seconds, &mut results)?;
    }
    results.print()?;
    let mut verdicts = Verdicts::default();
    for load in [put, batch, transfer] {
        results.judge(&mut verdicts, load, [THROUGH, DIRECT], Bound::new(2.2, 1.4));
    }
    for load in [put, get] {
        results.judge(&mut verdicts, load, [PORTABLE, DIRECT], Bound::new(2.5, 1.3));
    }
    verdicts.finish("ratio")
}

/// examples/cpp/load.cpp as the client of a cluster. It has all its calls on one connection.
struct CppClient {
    program: PathBuf,
    filled: Filled,
}

impl System for CppClient {
    fn servers(&self) -> &[Server] {
        self.filled.servers()
    }

    fn measure(&self, load: Load, duration: Duration) -> Result<Cost> {
        self.filled.cluster.settle()?;
        let mut command = Command::new(&self.program);
        command.args([&self.filled.cluster.addresses[0], load.operation.name()]);
        let in_flight = u64::from(load.connections * load.depth);
        let numbers = [KEYS, VALUE_BYTES as u64, in_flight, (duration + 2 * WARMUP).as_secs()];
        let child =
            command.args(numbers.map(|it| it.to_string())).stdout(Stdio::piped()).spawn()?;
        std::thread::sleep(WARMUP);
        let shares = processor_shares(self.servers(), duration);
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "{command:?} failed: {}", output.status);
        let printed = String::from_utf8_lossy(&output.stdout);
        let rate = figure(&printed, "/operations")? / figure(&printed, "/seconds")?;
        Ok(Cost::new(rate, shares?.iter().sum::<f64>() * 1e6 / rate))
    }
}

fn build_cpp_client() -> Result<PathBuf> {
    setup::debian(&["capnproto", "g++", "libcapnp-dev", "make"])?;
    let folder = workspace::target().join("cpp");
    let program = folder.join("load");
    let mut make = Command::new("make");
    make.arg("-C").arg(workspace::root().join("examples/cpp"));
    shell::run(make.arg(format!("OUT={}", folder.display())).arg(&program))?;
    Ok(program)
}
