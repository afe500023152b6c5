//! The store of one row, and the runs of a generator against it.
//!
//! The store has its quota only while a generator makes its calls. So programs connect quickly, and
//! the store has finished the work of one run when the next one begins.

use super::generator::{BEGUN, Generator, Pace};
use super::workload::Workload;
use crate::cgroup::ProcessorQuota;
use crate::cluster::Builder;
use crate::load::Interface;
use crate::server::{PATIENCE, Server};
use crate::tail::{Bench, TailArguments};
use crate::usage::processor_time;
use anyhow::{Context, Result};
use serde_json::Value;
use std::fs::File;
use std::num::NonZeroUsize;
use std::thread::sleep;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The regions of the accounts.
const REGIONS: NonZeroUsize = NonZeroUsize::new(16).expect("it is not 0");
/// How often the start of a generator's calls is looked for.
const LOOK_EVERY: Duration = Duration::from_millis(2);
const NO_QUOTA: &str = "cannot give the store a processor quota, which needs the right to make a \
    control group with the controller `cpu`. Run as root, or give --quota 100; a client may then \
    not reach the planned rates";

pub(super) struct Bed<'a> {
    workload: Workload,
    generator: &'a Generator,
    arguments: &'a TailArguments,
    quota: Option<ProcessorQuota>,
    server: Server,
    address: String,
    folder: TempDir,
}

impl<'a> Bed<'a> {
    /// Starts a store that is ready for the workload, with so many percent of a processor.
    pub(super) fn start(
        bench: &Bench<'a>,
        workload: Workload,
        generator: &'a Generator,
        percent: u32,
    ) -> Result<Self> {
        let folder = bench.folder()?;
        let store = Builder::new(&bench.pinion, 1).pinned(bench.arguments.server_cpu);
        let cluster = store.start(&folder.path().join("data"))?;
        if workload == Workload::Transfer {
            cluster.split(Interface::Txn, REGIONS)?;
            generator.open_accounts(&cluster.addresses[0])?;
        }
        let (server, address) = cluster.into_store();
        let quota = (percent < 100).then(|| ProcessorQuota::new(server.id(), percent));
        let quota = quota.transpose().context(NO_QUOTA)?;
        let arguments = bench.arguments;
        Ok(Self { workload, generator, arguments, quota, server, address, folder })
    }

    pub(super) fn workload(&self) -> Workload {
        self.workload
    }

    /// Runs the generator, and returns its report.
    pub(super) fn run(&self, pace: &Pace) -> Result<Value> {
        // A row's closed loops come first, and leave next to no work behind.
        if matches!(pace, Pace::Open { .. }) {
            self.server.wait_until_idle()?;
        }
        let folder = TempDir::new_in(self.folder.path())?;
        let [report, messages, begun] =
            ["report", "messages", BEGUN].map(|name| folder.path().join(name));
        let mut command =
            self.generator.command(self.workload, pace, self.arguments, folder.path())?;
        command.args(["--connect", &self.address]);
        command.stdout(File::create(&report)?).stderr(File::create(&messages)?);
        let mut process = Server::spawn(&mut command)?;
        while !begun.exists() && process.is_running()? {
            sleep(LOOK_EVERY);
        }
        self.quota.iter().try_for_each(ProcessorQuota::impose)?;
        let imposed = Instant::now();
        let before = processor_time(self.server.id())?;
        // The exit status does not matter: calls may fail, and the report counts them.
        process.wait_for_end(PATIENCE)?;
        let spent = processor_time(self.server.id())?.saturating_sub(before);
        let percent = 100.0 * spent.div_duration_f64(imposed.elapsed());
        self.quota.iter().try_for_each(ProcessorQuota::lift)?;
        if matches!(pace, Pace::Closed { .. }) {
            // If that is well below the quota, something else has limited the rate.
            eprintln!("  the store has used {percent:.1} % of a processor");
        }

        let messages = std::fs::read_to_string(messages)?;
        for line in messages.lines().filter(|line| line.contains("calls failed")) {
            eprintln!("  {line}");
        }
        serde_json::from_slice(&std::fs::read(report)?)
            .with_context(|| format!("`{command:?}` has printed no report: {messages}"))
    }
}
