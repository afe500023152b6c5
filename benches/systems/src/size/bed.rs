//! A test bed: stores with a bound on their memory, their client, and what they have used.

use super::sheet::Column;
use super::{KEY_BYTES, MEMORY_MIB, PAIR_BYTES, Run};
use crate::bounds::Bound;
use crate::cluster::{Builder, Cluster, data_directory};
use crate::load::{Client, Interface};
use crate::server::{PATIENCE, Server, memory_kib};
use crate::usage::{device_reads, disk_bytes, process_io, processor_time};
use crate::{metrics, stores};
use anyhow::{Result, ensure};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(super) const RESIDENT_MIB: &str = "resident at most, MiB";
pub(super) const LOGGED_BYTES: &str = "pinion_log_written_bytes_total";
const RESIDENT: Bound = Bound::new(1.0, 0.9).exact();
/// A store may have to receive all data again.
const CATCH_UP_MAX: Duration = Duration::from_mins(30);

/// The stores and keys of a row, before the flags scale them.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) interface: Interface,
    pub(super) stores: u8,
    pub(super) keys: u32,
    pub(super) memory_mib: u32,
    /// Regions at the start.
    pub(super) regions: usize,
    pub(super) pair_bytes: u32,
    /// The text of the stores' settings file.
    pub(super) settings: &'static str,
}

impl Shape {
    /// One store with raw keys.
    pub(super) fn of(keys: u32) -> Self {
        Self {
            interface: Interface::Raw,
            stores: 1,
            keys,
            memory_mib: MEMORY_MIB,
            regions: 1,
            pair_bytes: PAIR_BYTES,
            settings: "",
        }
    }

    pub(super) fn scaled(self, run: &Run) -> Self {
        let memory_mib = run.arguments.memory.unwrap_or(self.memory_mib);
        Self { keys: run.scaled(self.keys), memory_mib, ..self }
    }

    /// The bytes of all keys and values.
    pub(super) fn bytes(self) -> f64 {
        f64::from(self.keys) * f64::from(self.pair_bytes)
    }

    pub(super) fn column(self, table: &str) -> Column {
        let (millions, gb) = (f64::from(self.keys) / 1e6, self.bytes() / 1e9);
        let table = match self.memory_mib {
            0 => format!("{table}, default memory"),
            mib => format!("{table}, {mib} MiB"),
        };
        Column { table, name: format!("{millions:.2} million keys, {gb:.1} GB") }
    }
}

/// What all stores have used together.
pub(super) struct TotalUsage {
    pub(super) processor_us: f64,
    pub(super) read_bytes: f64,
    pub(super) written_bytes: f64,
    /// Requests of all processes to the device.
    pub(super) reads: f64,
}

pub(super) struct TestBed<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) shape: Shape,
    pub(super) column: Column,
    pub(super) cluster: Cluster,
    /// The peak of the processes that have ended.
    resident_kib: u64,
    /// It is dropped after the stores.
    pub(super) folder: TempDir,
}

impl<'a> TestBed<'a> {
    pub(super) fn start(run: &'a Run<'a>, table: &str, shape: Shape) -> Result<Self> {
        Self::start_in(run, table, shape, run.folder()?)
    }

    /// The same in `folder`, where each store's subfolder may be a mount point.
    pub(super) fn start_in(
        run: &'a Run<'a>,
        table: &str,
        shape: Shape,
        folder: TempDir,
    ) -> Result<Self> {
        let shape = shape.scaled(run);
        let stores = Builder::new(&run.pinion, shape.stores.into()).settings(shape.settings);
        let stores = stores.flags(&["--memory", &format!("{}M", shape.memory_mib)]);
        let cluster = stores.with_status().open(folder.path())?;
        let column = shape.column(table);
        let bed = Self { run, shape, column, cluster, resident_kib: 0, folder };
        bed.cluster.split(shape.interface, shape.regions.try_into()?)?;
        Ok(bed)
    }

    pub(super) fn note(&self, figure: &str, value: f64) {
        self.judge(figure, value, Bound::NONE);
    }

    pub(super) fn judge(&self, figure: &str, value: f64, bound: Bound) {
        self.run.sheet.add(&self.column, figure, value, bound);
    }

    /// `pinion bench` with this workload and these flags, over so many keys.
    pub(super) fn command(&self, keys: u64, workload: &str) -> Result<Command> {
        let client = Client::new(&self.run.pinion, &self.cluster.addresses.join(","), keys);
        let client = Client { value_bytes: (self.shape.pair_bytes - KEY_BYTES) as usize, ..client };
        let (interface, seed) = (self.shape.interface.name(), fastrand::u32(..));
        client.command(&format!("{interface} --seed {seed} --workload {workload}"))
    }

    pub(super) fn spawn(&self, keys: u64, workload: &str) -> Result<Child> {
        Ok(self.command(keys, workload)?.arg("--no-load").stdout(Stdio::piped()).spawn()?)
    }

    /// Runs a command of `pinion` in the bed's folder, and returns what it has printed.
    pub(super) fn pinion(&self, line: &str) -> Result<String> {
        let mut command = Command::new(std::path::absolute(&self.run.pinion)?);
        command.args(line.split(' ')).current_dir(self.folder.path());
        let output = command.env("PINION_CONNECT", &self.cluster.addresses[0]).output()?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Does `work`, and says what the stores have used until they are idle again.
    pub(super) fn until_idle<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<TotalUsage> {
        Ok(self.using(|| work().and_then(|_| self.wait_until_idle()))?.1)
    }

    /// Empties the caches of a single store.
    pub(super) fn restart(&mut self) -> Result<()> {
        self.stop(0)?;
        self.start_again(0)?;
        self.wait_until_idle()
    }

    /// Runs a workload over all keys, and returns its JSON.
    pub(super) fn bench(&self, workload: &str) -> Result<String> {
        printed_by(self.spawn(self.shape.keys.into(), workload)?)
    }

    /// Does `work`, and says what the stores have used meanwhile.
    pub(super) fn using<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, TotalUsage)> {
        let sum = |of: fn(u32) -> Result<f64>| {
            self.cluster.servers.iter().map(|server| of(server.id())).sum::<Result<f64>>()
        };
        let read = || {
            anyhow::Ok([
                sum(|id| Ok(processor_time(id)?.as_secs_f64() * 1e6))?,
                sum(|id| process_io(id, "read_bytes:"))?,
                sum(|id| process_io(id, "write_bytes:"))?,
                device_reads(self.folder.path())?,
            ])
        };
        let (before, result, after) = (read()?, work()?, read()?);
        let [processor_us, read_bytes, written_bytes, reads] =
            std::array::from_fn(|index| after[index] - before[index]);
        Ok((result, TotalUsage { processor_us, read_bytes, written_bytes, reads }))
    }

    /// Waits until flushes and compactions are over. A store that waits for its disk looks idle,
    /// so all must also have written almost nothing meanwhile.
    pub(super) fn wait_until_idle(&self) -> Result<()> {
        let look = || {
            std::thread::sleep(Duration::from_secs(1));
            self.cluster.servers.iter().try_for_each(Server::wait_until_idle)
        };
        while self.using(look)?.1.written_bytes > 1e6 {}
        Ok(())
    }

    /// Waits until every region has a leader, and all its peers have caught up.
    pub(super) fn wait_until_whole(&self) -> Result<()> {
        let (begun, voters) = (Instant::now(), self.shape.stores.into());
        let is_whole = |region| stores::has_voters(&region, voters);
        while !self.cluster.regions().is_ok_and(|regions| regions.into_iter().all(is_whole)) {
            ensure!(begun.elapsed() < CATCH_UP_MAX, "some region lacks a leader or a voter");
            std::thread::sleep(Duration::from_millis(250));
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, store: usize) -> Result<()> {
        let server = &mut self.cluster.servers[store];
        self.resident_kib = self.resident_kib.max(memory_kib(server.id(), "VmHWM:")?);
        server.stop_within(PATIENCE)
    }

    /// Starts a stopped store at its old addresses, and returns the seconds until it was ready.
    pub(super) fn start_again(&mut self, store: usize) -> Result<f64> {
        self.cluster.restart(store)?;
        Ok(self.cluster.servers[store].start_took().as_secs_f64())
    }

    /// The most that any store has had resident so far.
    pub(super) fn resident_mib(&self) -> Result<f64> {
        let mut most = self.resident_kib;
        for server in &self.cluster.servers {
            most = most.max(memory_kib(server.id(), "VmHWM:")?);
        }
        Ok(f64::from(u32::try_from(most)?) / 1024.0)
    }

    pub(super) fn judge_memory(&self) -> Result<()> {
        let most = self.resident_mib()?;
        self.note(RESIDENT_MIB, most);
        self.judge("resident at most / memory", most / f64::from(self.shape.memory_mib), RESIDENT);
        Ok(())
    }

    /// The space of the first store's tables.
    pub(super) fn table_bytes(&self) -> Result<f64> {
        disk_bytes(&self.directory(0).join("regions"))
    }

    /// The sum of a metric's series on one store.
    pub(super) fn metric(&self, store: usize, name: &str) -> Result<f64> {
        metrics::read(&self.cluster.status_addresses[store], name)
    }

    pub(super) fn directory(&self, store: usize) -> PathBuf {
        data_directory(self.folder.path(), store)
    }
}

/// The JSON of a client. Failed calls are a figure in it, so the exit status does not count.
pub(super) fn printed_by(client: Child) -> Result<String> {
    let output = client.wait_with_output()?;
    ensure!(!output.stdout.is_empty(), "pinion bench printed nothing: {}", output.status);
    Ok(String::from_utf8(output.stdout)?)
}
