//! `pinion cluster`: shows a cluster's stores and regions, and changes who keeps and who leads
//! them.

use super::{listing, region};
use crate::cli::cluster::{ClusterArguments, ClusterCommand, ClusterOutput};
use anyhow::Context as _;
use futures_util::future::join_all;
use pinion_client::{
    Cluster, DrainStore, Error, PeerChange, PeerChangeKind, Refusal, RegionId, RegionInfo, Scatter,
    StoreClock, StoreId, StoreInfo, StoreRecord,
};
use pinion_console::connection::{block_on, connect};
use pinion_console::failure::Failure;
use pinion_console::printer::Output;
use pinion_console::table::Table;
use pinion_console::text::{Notation, named};
use pinion_console::{exit, text};
use pinion_runtime::time;
use pinion_runtime::{DeadlineTimer, Instant};
use pinion_store::health::Seen;
use pinion_types::PeerRole;
use pinion_types::key::Zone;
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::ExitCode;
use std::time::Duration;

mod checks;
mod clients;
mod contention;
mod drain;
mod hot;
mod labels;
mod merge;
mod preview;
mod recover;
mod rules;
mod scatter;
mod scheduler;
mod scrub;
mod settings;
mod status;
mod usage;
mod warnings;

/// How long `status --wait` waits if nothing else is said.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after `--timeout` a command is ended. A single call that has timed out reports first,
/// because its error says more.
const TIMEOUT_GRACE: Duration = Duration::from_secs(1);
/// Over how long the rate of timestamps is counted.
const RATE_OVER: Duration = Duration::from_secs(1);
/// How long a command waits for an answer that it can do without.
const OPTIONAL_MAX: Duration = Duration::from_secs(2);
/// How long a long operation waits for a new scheduler, which may wait 30 s for a dead store.
const NEW_SCHEDULER_MAX: Duration = Duration::from_secs(45);

/// Runs the mode.
pub(crate) fn run(arguments: &ClusterArguments) -> anyhow::Result<ExitCode> {
    let keys = match &arguments.command {
        ClusterCommand::Region { key, hex } => {
            Notation::new(*hex).argument(key).map(|key| vec![key])
        }
        ClusterCommand::Split { keys, hex, .. } => {
            keys.iter().map(|key| Notation::new(*hex).argument(key)).collect()
        }
        ClusterCommand::Scatter { start, end, hex, .. } => {
            [start, end].iter().map(|key| Notation::new(*hex).argument(key)).collect()
        }
        ClusterCommand::Usage(usage) => {
            let keys = [Some(usage.prefix.clone().unwrap_or_default()), usage.delimiter.clone()];
            keys.iter().flatten().map(|key| Notation::new(usage.hex).argument(key)).collect()
        }
        _ => Ok(Vec::new()),
    };
    let keys = keys.map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    if let Some(wrong) = checks::wrong_usage(&arguments.command) {
        return Err(Failure::new(exit::USAGE, text::name(&wrong)).into());
    }
    let arguments = arguments.clone();
    // `status` keeps the time itself, so that it can print what it has found.
    let is_status = matches!(arguments.command, ClusterCommand::Status(_));
    let timeout = arguments.timeout.filter(|_| !is_status);
    let command = async move {
        let begun = pinion_runtime::now();
        let (cluster, waited) = reach(&arguments).await?;
        let deadline = timeout.map(|timeout| begun + timeout);
        let timeout = arguments.timeout.unwrap_or(DEFAULT_TIMEOUT).saturating_sub(waited);
        let call = ClusterContext {
            cluster,
            output: arguments.output,
            timeout,
            deadline,
            dry_run: arguments.dry_run,
        };
        let status = call.run(&arguments.command, keys).await.map_err(|error| {
            if matches!(arguments.command, ClusterCommand::Rules { .. }) {
                escaped(error)
            } else {
                error
            }
        })?;
        call.warn_after(&arguments.command).await;
        Ok(status)
    };
    let command = Box::pin(command);
    block_on(async move {
        let Some(timeout) = timeout else { return command.await };
        time::timeout(timeout.saturating_add(TIMEOUT_GRACE), command).await.with_context(|| {
            format!(
                "the command has not finished within {timeout:?}; nothing is undone, and you can \
                 repeat it with a longer --timeout"
            )
        })?
    })
}

/// Connects to the cluster. Also returns how long it has waited for a store to start, which only
/// `status --wait --stores` does.
async fn reach(arguments: &ClusterArguments) -> anyhow::Result<(Cluster, Duration)> {
    let ClusterArguments { connect: addresses, cluster, identity, timeout, .. } = arguments;
    let waits =
        matches!(arguments.command, ClusterCommand::Status(it) if it.wait && it.stores.is_some());
    let begun = pinion_runtime::now();
    let mut waited = Duration::ZERO;
    loop {
        let error = match connect(addresses, *cluster, identity, *timeout).await {
            Ok(cluster) => return Ok((cluster, waited)),
            Err(error) => error,
        };
        let is_away = matches!(error.downcast_ref::<Error>(), Some(Error::Unreachable { .. }));
        if !waits || !is_away || begun.elapsed() >= timeout.unwrap_or(DEFAULT_TIMEOUT) {
            return Err(error);
        }
        pinion_runtime::sleep(status::LOOK_EVERY).await;
        waited = begun.elapsed();
    }
}

/// Asks how far a long operation is, and asks again while the scheduler moves to another store.
async fn patiently<T>(ask: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let begun = pinion_runtime::now();
    loop {
        match ask().await {
            Err(Error::TimedOut { .. }) if begun.elapsed() < NEW_SCHEDULER_MAX => {
                warn("the scheduler does not answer, or does not know all regions yet");
                pinion_runtime::sleep(Duration::from_secs(1)).await;
            }
            answer => return answer,
        }
    }
}

/// Escapes a store's refusal, which may quote the names of rules and labels.
fn escaped(mut error: anyhow::Error) -> anyhow::Error {
    if let Some(Error::Refused(Refusal::InvalidArgument(why))) = error.downcast_mut() {
        *why = text::name(why);
    }
    error
}

/// A cluster, and how it is shown.
struct ClusterContext {
    cluster: Cluster,
    output: ClusterOutput,
    timeout: Duration,
    /// The end of `--timeout`, if it is given.
    deadline: Option<Instant>,
    /// Nothing is to be changed.
    dry_run: bool,
}

/// The zone that the option `--txn` chooses.
fn zone_of(is_txn: bool) -> Zone {
    if is_txn { Zone::Transactional } else { Zone::Raw }
}

impl ClusterContext {
    async fn run(&self, command: &ClusterCommand, keys: Vec<Vec<u8>>) -> anyhow::Result<ExitCode> {
        self.check(command).await?;
        if self.dry_run
            && let Some(status) = self.preview(command, &keys).await?
        {
            return Ok(status);
        }
        if let Some((region, changes)) = peer_changes(command) {
            self.print(&[self.cluster.change_peers(region, &changes).await?])?;
            return Ok(ExitCode::SUCCESS);
        }
        match *command {
            ClusterCommand::AddPeer { .. }
            | ClusterCommand::RemovePeer { .. }
            | ClusterCommand::MovePeer { .. } => {}
            ClusterCommand::Status(arguments) => return self.status(arguments).await,
            ClusterCommand::Stores => self.stores().await?,
            ClusterCommand::Regions => return self.regions().await,
            ClusterCommand::Hot { limit } => return self.hot(limit).await,
            ClusterCommand::Contention { limit } => return self.contention(limit).await,
            ClusterCommand::Clients(ref arguments) => return self.clients(arguments).await,
            ClusterCommand::Tso => self.timestamp_oracle().await?,
            ClusterCommand::Usage(ref usage) => return self.usage(usage, &keys).await,
            ClusterCommand::Scrub { store } => self.scrub(store).await?,
            ClusterCommand::Region { .. } => {
                self.print(&[self.cluster.region(&keys[0]).await?])?;
            }
            ClusterCommand::TransferLeader { region, store } => self.elect(region, store).await?,
            ClusterCommand::MoveCore { region, store, core } => {
                self.move_core(region, store, core).await?;
            }
            ClusterCommand::Merge { region, neighbour } => self.merge([region, neighbour]).await?,
            ClusterCommand::RemoveStore { store } => self.remove(StoreId(store), true).await?,
            ClusterCommand::Drain { store, allow_partial, no_wait } => {
                let (store, dry_run) = (StoreId(store), self.dry_run);
                let call = DrainStore { store, cancel: false, dry_run, allow_partial };
                self.drain(call, !no_wait).await?;
            }
            ClusterCommand::CancelDrain { store } => self.cancel_drain(StoreId(store)).await?,
            ClusterCommand::Remove { store, lost } => self.remove(StoreId(store), lost).await?,
            ClusterCommand::Operators { ended } => self.operators(ended).await?,
            ClusterCommand::Cancel { region } => {
                self.cluster.cancel_operator(RegionId(region)).await?;
                self.done()?;
            }
            ClusterCommand::Explain { region } => self.explain(RegionId(region)).await?,
            ClusterCommand::Config { ref change } => return self.config(change.as_ref()).await,
            ClusterCommand::Settings { ref stores, all } => {
                return self.settings(stores, all).await;
            }
            ClusterCommand::Reload { ref stores } => self.reload(stores).await?,
            ClusterCommand::Recover { ref lost, yes, .. } => return self.recover(lost, yes).await,
            ClusterCommand::Rules { ref change } => self.rules(change.as_ref()).await?,
            ClusterCommand::Balance { ref change } => self.balance(change.as_ref()).await?,
            ClusterCommand::Labels { store, ref labels } => {
                self.label(StoreId(store), labels).await?;
            }
            ClusterCommand::Scatter { txn, no_wait, .. } => {
                let (start, end) = rules::between(zone_of(txn), &keys[0], &keys[1]);
                self.scatter(Scatter { start, end, dry_run: self.dry_run }, !no_wait).await?;
            }
            ClusterCommand::Split { txn, .. } => {
                self.print(&self.cluster.split_in(zone_of(txn), &keys).await?)?;
            }
        }
        Ok(ExitCode::SUCCESS)
    }

    async fn elect(&self, region: u64, store: u64) -> anyhow::Result<()> {
        let elected = self.cluster.transfer_leader(RegionId(region), StoreId(store)).await;
        elected.with_context(|| format!("cannot make store {store} the leader"))?;
        self.done()
    }

    /// Says that it is done, to programs: people see no error.
    fn done(&self) -> anyhow::Result<()> {
        match self.output {
            ClusterOutput::Json => say(&json!({"done": true})),
            ClusterOutput::Table => Ok(()),
        }
    }

    /// Waits a short time for an answer that the command can do without.
    async fn briefly<T, E>(&self, answer: impl Future<Output = Result<T, E>>) -> Option<T> {
        let end = pinion_runtime::now() + OPTIONAL_MAX;
        let end = self.deadline.map_or(end, |deadline| deadline.min(end));
        DeadlineTimer::default().until(end, Box::pin(answer)).await?.ok()
    }

    async fn regions(&self) -> anyhow::Result<ExitCode> {
        let regions = region::list(&self.cluster).await?;
        self.print(&regions.found)?;
        Ok(listing::status(regions.is_complete))
    }

    async fn stores(&self) -> anyhow::Result<()> {
        let scheduler = self.briefly(self.cluster.scheduler());
        let (stores, regions, scheduler) =
            futures_util::join!(Seen::all(&self.cluster), self.cluster.regions(), scheduler);
        let placed = scheduler.map_or_default(|state| state.stores);
        let (stores, regions) = (stores?, regions?);
        let backends = join_all(stores.iter().map(|seen| self.io_backend(seen))).await;
        // Scripts count the columns, so a new one goes last.
        let mut table = Table::new(&[
            "store",
            "state",
            "regions",
            "leads",
            "cores",
            "uptime",
            "version",
            "addresses",
            "labels",
            "io",
        ]);
        for (seen, backend) in stores.iter().zip(backends) {
            let Seen { record, info } = seen;
            let peers =
                regions.iter().filter(|info| info.region.peer_on(record.id).is_some()).count();
            let is_led = |region: &&RegionInfo| {
                region.is_leader && region.leader.is_some_and(|leader| leader.store == record.id)
            };
            let leads = regions.iter().filter(is_led).count();
            let placed = placed.iter().find(|there| there.store == record.id);
            if self.output == ClusterOutput::Json {
                let mut object = store_json(record, info.as_ref(), peers, leads);
                object["labels"] = json!(placed.map(|there| &there.labels));
                object["draining"] = json!(placed.map(|there| there.state == "draining"));
                object["io_backend"] = json!(backend);
                say(&object)?;
                continue;
            }
            let of_info =
                |show: &dyn Fn(&StoreInfo) -> String| info.as_ref().map_or("-".to_owned(), show);
            table.row(vec![
                record.id.to_string(),
                seen.state().to_owned(),
                peers.to_string(),
                leads.to_string(),
                record.addresses.len().to_string(),
                of_info(&|info| uptime(info.uptime)),
                of_info(&|info| info.version.clone()),
                text::name(&record.addresses.join(",")),
                placed.map_or("?".to_owned(), |there| labels::written(&there.labels)),
                of_info(&|_| text::name(backend.as_deref().unwrap_or("?"))),
            ]);
        }
        match self.output {
            ClusterOutput::Table => say(&table.text().trim_end()),
            ClusterOutput::Json => Ok(()),
        }
    }

    /// The store's I/O backend, unless the store is down or late.
    async fn io_backend(&self, seen: &Seen) -> Option<String> {
        let store = seen.info.as_ref()?.store;
        self.briefly(self.cluster.maintenance(store)).await?.io_backend
    }

    async fn timestamp_oracle(&self) -> anyhow::Result<()> {
        let (earlier, asked) = (self.cluster.timestamp_oracle().await?, pinion_runtime::now());
        pinion_runtime::sleep(RATE_OVER).await;
        let oracle = self.cluster.timestamp_oracle().await?;
        // The second question takes a timestamp of its own, and another store counts anew.
        let issued = oracle.issued.saturating_sub(earlier.issued).saturating_sub(1);
        let is_same = earlier.store == oracle.store;
        let rate = is_same.then(|| u128::from(issued) * 1000 / asked.elapsed().as_millis().max(1));
        let bound_ms = oracle.bound_ms.saturating_sub(oracle.now_ms);
        if self.output == ClusterOutput::Json {
            let clock =
                |clock: &StoreClock| json!({"id": clock.store.0, "ahead_ms": clock.ahead_ms});
            return say(&json!({
                "store": oracle.store.0,
                "last": oracle.last.0,
                "last_string": oracle.last.0.to_string(),
                "now_ms": oracle.now_ms,
                "bound_ms": oracle.bound_ms,
                "timestamps_per_second": rate.and_then(|rate| u64::try_from(rate).ok()),
                "clocks": oracle.clocks.iter().map(clock).collect::<Vec<_>>(),
            }));
        }
        say(&format_args!("oracle  store {}", oracle.store))?;
        say(&format_args!("last    {}", oracle.last))?;
        say(&format_args!("bound   {bound_ms} ms ahead"))?;
        match rate {
            Some(rate) => say(&format_args!("rate    {rate} timestamps a second"))?,
            None => say(&"rate    unknown: another store has taken over")?,
        }
        for clock in &oracle.clocks {
            let StoreClock { store, ahead_ms } = clock;
            let side = if *ahead_ms < 0 { "behind" } else { "ahead" };
            say(&format_args!("clock   of store {store}: {} ms {side}", ahead_ms.unsigned_abs()))?;
        }
        Ok(())
    }

    fn print(&self, regions: &[RegionInfo]) -> anyhow::Result<()> {
        if self.output == ClusterOutput::Json {
            for info in regions {
                let mut object = region::json(info);
                object["has_leader"] = info.is_leader.into();
                object["peers_pending"] = info.peers_pending.iter().map(|peer| peer.0).collect();
                say(&object)?;
            }
            return Ok(());
        }
        let mut table =
            Table::new(&["region", "start", "end", "epoch", "leader", "peers", "bytes", "keys"]);
        for info in regions {
            let RegionInfo { region, approximate_size_bytes, approximate_keys, .. } = info;
            let leader = info.leader.filter(|_| info.is_leader);
            table.row(vec![
                region.id.to_string(),
                region::bound_for(Output::Plain, &region.start, "-"),
                region::bound_for(Output::Plain, &region.end, "+"),
                format!("{}.{}", region.epoch.conf_ver, region.epoch.version),
                leader.map_or_else(|| "-".to_owned(), |leader| leader.store.to_string()),
                peers(info),
                approximate_size_bytes.to_string(),
                approximate_keys.to_string(),
            ]);
        }
        say(&table.text().trim_end())
    }
}

/// The region and the changes of its peers that a command asks for, if it does.
fn peer_changes(command: &ClusterCommand) -> Option<(RegionId, Vec<PeerChange>)> {
    let change = |store: u64, kind| PeerChange { store: StoreId(store), kind };
    let (add, remove) = (PeerChangeKind::AddVoter, PeerChangeKind::Remove);
    let (region, changes) = match *command {
        ClusterCommand::AddPeer { region, store } => (region, vec![change(store, add)]),
        ClusterCommand::RemovePeer { region, store } => (region, vec![change(store, remove)]),
        ClusterCommand::MovePeer { region, from, to } => {
            (region, vec![change(to, add), change(from, remove)])
        }
        _ => return None,
    };
    Some((RegionId(region), changes))
}

/// Prints a line; an error when nobody reads it.
fn say(line: &dyn std::fmt::Display) -> anyhow::Result<()> {
    pinion_console::printer::line(line.to_string().as_bytes())
}

/// Prints a warning to standard error. It is escaped, because it may quote names.
fn warn(warning: &str) {
    // A closed standard error must not fail a command that is done.
    let _ = writeln!(std::io::stderr(), "pinion: warning: {}", text::name(warning));
}

/// The stores of a region's peers, with what is special about a peer.
fn peers(info: &RegionInfo) -> String {
    let peer = |peer: &pinion_types::Peer| {
        let role = match peer.role {
            PeerRole::Voter => String::new(),
            role => format!("({})", region::role(role)),
        };
        let behind = if info.peers_pending.contains(&peer.id) { "(behind)" } else { "" };
        format!("{}{role}{behind}", peer.store)
    };
    let mut peers: Vec<_> = info.region.peers.iter().collect();
    peers.sort_by_key(|peer| peer.store);
    peers.into_iter().map(peer).collect::<Vec<_>>().join(",")
}

fn uptime(time: Duration) -> String {
    let seconds = time.as_secs();
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..172_800 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

fn store_json(record: &StoreRecord, info: Option<&StoreInfo>, peers: usize, leads: usize) -> Value {
    json!({
        "id": record.id.0,
        "up": info.is_some(),
        "left": record.addresses.is_empty(),
        "removed": record.is_removed,
        "regions": peers,
        "leads": leads,
        "addresses": record.addresses,
        "version": info.map(|info| &info.version),
        "uptime_ms": info.map(|info| u64::try_from(info.uptime.as_millis()).unwrap_or(u64::MAX)),
    })
}
