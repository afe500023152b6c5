//! Loads 20,000 raw pairs, and adds their values up with a scan.

use anyhow::Result;
use futures_util::TryStreamExt as _;
use pinion_client::{Client, LoadOptions, Scan};

#[tokio::main]
async fn main() -> Result<()> {
    let store = std::env::args().nth(1).unwrap_or("localhost:20160".into());
    println!("{}", load_and_sum(&Client::builder([store]).connect().await?).await?);
    Ok(())
}

pub(crate) async fn load_and_sum(client: &Client) -> Result<u64> {
    let pairs = (1..=20_000).map(|number| (format!("item:{number:05}"), number.to_string()));
    client.bulk_load(LoadOptions::default(), pairs).await?;

    let (start, end) = (b"item:".to_vec(), b"item;".to_vec());
    let mut items = client.scan_stream(Scan { start, end, ..Scan::default() });
    let mut sum = 0;
    while let Some((_key, value)) = items.try_next().await? {
        sum += str::from_utf8(&value)?.parse::<u64>()?;
    }
    Ok(sum)
}
