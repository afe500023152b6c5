//! A test with a store of its own.

use pinion::client::{ColumnFamily, TxnOptions};

#[test]
fn a_store_keeps_what_it_is_given() -> Result<(), Box<dyn std::error::Error>> {
    let store = pinion::Embedded::store()?;
    let client = store.client().blocking();

    client.put(ColumnFamily::Default, b"greeting", b"hello", None)?;
    assert_eq!(client.get(ColumnFamily::Default, b"greeting")?, Some("hello".into()));

    client.transact(TxnOptions::default(), async |txn| txn.put(b"alice", b"100"))?;
    let alice = client.transact(TxnOptions::default(), async |txn| txn.get(b"alice").await)?;
    assert_eq!(alice, Some("100".into()));
    Ok(())
}
