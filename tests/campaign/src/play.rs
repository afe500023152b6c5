//! A campaign from start to end: a cluster is made, clients are let loose on it and trouble
//! too; then all is mended, the cluster must come to rest, and what the clients saw must have been
//! possible.

use crate::clients::{self, Load};
use crate::cluster::{Cluster, STORES, Stop};
use crate::convergence;
use crate::judge;
use crate::shared::Shared;
use crate::trouble::Trouble;
use anyhow::{Result, anyhow, ensure};
use pinion_workload::Random;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long the cluster may take until all is as it should be.
const CONVERGES_WITHIN: Duration = Duration::from_mins(1);
/// From so many seconds on a campaign in which some trouble never came has failed, and one in which
/// the administrator was never granted a wish.
const TROUBLES_WITHIN: u64 = 60;
const WISHES_WITHIN: u64 = 300;
/// From an hour on a campaign in which there was less than this has failed: so many operations, and
/// so many kills, pauses and partitions each.
const LONG_SECONDS: u64 = 3600;
const LONG_OPERATIONS: u64 = 1_000_000;
const LONG_TROUBLES: u64 = 60;
/// How often a line tells how far it is.
const TELL_EVERY: Duration = Duration::from_secs(30);
/// How long clients go on when all is mended.
const CALM: Duration = Duration::from_secs(2);

/// Injects faults for `seconds`, with the stores' files and logs in `work`, and prints the counts.
///
/// # Errors
/// When the cluster or the clients cannot start, or a check fails.
pub fn play(
    load: Load,
    seconds: u64,
    program: &Path,
    work: &Path,
    shared: &Arc<Shared>,
    stop: Stop,
    mut random: Random,
) -> Result<()> {
    let (cluster, client) = Cluster::start(program, work, shared.clone(), stop)?;
    let (rounds, judge) = judge::start(shared.clone(), work.to_owned());
    let clients = clients::start(load, shared.clone(), rounds, random.fork());
    let mut trouble = Trouble::new(cluster, client.clone(), random, load.trouble_max)?;
    let begun = Instant::now();
    let mut told = begun;
    let troubled = trouble.run(|trouble| {
        if told.elapsed() >= TELL_EVERY {
            told = Instant::now();
            tell(trouble, begun.elapsed());
        }
        begun.elapsed() < Duration::from_secs(seconds)
    });
    shared.is_calm.store(true, Relaxed);
    let troubled = troubled.and_then(|()| trouble.cluster.wait(CALM));
    shared.ends.store(true, Relaxed);
    let time = begun.elapsed();
    clients.join().map_err(|_| anyhow!("the clients' thread panicked"))??;
    let ledger = judge.join().map_err(|_| anyhow!("the checker's thread panicked"))?;
    report(&trouble, time);
    troubled?;
    trouble.cluster.check()?;
    let regions = convergence::wait_until_whole(&client, STORES.into(), CONVERGES_WITHIN)?;
    let count = regions.len();
    let keys = convergence::compare(regions, &ledger)?;
    trouble.cluster.check()?;
    trouble.cluster.stop(program)?;
    println!(
        "{count} regions with {keys} keys are the same on every store, and hold what was \
         acknowledged"
    );
    println!("all stores stopped cleanly, and every checksum of theirs is right");
    demand(seconds, &trouble)
}

fn tell(trouble: &Trouble, time: Duration) {
    let (shared, works) = (&trouble.cluster.shared, &trouble.cluster.shared.works);
    println!(
        "{:5} s: {} operations, {} rounds checked (slowest {} ms), {} troubles, {}",
        time.as_secs(),
        shared.operations(),
        works.rounds_checked.load(Relaxed),
        works.check_ms_max.load(Relaxed),
        trouble.counts().map(|(_, count)| count).sum::<u64>(),
        trouble.recoveries()
    );
}

fn report(trouble: &Trouble, time: Duration) {
    let (shared, works) = (&trouble.cluster.shared, &trouble.cluster.shared.works);
    print!("{}", shared.table());
    println!("{} operations in {} s", shared.operations(), time.as_secs());
    let load = |count: &std::sync::atomic::AtomicU64| count.load(Relaxed);
    println!(
        "checked: {} rounds, {} keys, {} of them undecided; {} configurations, slowest round {} ms",
        load(&works.rounds_checked),
        load(&works.keys_checked),
        load(&works.keys_undecided),
        load(&works.configurations),
        load(&works.check_ms_max)
    );
    println!(
        "{} transactions in {} rounds, each judged; write skew in {}; accounts counted {} times",
        load(&works.transactions),
        load(&works.transaction_rounds),
        load(&works.write_skews),
        load(&works.sums)
    );
    for (name, count) in trouble.counts().chain(administered(shared)) {
        println!("{name}: {count}");
    }
    println!("{}", trouble.recoveries());
}

fn administered(shared: &Shared) -> [(&'static str, u64); 4] {
    let works = &shared.works;
    [
        ("leader moved", &works.transfers),
        ("region split", &works.splits),
        ("voter removed", &works.removals),
        ("voter made a learner", &works.demotions),
    ]
    .map(|(name, count)| (name, count.load(Relaxed)))
}

/// What a campaign must have come to that found nothing.
fn demand(seconds: u64, trouble: &Trouble) -> Result<()> {
    let shared = &trouble.cluster.shared;
    let undecided = shared.works.keys_undecided.load(Relaxed);
    ensure!(undecided == 0, "{undecided} keys are undecided: the checker's limits were reached");
    let undecided = shared.works.transactions_undecided.load(Relaxed);
    ensure!(undecided == 0, "{undecided} rounds of transactions are undecided");
    if seconds >= TROUBLES_WITHIN {
        ensure!(trouble.had_all(), "some kind of trouble never came");
        ensure!(trouble.packets_lost > 0, "no packet was lost");
    }
    if seconds >= WISHES_WITHIN {
        let never = administered(shared).into_iter().find(|(_, count)| *count == 0);
        ensure!(never.is_none(), "what never happened: {never:?}");
    }
    if seconds >= LONG_SECONDS {
        let skews = shared.works.write_skews.load(Relaxed);
        ensure!(skews > 0, "no transactions had write skew: the load is too tame");
        let operations = shared.operations();
        ensure!(
            operations >= LONG_OPERATIONS,
            "there were {operations} operations, not {LONG_OPERATIONS}"
        );
        for (class, count) in trouble.classes() {
            ensure!(count >= LONG_TROUBLES, "there were {count} {class}, not {LONG_TROUBLES}");
        }
    }
    Ok(())
}
