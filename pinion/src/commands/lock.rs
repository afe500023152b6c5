//! `pinion lock`: runs a command while it holds a lock.
//!
//! Each of these processes is the parent of the next. The work is the command with its descendants.
//!
//! | Process | In the caller's process group | Task |
//! | --- | --- | --- |
//! | holder (this one) | yes | keeps the lock, and decides which signals to forward ([`job`]) |
//! | witness | yes | shows which signals went to the group ([`copies`]) |
//! | [`guard`] | no | signals the work, and ends it before the lease can end |
//! | command | yes, so the terminal and job control work as without a lock | |
//!
//! If one or two of the first three die, a survivor kills the work.

mod channel;
mod copies;
mod descendants;
mod guard;
pub(crate) mod helper;
pub(crate) mod inherited;
mod job;
mod procfs;
mod signals;
mod standby;

use super::txn::explain;
use crate::cli::lock::LockArguments;
use anyhow::{Context as _, ensure};
use channel::{Deadline, uptime};
use futures_util::{FutureExt as _, select_biased};
use job::{End, Job};
use pinion_client::{Cluster, Error, Lock, LockObstacle, LockOptions, WatchFrom, WatchRange};
use pinion_console::connection::{ConnectArguments, block_on};
use pinion_console::exit;
use pinion_console::failure::{Failure, warn_promptly};
use pinion_console::text::{Notation, excerpt};
use pinion_runtime::sleep;
use pinion_runtime::time::timeout;
use pinion_types::key::Escaped;
use std::cell::OnceCell;
use std::process::ExitCode;
use std::time::Duration;

/// The pause after a failure of the watch of the lock's key.
const AFTER_FAILURE: Duration = Duration::from_secs(1);
/// How long it waits to revoke a lease after a loss or an interruption. The cluster may be away.
const GIVE_UP_MAX: Duration = Duration::from_secs(3);
/// How long before the lease can end the work gets SIGKILL, at most.
const KILL_AHEAD_MAX: Duration = Duration::from_millis(200);
/// How long the guard may not know of a keep-alive.
const PROLONG_EVERY_MAX: Duration = Duration::from_secs(1);
/// The end of a lease deletes the key, so the two look the same.
const ENDED_OR_TAKEN: &str = "its lease has ended, or its key was deleted or overwritten";

/// Runs the mode.
pub(crate) fn run(arguments: LockArguments) -> anyhow::Result<ExitCode> {
    let notation = Notation::new(arguments.hex);
    let (name, options) = plan(&arguments, notation)
        .map_err(|error| Failure::new(exit::USAGE, format!("{error:#}")))?;
    let LockArguments { connection, command, wait, .. } = arguments;
    let job = Job::prepare(command).context("cannot start a process for the command")?;
    let end = block_on(async move {
        let connected = OnceCell::new();
        let taking = take(&connection, &connected, &name, options, wait, notation);
        let waited = select_biased! {
            end = job.end().fuse() => Err(end),
            taken = taking.fuse() => Ok(taken),
        };
        let end = match waited {
            Ok(Ok((client, lock))) => Box::pin(hold(client, &name, lock, &job)).await,
            Ok(Err(error)) => Err(error),
            Err(end) => Ok(end),
        };
        if let Some(client) = connected.get() {
            // A lease that was dropped is revoked in the background, or else expires.
            drop(timeout(GIVE_UP_MAX, client.finish_cleanups()).await);
        }
        end
    })?;
    Ok(ExitCode::from(match end {
        End::Status(status) => status,
        End::Signal(signal) => signals::die_of(signal),
        End::Lost => exit::ERROR,
    }))
}

/// Connects, and waits for the lock. The client stays in `connected` even if the wait is cancelled.
async fn take<'a>(
    connection: &ConnectArguments,
    connected: &'a OnceCell<Cluster>,
    name: &[u8],
    options: LockOptions,
    wait: Option<Duration>,
    notation: Notation,
) -> anyhow::Result<(&'a Cluster, Lock)> {
    let (client, options) = standby::connect(connection, options, wait).await?;
    let client = connected.get_or_init(|| client);
    let answer = client.lock_or_obstacle(name, options).await;
    let lock = answer.map_err(|error| explain(error.into(), connection, notation))?;
    Ok((client, lock.map_err(|obstacle| not_taken(name, obstacle))?))
}

fn not_taken(name: &[u8], obstacle: LockObstacle) -> Failure {
    let state = match obstacle {
        LockObstacle::Waiters => "is free, but others wait for it",
        _ => "is held by somebody else",
    };
    Failure::new(exit::AGAIN, format!("the lock {:?} {state}", Escaped(name)))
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
    let options = LockOptions::default().value(&value);
    let options = match arguments.lease {
        Some(lease) => options.lease(lease),
        None => options.ttl(arguments.ttl),
    };
    Ok((name, options))
}

/// Runs the command to its end, and releases the lock.
async fn hold(client: &Cluster, name: &[u8], lock: Lock, job: &Job) -> anyhow::Result<End> {
    let shown = excerpt(name);
    ensure!(!lock.lease().is_lost(), "the lock {shown} was lost before the command began");
    let too_late = "its lease could not be renewed in time";
    let any_cause = format!("{too_late} or has ended, or its key was deleted or overwritten");
    let ended = select_biased! {
        () = job.expiring().fuse() => Err(too_late),
        () = lock.lease().lost().fuse() => Err(any_cause.as_str()),
        () = taken_away(client, name, &lock).fuse() => Err(ENDED_OR_TAKEN),
        end = work(&lock, job).fuse() => match end {
            End::Lost => Err(too_late),
            end => Ok(end),
        },
    };
    let end = match ended {
        Ok(end) => end,
        Err(why) => {
            job.stop();
            warn_promptly(format_args!("the lock {shown} is lost: {why}; stopping the command"));
            job.end().await;
            return Ok(End::Lost);
        }
    };
    match lock.release().await {
        Ok(()) => {}
        Err(Error::Lease(_)) => {
            warn_promptly(format_args!("the lock {shown} is lost: {ENDED_OR_TAKEN}"));
            return Ok(End::Lost);
        }
        Err(error) => {
            warn_promptly(format_args!("the lock {shown} may stay until its lease ends: {error}"));
        }
    }
    Ok(end)
}

/// Starts the job, and moves its deadline with the lease until the job ends.
async fn work(lock: &Lock, job: &Job) -> End {
    let ttl = lock.lease().ttl();
    // A keep-alive leaves after a third of the time to live, so it has almost half for its answer.
    let grace = guard::GRACE_MAX.min(ttl / 5);
    loop {
        // In this order, a pause between the two makes the deadline earlier.
        let (now, left) = (uptime(), lock.lease().time_left());
        if left > grace {
            job.prolong(Deadline {
                terminate_at: now + left.saturating_sub(grace),
                kill_at: now + left.saturating_sub(KILL_AHEAD_MAX.min(grace / 2)),
            });
            job.start(lock.fence(), lock.lease().id().to_string());
        }
        if let Some(end) = timeout(PROLONG_EVERY_MAX.min(ttl / 100), job.end()).await {
            return end;
        }
    }
}

/// Waits until the lock's key is no longer this holder's. The lock itself reads its key only once a
/// second, while the next holder may have begun.
async fn taken_away(client: &Cluster, name: &[u8], lock: &Lock) {
    let range = WatchRange::txn(name, &[name, &[0]].concat());
    loop {
        let watch = async {
            let mut watcher = client.watch(&range, WatchFrom::Now).await?;
            while client.holds_lock(lock).await? {
                while watcher.next().await?.events.is_empty() {}
            }
            Ok(())
        };
        match watch.await {
            Ok(()) | Err(Error::Lease(_)) => return,
            Err(_) => sleep(AFTER_FAILURE).await,
        }
    }
}
