//! `--through-store`: the calls of a client that knows no regions.

use super::transaction::{Step, with_balance};
use super::workload::key;
use crate::cli::bench::BenchOptions;
use crate::commands::connection::resolve;
use anyhow::anyhow;
use pinion_client::{Error, Refusal, ThinClient, TxnOptions, TxnScan};
use pinion_runtime::{now, random_u64, sleep};
use std::time::Duration;

/// The pause after a conflict is random, and up to so long for each try that has failed.
const PAUSE_US_MAX: u64 = 5000;

/// A connection to the first store of `--connect`, if the run is to go through it.
pub(super) async fn connect(arguments: &BenchOptions) -> anyhow::Result<Option<ThinClient>> {
    if !arguments.through_store {
        return Ok(None);
    }
    let first = arguments.connect.iter().flat_map(|all| all.split(',')).next().unwrap_or_default();
    let mut failure = anyhow!("`{first}` has no address");
    for address in resolve(first.trim())? {
        match ThinClient::connect(address, arguments.timeout).await {
            Ok(client) => return Ok(Some(client)),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Lets the store run steps as one transaction, again while others are in its way. Returns how
/// many keys were not there.
pub(super) async fn run(
    client: &ThinClient,
    steps: &[Step],
    timeout: Duration,
) -> Result<u64, Error> {
    let deadline = now() + timeout;
    let is_passing = |error: &Error| {
        error.is_retryable() || matches!(error, Error::Refused(Refusal::ServerBusy { .. }))
    };
    for tries in 1..u64::from(TxnOptions::default().tries_max) {
        match try_once(client, steps).await {
            Err(error) if is_passing(&error) && now() < deadline => {}
            outcome => return outcome,
        }
        sleep(Duration::from_micros(random_u64() % (tries * PAUSE_US_MAX))).await;
    }
    try_once(client, steps).await
}

async fn try_once(client: &ThinClient, steps: &[Step]) -> Result<u64, Error> {
    let (transaction, mut not_found) = (client.begin()?, 0);
    for step in steps {
        match step {
            Step::Read(record) => {
                not_found += u64::from(transaction.get([&key(*record)]).await? == [None]);
            }
            Step::Scan(record, limit) => {
                let start = key(*record).to_vec();
                transaction.scan(TxnScan { start, end: Vec::new(), limit: *limit }).await?;
            }
            Step::Write(record, value) => transaction.put(&key(*record), value.bytes()),
            Step::Transfer(from, to) => {
                let (from, to) = (&key(*from), &key(*to));
                let [Some(source), Some(target)] = transaction.get([from, to]).await? else {
                    not_found += 1;
                    continue;
                };
                transaction.put(from, &with_balance(&source, |balance| balance.wrapping_sub(1)));
                transaction.put(to, &with_balance(&target, |balance| balance.wrapping_add(1)));
            }
        }
    }
    transaction.commit().await.map(|_| not_found)
}
