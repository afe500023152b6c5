//! A cluster that lives as long as a benchmark: `pinion demo` as a process of its own, so that the
//! stores do not share a core's thread with the client.

use crate::options::bench::BenchOptions;
use anyhow::{Context as _, ensure};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The process of the stores. Dropping it stops them, and removes their data.
pub(super) struct OwnCluster {
    demo: Child,
}

impl OwnCluster {
    /// Starts the stores with `program`, waits until they serve together, and points `options` at
    /// them.
    pub(super) fn start(program: &Path, options: &mut BenchOptions) -> anyhow::Result<Self> {
        eprintln!("starting a cluster for this run; --connect measures one that runs already");
        let stores = options.stores;
        let mut demo = Command::new(program)
            .args(["demo", "--end-with-parent", "--stores", &stores.to_string()])
            // Clusters that start at the same time would all find the usual ports free.
            .args(["--port", "0"])
            .args(options.cores.map(|cores| format!("--cores={cores}")))
            .args(options.memory.map(|bytes| format!("--memory={bytes}")))
            // A terminal sends Ctrl-C to a whole group. The stores must answer the last calls.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start a store")?;
        let output = demo.stdout.take().context("the store has no output")?;
        let (own, mut address) = (Self { demo }, String::new());
        let mut lines = BufReader::new(output).lines();
        for _ in 0..stores {
            let line = lines.next().context("the stores have ended")??;
            let addresses = line.split_once("listen=").context("a store did not start")?.1;
            if address.is_empty() {
                addresses.split(',').next().unwrap_or_default().clone_into(&mut address);
            }
        }
        // What else it prints has somewhere to go.
        std::thread::Builder::new()
            .name("stores".to_owned())
            .spawn(move || lines.for_each(drop))?;
        let wait = ["cluster", "--connect", &address, "--timeout", "60s", "status", "--wait"];
        let mut status = Command::new(program);
        status.env_remove("PINION_CERTS").env_remove("PINION_TOKEN");
        let status = status.args(wait).stdout(Stdio::null()).status()?;
        ensure!(status.success() || super::interrupt::has_arrived(), "the stores do not serve");
        options.connect = Some(address);
        options.identity.is_unused = true;
        // Nobody reads the records again.
        options.keep = true;
        Ok(own)
    }
}

impl Drop for OwnCluster {
    fn drop(&mut self) {
        // The demo removes its data when it is asked to stop.
        if let Some(process) = rustix::process::Pid::from_raw(self.demo.id().cast_signed()) {
            let _ = rustix::process::kill_process(process, rustix::process::Signal::TERM);
        }
        let _ = self.demo.wait();
    }
}
