//! `raw scan` and `txn scan`: print page after page, up to a limit or the range's end.

use pinion_client::{Cluster, Error, Scan, Snapshot, TxnPage, TxnRange};
use pinion_console::printer::{Printer, warn_of_limit};
use pinion_runtime::compiled_once;

/// Prints raw pairs.
#[compiled_once(?Send)]
pub async fn print_raw(
    client: &Cluster,
    printer: &Printer,
    mut scan: Scan,
    limit: usize,
) -> anyhow::Result<()> {
    let mut left = limit;
    loop {
        // One pair more tells whether the limit has cut the scan short.
        scan.limit = left.saturating_add(1);
        let page = client.scan(scan.clone()).await?;
        printer.pairs(page.pairs.iter().take(left), scan.keys_only)?;
        if page.pairs.len() > left {
            warn_of_limit(limit, "pairs");
            return Ok(());
        }
        left -= page.pairs.len();
        match page.resume {
            None => return Ok(()),
            Some(resume) if scan.reverse => scan.end = resume,
            Some(resume) => scan.start = resume,
        }
    }
}

/// Prints the pairs of a snapshot.
#[compiled_once(?Send)]
pub async fn print_snapshot(
    snapshot: &Snapshot,
    printer: &Printer,
    range: TxnRange,
    limit: usize,
    keys_only: bool,
) -> anyhow::Result<()> {
    let read_page = async |range: &TxnRange| snapshot.scan_page(range).await;
    print_pages(read_page, printer, range, limit, keys_only).await
}

/// Prints the transactional pairs that `read_page` returns.
pub async fn print_pages(
    read_page: impl AsyncFn(&TxnRange) -> Result<TxnPage, Error>,
    printer: &Printer,
    range: TxnRange,
    limit: usize,
    keys_only: bool,
) -> anyhow::Result<()> {
    // One pair more tells whether the limit has cut the scan short.
    let mut rest = Some(range.keys_only(keys_only).limit(limit.saturating_add(1)));
    let mut left = limit;
    while let Some(range) = rest {
        let page = read_page(&range).await?;
        let pairs = page.pairs.iter().map(|pair| (&pair.key[..], &pair.value[..]));
        printer.pairs(pairs.take(left), keys_only)?;
        if page.pairs.len() > left {
            warn_of_limit(limit, "pairs");
            break;
        }
        left -= page.pairs.len();
        rest = range.after(&page);
    }
    Ok(())
}
