//! Writes a key and reads it back, without an executor.

use pinion_client::{Client, ColumnFamily, Error};

fn main() -> Result<(), Error> {
    let store = std::env::args().nth(1).unwrap_or("localhost:20160".into());
    println!("{}", greet(&store)?);
    Ok(())
}

pub(crate) fn greet(store: &str) -> Result<String, Error> {
    let client = Client::builder([store]).connect_blocking()?;
    client.blocking().put(ColumnFamily::Default, b"greeting", b"hello", None)?;
    let value = client.blocking().get(ColumnFamily::Default, b"greeting")?;
    Ok(String::from_utf8_lossy(&value.unwrap_or_default()).into_owned())
}
