//! The client's new calls at work against an embedded store.

use pinion::Embedded;
use pinion_client::security::Quota;
use pinion_client::security::table::Change;
use pinion_client::{
    Blocking, Client, ColumnFamily, Error, ErrorCode, ErrorKind, Options, Scan, tuple,
};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_mins(1);

#[test]
fn the_program_runs() -> Result<(), pinion::Error> {
    let store = Embedded::store()?;
    let options = Options { call_timeout: PATIENCE, ..Options::default() };
    let builder = Client::builder([store.address().to_string()]).options(options);
    let client = builder.name("job").low_priority(true).connect_blocking()?;
    scan_tuples(client.blocking())?;
    exceed_quota(&client)?;
    drop(client);
    store.stop()
}

fn scan_tuples(client: Blocking<'_>) -> Result<(), Error> {
    for number in [10, -1, 2] {
        client.put(ColumnFamily::Default, &tuple::pack(("order", number))?, b"open", None)?;
    }
    let (start, end) = tuple::range(("order",))?;
    let scan = Scan { start, end, limit: 10, ..Scan::default() };
    let mut numbers = Vec::new();
    for pair in client.scan_iter(scan).read_ahead() {
        let (_, number): (String, i32) = tuple::unpack(&pair?.0)?;
        numbers.push(number);
    }
    assert_eq!(numbers, [-1, 2, 10]);
    Ok(())
}

fn exceed_quota(client: &Client) -> Result<(), Error> {
    let put = || client.blocking().put(ColumnFamily::Default, b"full/key", b"value", None);
    put()?;
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let usage = runtime.block_on(client.run(async |cluster| {
        cluster.change_access(Change::SetQuota("full".into(), Quota::new("full/", 1))).await?;
        cluster.estimate_prefixes(&[b"full/".to_vec()]).await
    }))?;
    assert!(usage[0].bytes > 1, "{usage:?}");
    let deadline = Instant::now() + PATIENCE;
    let error = loop {
        if let Err(error) = put() {
            break error;
        }
        assert!(Instant::now() < deadline, "the quota refuses no write");
        std::thread::sleep(Duration::from_millis(50));
    };
    assert_eq!(error.kind(), ErrorKind::DiskFull);
    assert_eq!(error.code(), Some(ErrorCode::QuotaExceeded));
    assert_eq!(error.quota(), Some("full"));
    Ok(())
}
