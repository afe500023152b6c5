//! Waits to be elected, writes as the leader, and resigns.

use anyhow::Result;
use pinion_client::{Client, LockOptions, SendTransaction, TxnOptions};

#[tokio::main]
async fn main() -> Result<()> {
    let store = std::env::args().nth(1).unwrap_or("localhost:20160".into());
    let fence = lead(&Client::builder([store]).connect().await?, b"worker-1").await?;
    println!("led with the fencing number {fence}");
    Ok(())
}

pub(crate) async fn lead(client: &Client, name: &[u8]) -> Result<u64> {
    let leader = client.lock(b"report/leader", LockOptions::default().value(name)).await?;
    let work = async |txn: &SendTransaction| {
        // The commit fails if this program was paused, and another one leads by now.
        txn.demand_lease(leader.lease().id());
        txn.put(b"report/author", name)
    };
    client.transact_with(TxnOptions::default(), work).await?;
    let fence = leader.fence();
    leader.release().await?;
    Ok(fence)
}
