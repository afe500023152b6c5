//! A store's lifecycle: every core starts, core 0 says that the store is ready, a signal stops
//! them.

use super::host_thread::{HostThread, Questions};
use super::listener::{advertised, listen};
use super::live::{CoreSettings, LiveSettings};
use super::preflight::{Preflight, check_file_size_limit};
use super::probe::{self, Abilities};
use super::purger::Purger;
use super::security::{self, Keeper};
use super::status::{Reporter, Source, StatusPort};
use super::{data_dir, labels, plan, reserve};
use crate::config::{Config, Reads};
use anyhow::{Context, Result, anyhow};
use futures_util::future::{Either, select, try_join};
use pinion_console::deadline::{self, Deadline, Termination, Unfinished};
use pinion_console::exit;
use pinion_runtime::fs::DirLock;
use pinion_runtime::mailbox::{self, Receiver, Sender};
use pinion_runtime::net::TcpListener;
use pinion_runtime::{executor, spawn};
use pinion_shard::{ConnectionLimit, CorePort, Join, Shard, ShardError, TransferLimits, ports};
use pinion_types::CoreId;
use std::future::Future;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// How long a store that has to end because of an error may take for it. After that the process
/// ends as if it were killed, which a store must bear anyway.
const END_MAX: Duration = Duration::from_secs(10);
/// The messages that one core sends to another in its whole life. Each pair has a queue for them.
const CONTROLS_MAX: usize = 4;

/// What is printed when the store serves: a function of the ready line, the addresses of the
/// cores, and that of the status port.
pub(crate) type Announce = Box<dyn FnOnce(&str, &[SocketAddr], Option<SocketAddr>) + Send>;
/// What core 0 calls then.
type OnReady = Box<dyn FnOnce(&Shard, &[SocketAddr]) + Send>;

/// Resolves when the process is asked to stop.
pub(crate) type StopSignal = Pin<Box<dyn Future<Output = &'static str> + Send>>;

/// Whose process a store runs in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Process {
    /// That of the program `pinion`.
    Own,
    /// A user's. The store leaves its allocator alone, and never ends it.
    Foreign,
}

/// What the cores tell each other about the process.
enum Control {
    /// To core 0: this core listens, or why not.
    Listening(CoreId, Result<SocketAddr, String>),
    /// From core 0: every core listens, here.
    Addresses(Vec<SocketAddr>),
    /// To core 0: what this core alone keeps is served, or why not.
    Started(CoreId, Result<(), String>),
    /// From core 0: every core has started; take connections.
    Serve,
    /// To core 0: this core has stopped serving, and why.
    Failed(CoreId, String),
    /// From core 0: stop.
    Stop,
}

/// What a core gets when it starts.
struct CoreKit {
    port: CorePort,
    control: (Sender<Control>, Receiver<Control>),
    access: Access,
    /// Core 0's: it says when the store is ready, and stops the others.
    first: Option<(Process, StopSignal, OnReady)>,
}

/// The ways in which a core is reached once the store has started.
struct Access {
    connection_limit: ConnectionLimit,
    transfers: TransferLimits,
    host: Questions,
    settings: CoreSettings,
    abilities: Abilities,
    reserve: reserve::Release,
    /// `None` if the store has no status port.
    reporter: Option<Reporter>,
}

/// Founds a cluster whose first store has the directory that the settings name. Returns its id.
/// Its timestamps begin at `bound_ms`, if there is one, even if its clocks are behind that.
pub fn found(config: &Config, bound_ms: Option<u64>) -> Result<u64> {
    check_file_size_limit(config)?;
    let (directory, options) = (config.data_dir.clone(), plan::engine(config, CoreId(0)));
    config.io.for_executor().block_on(async move {
        let lock = open_directory(&directory).await?;
        let cluster = pinion_shard::found(options, bound_ms).await;
        drop(lock);
        cluster.with_context(|| format!("no cluster is founded in {}", directory.display()))
    })?
}

/// Runs the store until it is told to stop. Settings are checked already.
pub fn run(config: &Config, process: Process, stop: StopSignal, announce: Announce) -> Result<()> {
    run_with_reloads(config, process, stop, announce, None, &|_| ())
}

/// The same for a store whose settings may change. `file` names their file for people. `on_start`
/// is called when the store has its directory, and before its cores start.
pub fn run_with_reloads(
    config: &Config,
    process: Process,
    stop: StopSignal,
    announce: Announce,
    file: Option<String>,
    on_start: &dyn Fn(LiveSettings),
) -> Result<()> {
    if process == Process::Own {
        super::program_pages::release();
    }
    executor::allow_ticker(config.ticker);
    let config = &with_fixed_size(config);
    let Preflight { machine: machine_config, io, spare_files } = Preflight::of(config)?;
    security::check_exposure(config)?;
    let (lock, abilities) = io.block_on(take_directory(config.clone()))??;
    let budget = config.memory.0.saturating_mul(config.stores_in_process);
    let purger = (process == Process::Own).then(|| Purger::start(budget));
    let _purger = purger.transpose().context("cannot start a thread")?;
    let opened = io.block_on(security::open_gate(config.clone(), process, stop))??;
    let Some((gate, stop)) = opened else { return Ok(()) };
    let keeper = Keeper::start(gate.clone(), &config.data_dir)?;
    let connection_limit = ConnectionLimit::new(spare_files);
    let cores = config.core_count();
    let source = Source::new(config, gate.clone());
    let status = StatusPort::open(config, spare_files, source.clone())?;
    let status_address = status.as_ref().map(|status| status.address);
    let labels = config.labels.clone();
    let announce: OnReady = Box::new(move |shard, addresses| {
        source.store.get_or_init(|| (shard.store(), addresses[0]));
        if !labels.is_empty() {
            spawn(labels::publish(source, labels));
        }
        announce(&ready_line(shard, addresses), addresses, status_address);
    });
    let transfers = plan::transfers(config);
    let host = HostThread::start(config).context("cannot start a thread")?;
    let reserve = reserve::Release::new(&config.data_dir);
    let mut settings = LiveSettings::new(config, file, host.questions(), gate.clone());
    let mut access = || Access {
        connection_limit: connection_limit.clone(),
        transfers: transfers.clone(),
        host: host.questions(),
        settings: settings.add_core(),
        abilities,
        reserve: reserve.clone(),
        reporter: status.as_ref().map(StatusPort::reporter),
    };
    let mut first = Some((process, stop, announce));
    // Nothing could end the wait of a store in a user's process.
    let waits = process == Process::Own;
    let ports = ports(cores).into_iter();
    let ports = ports.map(|port| port.with_gate(gate.clone()).waiting_for_cluster(waits));
    let kits = ports.zip(mailbox::mesh(cores, CONTROLS_MAX));
    let kit = |(port, control)| CoreKit { port, control, access: access(), first: first.take() };
    let kits: Vec<_> = kits.map(kit).map(Some).collect();
    on_start(settings);
    #[expect(
        clippy::disallowed_types,
        reason = "each core takes its kit once, before it does anything else"
    )]
    let kits = Arc::new(std::sync::Mutex::new(kits));
    let config = config.clone();
    let ended = io.run(&machine_config, move |core| {
        let kit = kits
            .lock()
            .ok()
            .and_then(|mut kits| kits.get_mut(usize::from(core.0)).and_then(Option::take));
        async move {
            let kit = kit.ok_or_else(|| anyhow!("core {core} has no kit"))?;
            run_core(config, core, kit).await
        }
    });
    // The first core's own error says more than those of the cores that stopped because of it.
    let ended = ended.map_err(Into::into).and_then(|ended| ended.into_iter().collect());
    limit_failure(process, &ended);
    drop((status, keeper, lock));
    ended
}

/// Decides the defaults that depend on the machine once, since its limits may change at any time.
fn with_fixed_size(config: &Config) -> Config {
    let mut config = config.clone();
    if config.cores == 0 {
        let (cores, why) = config.default_cores();
        log::info!("cores is {cores}, as many as {why} allows");
        config.cores = cores;
    }
    config.memory = config.memory_bytes();
    config
}

/// Opens a data directory. A new one is for its owner alone.
async fn open_directory(directory: &Path) -> Result<DirLock> {
    let is_new = matches!(data_dir::is_used(directory).await, Ok(false));
    let lock = data_dir::open(directory).await?;
    if is_new {
        security::keep_others_out(directory);
    }
    Ok(lock)
}

/// Takes the data directory for a store that starts.
async fn take_directory(config: Config) -> Result<(DirLock, Abilities)> {
    let directory = &config.data_dir;
    // An empty directory stays as it is.
    if config.join.is_empty() && !data_dir::is_used(directory).await? {
        return Err(ShardError::NoCluster.into());
    }
    let lock = open_directory(directory).await?;
    if let Some(warning) = data_dir::durability_warning(directory).await {
        log::warn!("{warning}");
    }
    if let Err(error) = reserve::adjust(directory).await {
        log::warn!("cannot reserve space for a start on a full disk: {error:#}");
    }
    Ok((lock, probe::try_directory(directory).await?))
}

/// Runs one core from its start to its stop.
async fn run_core(config: Config, core: CoreId, mut kit: CoreKit) -> Result<()> {
    match kit.first.take() {
        Some((process, stop, announce)) => {
            run_first_core(config, kit, process, stop, announce).await
        }
        None => run_other_core(config, core, kit).await,
    }
}

/// Core 0 says when the store is ready, and tells the others when to stop.
async fn run_first_core(
    config: Config,
    kit: CoreKit,
    process: Process,
    mut stop: StopSignal,
    announce: OnReady,
) -> Result<()> {
    let CoreKit { port, control: (sender, mut receiver), access, .. } = kit;
    let started = {
        let start = start_store(&config, port, &sender, &mut receiver, access, announce);
        match select(std::pin::pin!(start), &mut stop).await {
            Either::Left((started, _)) => started.map(Some),
            Either::Right((signal, _)) => {
                log::info!("stopping before the store was ready: {signal}");
                Ok(None)
            }
        }
    };
    let ended = match started {
        Ok(Some(shard)) => serve(&shard, process, stop, &sender, &mut receiver).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    limit_failure(process, &ended);
    tell_to_stop(&sender);
    ended
}

/// Lets the store serve until it is told to stop or has to, and stops it.
async fn serve(
    shard: &Shard,
    process: Process,
    stop: StopSignal,
    sender: &Sender<Control>,
    receiver: &mut Receiver<Control>,
) -> Result<()> {
    let told = until_told(shard, stop, receiver).await;
    match &told {
        Ok(signal) => log::info!("stopping: {signal}"),
        Err(error) if process == Process::Foreign => log::error!("{error:#}"),
        Err(_) => limit_failure(process, &told),
    }
    // All at once: one that is still taking calls would send them to one that does not any more.
    tell_to_stop(sender);
    let stopped = stop_core(shard).await;
    told?;
    Ok(stopped?)
}

/// Stops a core. Every acknowledged write is durable already, so a stop that a deadline cuts short
/// is a success, unless the log has failed or files are missing.
async fn stop_core(shard: &Shard) -> Result<(), ShardError> {
    use pinion_engine::Error::{DiskFull, LogWaits};
    let is_harm = |error| !matches!(error, DiskFull { .. } | LogWaits { .. });
    let _unfinished = shard.engine().check_writes().is_err_and(is_harm).then(Unfinished::begin);
    let stopped = shard.stop().await;
    if stopped.is_err() {
        Unfinished::begin().keep();
    }
    stopped
}

/// Waits until the store is to stop: because of a signal, which is returned, or because one of its
/// cores has stopped serving. The others could go on, but nobody would notice before the regions of
/// that core are missed, and a service manager starts the store again only when the process ends.
async fn until_told(
    shard: &Shard,
    stop: StopSignal,
    receiver: &mut Receiver<Control>,
) -> Result<&'static str> {
    let own = std::pin::pin!(async { (CoreId(0), shard.until_failed().await) });
    let others = std::pin::pin!(async {
        loop {
            if let Control::Failed(core, why) = receiver.recv().await {
                return (core, why);
            }
        }
    });
    match select(stop, select(own, others)).await {
        Either::Left((signal, _)) => Ok(signal),
        Either::Right((failed, _)) => {
            let ((core, why), _) = failed.factor_first();
            Err(anyhow!("core {core} has stopped serving, and the store ends: {why}"))
        }
    }
}

/// After an error, ends the process if the store has not stopped within [`END_MAX`]: a disk that
/// fails may never answer.
fn limit_failure<T>(process: Process, result: &Result<T>) {
    let Err(error) = result else { return };
    let termination = Termination::Status(exit::ERROR);
    if process == Process::Own && deadline::decide(termination) {
        let message = format!("{error:#}; it could not stop in an orderly way within {END_MAX:?}");
        Deadline::with_message(END_MAX, termination, Some(message)).keep();
    }
}

/// Tells the other cores to stop; those that do already do not mind.
fn tell_to_stop(sender: &Sender<Control>) {
    for core in others(sender) {
        let _ = sender.try_send(core, Control::Stop);
    }
}

/// Starts core 0, waits for the other cores, and lets the store be used.
async fn start_store(
    config: &Config,
    port: CorePort,
    sender: &Sender<Control>,
    receiver: &mut Receiver<Control>,
    access: Access,
    announce: OnReady,
) -> Result<Shard> {
    let listener = listen(config.listen, CoreId(0)).await?;
    let mut addresses = vec![listener.local_addr(); sender.cores()];
    for _ in others(sender) {
        if let Control::Listening(core, listens) = receiver.recv().await {
            addresses[usize::from(core.0)] = listens.map_err(anyhow::Error::msg)?;
        }
    }
    for core in others(sender) {
        let _ = sender.try_send(core, Control::Addresses(addresses.clone()));
    }
    let others_start = async {
        for _ in others(sender) {
            if let Control::Started(core, Err(error)) = receiver.recv().await {
                return Err(anyhow!("core {core}: {error}"));
            }
        }
        Ok(())
    };
    // This core would wait for ever for one that cannot open its log.
    let (shard, ()) =
        try_join(start_core(config, CoreId(0), port, &addresses), others_start).await?;
    shard.check_is_the_only_one(&advertised(config, &addresses)).await?;
    for core in others(sender) {
        let _ = sender.try_send(core, Control::Serve);
    }
    accept(config, &shard, listener, &addresses, access);
    Purger::store_serves();
    announce(&shard, &addresses);
    let (store, cluster, version) = (shard.store(), shard.cluster(), env!("CARGO_PKG_VERSION"));
    log::info!("store {store} of cluster {cluster:016x} serves, version {version}");
    Ok(shard)
}

async fn run_other_core(config: Config, core: CoreId, kit: CoreKit) -> Result<()> {
    let CoreKit { port, control: (sender, mut receiver), access, .. } = kit;
    let listener = match listen(config.listen, core).await {
        Ok(listener) => listener,
        Err(error) => {
            let _ = sender.try_send(CoreId(0), Control::Listening(core, Err(format!("{error:#}"))));
            return Ok(());
        }
    };
    let _ = sender.try_send(CoreId(0), Control::Listening(core, Ok(listener.local_addr())));
    let Control::Addresses(addresses) = receiver.recv().await else { return Ok(()) };
    let started = {
        let start = std::pin::pin!(start_core(&config, core, port, &addresses));
        // Another core may fail to start, and this one would wait for it for ever.
        let told = std::pin::pin!(receiver.recv());
        match select(start, told).await {
            Either::Left((started, _)) => started,
            Either::Right(_) => return Ok(()),
        }
    };
    let report = match &started {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{error:#}")),
    };
    let _ = sender.try_send(CoreId(0), Control::Started(core, report));
    let Ok(shard) = started else { return Ok(()) };
    if matches!(receiver.recv().await, Control::Serve) {
        accept(&config, &shard, listener, &addresses, access);
        let stop =
            std::pin::pin!(async { while !matches!(receiver.recv().await, Control::Stop) {} });
        let failed = std::pin::pin!(shard.until_failed());
        if let Either::Right((why, stop)) = select(stop, failed).await {
            let _ = sender.try_send(CoreId(0), Control::Failed(core, why));
            stop.await;
        }
    }
    Ok(stop_core(&shard).await?)
}

fn others(sender: &Sender<Control>) -> impl Iterator<Item = CoreId> + use<> {
    (1..sender.cores()).map(|core| CoreId(u16::try_from(core).unwrap_or(u16::MAX)))
}

async fn start_core(
    config: &Config,
    core: CoreId,
    port: CorePort,
    addresses: &[SocketAddr],
) -> Result<Shard> {
    let join = Join { stores: config.join.0.clone(), addresses: advertised(config, addresses) };
    let port = port.with_retention(config.retention()).with_zstd(config.has_zstd());
    let port = port.with_quorum_reads(config.raft.reads == Reads::Quorum);
    Ok(Shard::start(plan::engine(config, core), plan::shard(config), port, &join).await?)
}

fn ready_line(shard: &Shard, addresses: &[SocketAddr]) -> String {
    let addresses: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
    format!("ready store={} listen={}", shard.store(), addresses.join(","))
}

/// Serves connections and reports to the status pages from now on.
fn accept(
    config: &Config,
    shard: &Shard,
    listener: TcpListener,
    addresses: &[SocketAddr],
    Access { connection_limit, transfers, host, settings, abilities, reserve, reporter }: Access,
) {
    let addresses = advertised(config, addresses);
    let limits = plan::accept(config, connection_limit);
    if !abilities.has_links {
        shard.engine().expect_copies();
    }
    reserve.attach(shard);
    shard.set_transfer_limits(transfers);
    host.attach(shard);
    shard.set_memory_limit(plan::memory(config));
    shard.start_gateway(&limits.connection);
    let interval = Duration::from_secs(config.scrub.interval_seconds);
    shard.start_scrub(pinion_shard::ScrubOptions {
        bytes_per_second: config.scrub.rate.0,
        interval,
    });
    shard.accept(listener, &addresses, env!("CARGO_PKG_VERSION"), limits);
    settings.attach(shard);
    if let Some(reporter) = reporter {
        reporter.start(shard);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// They are no share of `memory`, and grow with the square of the cores.
    #[test]
    fn the_control_queues_of_the_largest_store_are_small() {
        assert!(mailbox::mesh_bytes::<Control>(crate::config::CORES_MAX, CONTROLS_MAX) < 32 << 20);
    }
}
