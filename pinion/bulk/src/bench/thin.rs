//! `--through-store`: the calls of a client that knows no regions.

use super::achieved::Found;
use super::call::Mode;
use super::request::Request;
use super::transaction::{scan, with_balance};
use crate::options::bench::BenchOptions;
use anyhow::anyhow;
use pinion_client::{Error, Operation, Refusal, ThinClient, ThinTransaction};
use pinion_console::connection::resolve;
use pinion_runtime::{now, sleep};
use std::cell::Cell;
use std::time::Duration;

/// A connection to the first store of `--connect`, if the run is to go through it.
pub(super) async fn connect(arguments: &BenchOptions) -> anyhow::Result<Option<ThinClient>> {
    if !arguments.through_store {
        return Ok(None);
    }
    let first = arguments.connect.iter().flat_map(|all| all.split(',')).next().unwrap_or_default();
    let credentials =
        arguments.identity.credentials()?.with_low_priority(arguments.priority.is_low);
    let mut failure = anyhow!("`{first}` has no address");
    for address in resolve(first.trim())? {
        match ThinClient::connect_with(address, arguments.call_timeout(), &credentials).await {
            Ok(client) => return Ok(Some(client)),
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Lets the store run steps as one transaction, again while others are in its way.
pub(super) async fn run(
    client: &ThinClient,
    steps: &[Request],
    mode: &Mode,
    tries: &Cell<u64>,
) -> Result<Found, Error> {
    let deadline = now() + mode.timeout;
    let begin = |timeout: Duration| {
        client.begin_with(|options| {
            options.is_serializable = mode.is_serializable;
            options.timeout = Some(timeout);
        })
    };
    let mut transaction = begin(mode.timeout)?;
    loop {
        tries.update(|tries| tries + 1);
        match try_once(&transaction, steps, mode).await {
            outcome if now() >= deadline => return outcome,
            Err(error) if error.is_retryable() => transaction.restart(),
            Err(Error::Refused(
                Refusal::ServerBusy { retry_after } | Refusal::RateLimited { retry_after },
            )) if now() + retry_after < deadline => {
                let left = deadline.since(now() + retry_after);
                sleep(retry_after).await;
                transaction = begin(left)?;
            }
            outcome => return outcome,
        }
    }
}

async fn try_once(
    transaction: &ThinTransaction<'_>,
    steps: &[Request],
    mode: &Mode,
) -> Result<Found, Error> {
    let mut found = Found::default();
    for step in steps {
        match step {
            Request::Read(key) => found.note_read(transaction.get([key]).await?[0].as_deref()),
            Request::Scan(key, limit) => {
                found.note_scan(transaction.scan(scan(key, *limit, mode)).await?);
            }
            Request::Update(key, value) | Request::Insert(key, value) => {
                transaction.put(key, value.bytes());
            }
            Request::ReadModifyWrite(key, value) => {
                found.note_read(transaction.get([key]).await?[0].as_deref());
                transaction.put(key, value.bytes());
            }
            Request::Add(key) => transaction.compute(key, Operation::add(1)),
            Request::Delete(_) | Request::Timestamp => unreachable!("it is refused before"),
            Request::Transfer(from, to) => {
                let [Some(source), Some(target)] = transaction.get([from, to]).await? else {
                    found.note_read(None);
                    continue;
                };
                found.note_read(Some(&target));
                transaction.put(from, &with_balance(&source, |balance| balance.wrapping_sub(1)));
                transaction.put(to, &with_balance(&target, |balance| balance.wrapping_add(1)));
            }
        }
    }
    transaction.try_commit().await.map(|_| found)
}
