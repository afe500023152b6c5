//! Measures what the Rust client costs a program on tokio. See ../README.md.

mod features;

use self::features::Feature;
use anyhow::{Context as _, Result, bail, ensure};
use pinion_client::{Bytes, Client, ColumnFamily, Options, SendTransaction, TxnOptions};
use redis::AsyncCommands as _;
use redis::aio::MultiplexedConnection;
use rustix::time::{ClockId, clock_gettime};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const FAMILY: ColumnFamily = ColumnFamily::Default;
const PREFIX: &str = "bench/";
const ACCOUNT_COUNT: usize = 64_000;
/// It has no factor in common with the number of accounts, and spreads the hot ones over regions.
const STRIDE: usize = 7919;

static ACCOUNTS: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..ACCOUNT_COUNT).map(|number| format!("account/{number:05}")).collect());

type Pair = (Vec<u8>, Vec<u8>);

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Put,
    Transfer(fn(&mut fastrand::Rng) -> usize),
    BatchTransfer,
    Watch,
    Feature(Feature),
}

#[derive(Clone, Copy)]
struct Work {
    operation: Operation,
    in_flight: usize,
    pairs: &'static [Pair],
}

#[derive(Clone)]
enum Side {
    Pinion(Client),
    Redis(MultiplexedConnection),
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [side, address, operation, in_flight, count, file, value_bytes] = &arguments[..] else {
        bail!("usage: see benches/clients/README.md");
    };
    let operation: Operation = match operation.as_str() {
        "get" => Operation::Get,
        "put" => Operation::Put,
        "transfer" => Operation::Transfer(uniform),
        "zipfian" => Operation::Transfer(zipfian),
        "batch-transfer" => Operation::BatchTransfer,
        "watch" => Operation::Watch,
        other => Operation::Feature(Feature::named(other)?),
    };
    let side: Side = match side.as_str() {
        "pinion" => Side::Pinion(Client::connect(&[address.parse()?], Options::default()).await?),
        "redis-rs" => {
            let client = redis::Client::open(format!("redis://{address}"))?;
            Side::Redis(client.get_multiplexed_async_connection().await?)
        }
        other => bail!("there is no side {other}"),
    };
    let pairs = read_pairs(file, value_bytes.parse()?)?.leak();
    let work = Work { operation, in_flight: in_flight.parse()?, pairs };
    let count: usize = count.parse()?;
    run(&side, work, count / 5 + 1).await?;
    println!("warm");
    std::io::read_to_string(std::io::stdin())?;
    let allocations: Region<'_, System> = Region::new(ALLOCATOR);
    let began = Instant::now();
    let before = processor_time()?;
    run(&side, work, count).await?;
    let count = count as f64;
    println!(
        r#"{{"cpu_us": {}, "per_second": {}, "allocations": {}}}"#,
        (processor_time()? - before).as_secs_f64() * 1e6 / count,
        count / began.elapsed().as_secs_f64(),
        allocations.change().allocations as f64 / count,
    );
    Ok(())
}

fn read_pairs(file: &str, value_bytes: usize) -> Result<Vec<Pair>> {
    let pair =
        |(index, value): (usize, &[u8])| (format!("{PREFIX}{index:08}").into(), value.into());
    Ok(std::fs::read(file)?.chunks(value_bytes).enumerate().map(pair).collect())
}

fn processor_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

/// Makes `count` operations with a task for each call in flight.
async fn run(side: &Side, work: Work, count: usize) -> Result<()> {
    let taken: Arc<AtomicUsize> = Arc::default();
    let mut tasks: JoinSet<Result<()>> = JoinSet::new();
    if let (Side::Pinion(client), Operation::Watch) = (side, work.operation) {
        tasks.spawn(features::receive(features::watch(client).await?, work.pairs, count));
    }
    for _ in 0..work.in_flight {
        let mut side: Side = side.clone();
        let taken: Arc<AtomicUsize> = taken.clone();
        tasks.spawn(async move {
            let mut random: fastrand::Rng = fastrand::Rng::new();
            loop {
                let number = taken.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok(());
                }
                side.operate(work, number % work.pairs.len(), &mut random).await?;
            }
        });
    }
    // After a failed put, the watch would wait for ever.
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

impl Side {
    async fn operate(
        &mut self,
        Work { operation, pairs, .. }: Work,
        index: usize,
        random: &mut fastrand::Rng,
    ) -> Result<()> {
        let (key, value) = &pairs[index];
        match (self, operation) {
            (Self::Pinion(client), Operation::Get) => {
                check(client.get(FAMILY, key).await?.as_deref(), value)
            }
            (Self::Redis(redis), Operation::Get) => {
                check(redis.get::<_, Option<Vec<u8>>>(key).await?.as_deref(), value)
            }
            (Self::Pinion(client), Operation::Put | Operation::Watch) => {
                Ok(client.put(FAMILY, key, value, None).await?)
            }
            (Self::Redis(redis), Operation::Put) => Ok(redis.set(key, value).await?),
            (Self::Pinion(client), Operation::Transfer(choose)) => {
                transfer(client, two_accounts(choose, random), false).await
            }
            (Self::Pinion(client), Operation::BatchTransfer) => {
                transfer(client, two_accounts(uniform, random), true).await
            }
            (Self::Pinion(client), Operation::Feature(feature)) => {
                feature.operate(client, pairs, index).await
            }
            (Self::Redis(_), _) => bail!("redis-rs makes only gets and puts"),
        }
    }
}

fn check(found: Option<&[u8]>, value: &[u8]) -> Result<()> {
    ensure!(found == Some(value), "a get has returned a wrong value");
    Ok(())
}

fn uniform(random: &mut fastrand::Rng) -> usize {
    random.usize(..ACCOUNT_COUNT)
}

/// The account of rank `n` is chosen about `1 / n` times as often as the first.
fn zipfian(random: &mut fastrand::Rng) -> usize {
    (ACCOUNT_COUNT as f64).powf(random.f64()) as usize * STRIDE % ACCOUNT_COUNT
}

fn two_accounts(
    choose: fn(&mut fastrand::Rng) -> usize,
    random: &mut fastrand::Rng,
) -> [&'static [u8]; 2] {
    loop {
        let numbers: [usize; 2] = [choose(random), choose(random)];
        if numbers[0] != numbers[1] {
            return numbers.map(|number| ACCOUNTS[number].as_bytes());
        }
    }
}

async fn transfer(client: &Client, [from, to]: [&[u8]; 2], is_batch: bool) -> Result<()> {
    let work = async |txn: &SendTransaction| {
        let (debited, credited) = if is_batch {
            let mut found: Vec<Option<Bytes>> = txn.batch_get(&[from, to]).await?;
            (found[0].take(), found[1].take())
        } else {
            tokio::try_join!(txn.get(from), txn.get(to))?
        };
        txn.put(from, (balance(debited)? - 1).to_string().as_bytes())?;
        txn.put(to, (balance(credited)? + 1).to_string().as_bytes())?;
        Ok(())
    };
    client.transact_with(TxnOptions::default(), work).await
}

fn balance(value: Option<Bytes>) -> Result<i64> {
    Ok(str::from_utf8(&value.context("an account is absent")?)?.parse()?)
}
