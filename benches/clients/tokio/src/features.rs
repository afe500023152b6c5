//! The operations that only `cargo xtask bench features` makes.

use crate::{FAMILY, PREFIX, Pair, check};
use anyhow::{Context as _, Result, bail, ensure};
use futures_util::TryStreamExt as _;
use pinion_client::{
    Client, EventKind, LockOptions, OperationResult, Operations, Scan, SendTransaction,
    SendWatcher, TxnOptions, WatchFrom, WatchRange,
};

const BATCH_KEYS: usize = 32;
/// The first key after those with the prefix.
const END: &[u8] = b"bench0";

#[derive(Clone, Copy)]
pub enum Feature {
    BatchGet,
    BatchPut,
    Scan,
    Swap,
    DeleteRange,
    Transaction,
    Lock,
}

impl Feature {
    pub fn named(name: &str) -> Result<Self> {
        Ok(match name {
            "batch-get" => Self::BatchGet,
            "batch-put" => Self::BatchPut,
            "scan" => Self::Scan,
            "swap" => Self::Swap,
            "delete-range" => Self::DeleteRange,
            "transaction" => Self::Transaction,
            "lock" => Self::Lock,
            other => bail!("there is no operation {other}"),
        })
    }

    pub async fn operate(self, client: &Client, pairs: &[Pair], index: usize) -> Result<()> {
        let (key, value) = &pairs[index];
        let batch = &pairs[index * BATCH_KEYS % pairs.len()..][..BATCH_KEYS];
        match self {
            Self::BatchGet => {
                let mut gets = Operations::default();
                batch.iter().for_each(|(key, _)| gets.get(FAMILY, key));
                let expected = batch.iter().map(|(_, value)| OperationResult::Value(value));
                ensure!(client.batch(gets).await?.iter().eq(expected), "a value is wrong");
            }
            Self::BatchPut => {
                let mut puts = Operations::default();
                batch.iter().for_each(|(key, value)| puts.put(FAMILY, key, value, None));
                client.batch_put(puts).await?;
            }
            Self::Scan => {
                let range = Scan { start: PREFIX.into(), end: END.into(), ..Scan::default() };
                let mut found = client.scan_stream(range);
                for (_, value) in pairs {
                    check(found.try_next().await?.as_ref().map(|pair| &pair.1[..]), value)?;
                }
            }
            Self::Swap => {
                let swap = client.compare_and_swap(FAMILY, key, Some(value), value, None);
                ensure!(swap.await?.0, "a key was not swapped");
            }
            Self::DeleteRange => {
                client.delete_range(FAMILY, key, &[key, &b"/"[..]].concat()).await?
            }
            Self::Transaction => {
                let work = async |txn: &SendTransaction| {
                    check(txn.get(key).await?.as_deref(), value)?;
                    anyhow::Ok(txn.put(key, value)?)
                };
                client.transact_with(TxnOptions::default(), work).await?;
            }
            Self::Lock => client.lock(key, LockOptions::default()).await?.release().await?,
        }
        Ok(())
    }
}

pub async fn watch(client: &Client) -> Result<SendWatcher> {
    Ok(client.watch(&WatchRange::raw(PREFIX.as_bytes(), END), WatchFrom::Now).await?)
}

/// Checks the events of `count` puts.
pub async fn receive(mut watcher: SendWatcher, pairs: &[Pair], count: usize) -> Result<()> {
    let mut seen = 0;
    while seen < count {
        for event in watcher.next().await?.events {
            let EventKind::Put(found) = &event.kind else { bail!("an event is no put") };
            let index = str::from_utf8(&event.key[PREFIX.len()..])?.parse::<usize>()?;
            check(Some(found), &pairs.get(index).context("an event has a wrong key")?.1)?;
            seen += 1;
        }
    }
    Ok(())
}
