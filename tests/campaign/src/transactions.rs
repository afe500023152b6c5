//! Clients with transactions, atomic writes and snapshots, under the same faults. Each round has
//! keys of its own; when it is over, its history goes to the checker, which verifies isolation and
//! the order of real time. Others move money in a bank, whose sum must stay.

use crate::checker::CheckJob;
use crate::shared::Shared;
use futures_util::future::join_all;
use pinion_client::{Cluster, Error, Options, Refusal, Zone};
use pinion_isolation::{Bank, Caller, History, Kind, Mix};
use pinion_runtime::{Instant, now, sleep};
use pinion_workload::Random;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::Duration;

const CALLERS: usize = 5;
/// So many of them let stores run or forward their calls.
const THIN_CALLERS: usize = 2;
/// How long a round lasts: about a thousand transactions.
const ROUND: Duration = Duration::from_secs(15);
/// How long a client thinks at most between two transactions.
const THINKS_MAX_US: u64 = 100_000;
const WAIT: Duration = Duration::from_millis(20);

/// Runs transactions until the clients end.
pub(crate) async fn run(
    stores: Vec<SocketAddr>,
    shared: Arc<Shared>,
    checker: SyncSender<CheckJob>,
    mut random: Random,
) {
    let Some(cluster) = connect(&stores, &shared).await else { return };
    let bank = Bank(cluster);
    while bank.open().await.is_err() && !shared.ends.load(Relaxed) {
        sleep(WAIT).await;
    }
    // Most transactions are in two regions.
    for border in [Bank::middle(), History::BORDER.to_vec()] {
        while !shared.ends.load(Relaxed) {
            match bank.0.split_in(Zone::Transactional, std::slice::from_ref(&border)).await {
                // A call whose answer was lost may have done it.
                Ok(_) | Err(Error::Refused(Refusal::InvalidArgument(_))) => break,
                Err(_) => sleep(WAIT).await,
            }
        }
    }
    let trades = (0..2).map(|_| trade(&stores, &shared, random.fork())).collect::<Vec<_>>();
    let rounds = rotate_rounds(&stores, &shared, checker, random.fork());
    futures_util::join!(join_all(trades), rounds);
}

/// A client that shares nothing with others, neither connections nor what it has seen.
/// `None` if the clients end before.
async fn connect(stores: &[SocketAddr], shared: &Shared) -> Option<Cluster> {
    while !shared.ends.load(Relaxed) {
        match Cluster::connect(stores, Options::default()).await {
            Ok(cluster) => return Some(cluster),
            Err(_) => sleep(WAIT).await,
        }
    }
    None
}

/// Moves money and counts it.
async fn trade(stores: &[SocketAddr], shared: &Shared, mut random: Random) {
    let Some(cluster) = connect(stores, shared).await else { return };
    let bank = Bank(cluster);
    while !shared.ends.load(Relaxed) {
        sleep(Duration::from_micros(random.below(THINKS_MAX_US))).await;
        if bank.transfer(random.number()).await.is_ok() {
            shared.works.transactions.fetch_add(1, Relaxed);
        }
        if let Ok(sum) = bank.sum().await {
            shared.works.sums.fetch_add(1, Relaxed);
            if sum != Bank::SUM {
                shared.fail(format!("all accounts have {sum} together, not {}", Bank::SUM));
            }
        }
    }
}

async fn rotate_rounds(
    stores: &[SocketAddr],
    shared: &Shared,
    checker: SyncSender<CheckJob>,
    mut random: Random,
) {
    let clients = join_all((0..CALLERS).map(|_| connect(stores, shared))).await;
    let clients = clients.into_iter().flatten().collect::<Vec<_>>();
    for number in 1.. {
        let kind = if number % 2 == 0 { Kind::Registers } else { Kind::Lists };
        let mix = match number / 2 % 4 {
            0 => Mix::Plain,
            2 => Mix::All,
            _ => Mix::Serializable,
        };
        let history = History::of(mix, kind, &format!("isolation-{number:06}"));
        let until = now() + ROUND;
        let calls = clients.iter().enumerate().map(|(index, client)| {
            let hosts = if index < THIN_CALLERS { stores.to_vec() } else { Vec::new() };
            let caller = Caller::new(client.clone(), history.clone(), random.fork());
            call(caller.through(hosts), random.fork(), until, shared)
        });
        join_all(calls.collect::<Vec<_>>()).await;
        shared.works.transactions.fetch_add(history.committed(), Relaxed);
        let mut finished = CheckJob::Transactions(number, history.transcript());
        while let Err(TrySendError::Full(back)) = checker.try_send(finished) {
            finished = back;
            sleep(WAIT).await;
        }
        if shared.ends.load(Relaxed) {
            return;
        }
    }
}

/// Runs transactions of a round, and reads all of its keys at its end.
async fn call(mut caller: Caller, mut random: Random, until: Instant, shared: &Shared) {
    while now() < until && !shared.ends.load(Relaxed) {
        sleep(Duration::from_micros(random.below(THINKS_MAX_US))).await;
        caller.once().await;
    }
    if !caller.read_all().await {
        shared.fail("transactional keys cannot be read for a minute");
    }
}
