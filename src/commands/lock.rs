//! `pinion lock`: runs a command while it holds a lock.
//!
//! This process holds the lock. Its child is the [`guard`], whose child is the command. All stay in
//! the caller's process group, so the terminal and the shell's job control work as without a lock.

mod arrivals;
mod descendants;
pub(crate) mod guard;
mod standby;

use super::connection::block_on;
use super::signals::die_of;
use super::text::{Notation, excerpt};
use super::txn::explain;
use crate::cli::exit;
use crate::cli::lock::LockArguments;
use crate::failure::{Failure, warn};
use anyhow::{Context as _, ensure};
use arrivals::Arrival;
use flume::Receiver;
use futures_util::{FutureExt as _, select_biased};
use pinion_client::{Cluster, Error, LeaseId, Lock, LockOptions, WatchFrom, WatchRange};
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use rustix::process::{Pid, Signal, kill_process};
use std::ffi::OsString;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

/// The pause after a failure of the watch of the lock's key.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How long it waits to revoke a lease after a loss or an interruption. The cluster may be away.
const GIVE_UP_MAX: Duration = Duration::from_secs(3);

/// How the command has ended.
enum End {
    Status(u8),
    /// It has died of Ctrl-C. The caller's shell must see the same of this process.
    Interrupted,
    Lost,
}

/// Runs the mode.
pub(crate) fn run(arguments: LockArguments) -> anyhow::Result<ExitCode> {
    let notation = Notation::new(arguments.hex);
    let (name, options) = plan(&arguments, notation)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    let LockArguments { connection, command, wait, .. } = arguments;
    block_on(async move {
        let (client, options) = standby::connect(&connection, options, wait).await?;
        let arrivals = arrivals::listen(&[])?;
        let waited = select_biased! {
            signal = arrivals::interruption(&arrivals).fuse() => Err(signal),
            lock = client.lock(&name, options).fuse() => Ok(lock),
        };
        let ended = match waited {
            Ok(Ok(lock)) => Ok(Box::pin(hold(&client, &name, lock, &command, &arrivals)).await),
            Ok(Err(error)) => Ok(Err(explain(error.into(), &connection, notation))),
            Err(signal) => Err(signal),
        };
        // A lease that was dropped is revoked in the background, or else expires.
        drop(timeout(GIVE_UP_MAX, client.finish_cleanups()).await);
        match ended {
            Ok(end) => Ok(match end? {
                End::Status(status) => ExitCode::from(status),
                End::Interrupted => die_of(Signal::INT.as_raw()),
                End::Lost => ExitCode::from(exit::ERROR),
            }),
            Err(signal) => Ok(die_of(signal.as_raw())),
        }
    })
}

fn plan(arguments: &LockArguments, notation: Notation) -> anyhow::Result<(Vec<u8>, LockOptions)> {
    let name = notation.argument(&arguments.name)?;
    ensure!(!name.is_empty(), "the lock's name is empty");
    let value = match &arguments.value {
        Some(value) => notation.argument(value)?,
        None => {
            let system = rustix::system::uname();
            format!("{}:{}", system.nodename().to_string_lossy(), std::process::id()).into_bytes()
        }
    };
    Ok((name, LockOptions::default().ttl(arguments.ttl).value(&value)))
}

/// Runs the command to its end, and releases the lock.
async fn hold(
    client: &Cluster,
    name: &[u8],
    lock: Lock,
    command: &[OsString],
    arrivals: &Receiver<Arrival>,
) -> anyhow::Result<End> {
    let shown = excerpt(name);
    ensure!(!lock.lease().is_lost(), "the lock {shown} was lost before the command began");
    let lost = async {
        let why = select_biased! {
            () = lock.lease().lost().fuse() => "its lease has ended, or could not be prolonged",
            why = taken_away(client, name, lock.lease().id()).fuse() => why,
        };
        format!("the lock {shown} is lost: {why}; stopping the command")
    };
    let end = supervise(&lock, command, lost, arrivals).await?;
    if matches!(end, End::Lost) {
        return Ok(end);
    }
    match lock.release().await {
        Ok(()) => {}
        Err(Error::Lease(_)) => {
            warn(format_args!("the lock {shown} is lost: its lease ended while the command ran"));
            return Ok(End::Lost);
        }
        Err(error) => warn(format_args!("the lock {shown} may stay for its time to live: {error}")),
    }
    Ok(end)
}

/// Starts the command, and passes signals on. Stops it when `lost` gives its message.
async fn supervise(
    lock: &Lock,
    command: &[OsString],
    lost: impl Future<Output = String>,
    arrivals: &Receiver<Arrival>,
) -> anyhow::Result<End> {
    let mut guard = guard::command(command);
    guard.env("PINION_FENCE", lock.fence().to_string());
    guard.env("PINION_LEASE", lock.lease().id().to_string());
    let mut guard = guard.spawn().context("cannot start a process for the command")?;
    let (pid, mut lost) = (Pid::from_child(&guard), pin!(lost.fuse()));
    let (mut is_lost, mut was_typed) = (false, false);
    loop {
        select_biased! {
            message = lost => {
                is_lost = true;
                kill_process(pid, guard::STOP)?;
                warn(message);
            }
            arrival = arrivals.recv_async() => match arrival? {
                Arrival::Sent(signal) => kill_process(pid, signal)?,
                Arrival::Typed(_) => was_typed = true,
                Arrival::Child => {}
            },
        }
        if let Some(status) = guard.try_wait()? {
            return Ok(match guard::exit_status(status) {
                _ if is_lost => End::Lost,
                guard::INTERRUPTED if was_typed => End::Interrupted,
                status => End::Status(status),
            });
        }
    }
}

/// Waits until the lock's key has left its lease, and says why. Keep-alives would tell of a
/// revocation only later, and never of a deleted key.
async fn taken_away(client: &Cluster, name: &[u8], lease: LeaseId) -> &'static str {
    let range = WatchRange::txn(name, &[name, &[0]].concat());
    loop {
        let watch = async {
            let mut watcher = client.watch(&range, WatchFrom::Now).await?;
            while client.describe_lease(lease).await?.keys.iter().any(|key| key == name) {
                while watcher.next().await?.events.is_empty() {}
            }
            Ok(())
        };
        match watch.await {
            Ok(()) => return "its key was deleted or overwritten",
            Err(Error::Lease(_)) => return "its lease has ended",
            Err(_) => sleep(AFTER_FAILURE).await,
        }
    }
}
