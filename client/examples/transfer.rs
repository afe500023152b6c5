//! Moves 10 from alice to bob, wherever in the cluster they are: both change, or neither.

use anyhow::{Result, ensure};
use pinion_client::{Client, SendTransaction, TxnOptions};

#[tokio::main]
async fn main() -> Result<()> {
    let store = std::env::args().nth(1).unwrap_or("localhost:20160".into());
    let client = Client::builder([store]).connect().await?;
    let (alice, bob) = transfer(&client, b"account/alice", b"account/bob").await?;
    println!("alice has {alice}, bob has {bob}");
    Ok(())
}

pub(crate) async fn transfer(client: &Client, from: &[u8], to: &[u8]) -> Result<(u64, u64)> {
    // The closure runs again after a conflict. An error rolls the transaction back.
    let work = async |txn: &SendTransaction| {
        let source = balance(txn, from).await?;
        ensure!(source >= 10, "the balance is too low");
        txn.put(from, (source - 10).to_string().as_bytes())?;
        let target = balance(txn, to).await?;
        txn.put(to, (target + 10).to_string().as_bytes())?;
        Ok((source - 10, target + 10))
    };
    client.transact_with(TxnOptions::default(), work).await
}

/// A new account has 100.
async fn balance(txn: &SendTransaction, account: &[u8]) -> Result<u64> {
    let Some(value) = txn.get(account).await? else { return Ok(100) };
    Ok(str::from_utf8(&value)?.parse()?)
}
