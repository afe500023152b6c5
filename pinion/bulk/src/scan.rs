//! `raw scan` and `txn scan`: print page after page, up to a limit or the range's end.

use anyhow::Context as _;
use pinion_client::{Cluster, Error, Scan, Snapshot, TxnPage, TxnRange};
use pinion_console::printer::{Printer, warn_of_limit};
use pinion_runtime::compiled_once;
use std::cell::OnceCell;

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

/// Prints the pairs of a snapshot. A scan of several pages holds it.
#[compiled_once(?Send)]
pub async fn print_snapshot(
    snapshot: &Snapshot,
    printer: &Printer,
    range: TxnRange,
    limit: usize,
    keys_only: bool,
) -> anyhow::Result<()> {
    let hold = OnceCell::new();
    let read_page = async |range: &TxnRange| {
        let page = snapshot.scan_page(range).await?;
        if hold.get().is_none() && range.after(&page).is_some() {
            // Without a hold, the scan still has the retention, and then fails as too old.
            drop(hold.set(snapshot.hold().await));
        }
        Ok(page)
    };
    let ended = print_pages(read_page, printer, range, limit, keys_only).await;
    if let Some(Ok(hold)) = hold.into_inner() {
        // After an error, it soon ends by itself.
        drop(hold.release().await);
    }
    ended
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
    let output = PagePrinter::start(printer.clone(), keys_only)?;
    while let Some(range) = rest {
        let mut page = read_page(&range).await?;
        let count = page.pairs.len();
        rest = range.after(&page);
        page.pairs.truncate(left);
        output.print(page).await?;
        if count > left {
            warn_of_limit(limit, "pairs");
            break;
        }
        left -= count;
    }
    Ok(())
}

/// Prints on a thread of its own, so that a slow reader of a pipe does not stop the client's tasks,
/// such as the renewal of a hold.
struct PagePrinter {
    pages: flume::Sender<TxnPage>,
    /// Each page comes back, because freeing memory of another thread is slow.
    done: flume::Receiver<anyhow::Result<TxnPage>>,
}

impl PagePrinter {
    fn start(printer: Printer, keys_only: bool) -> anyhow::Result<Self> {
        let (pages, queue) = flume::bounded::<TxnPage>(1);
        let (results, done) = flume::bounded(1);
        let print = move || {
            for page in queue {
                let pairs = page.pairs.iter().map(|pair| (&pair.key[..], &pair.value[..]));
                let result = printer.pairs(pairs, keys_only);
                // The scan may have been given up; ignore the error.
                let _ = results.send(result.map(|()| page));
            }
        };
        let thread = std::thread::Builder::new().name("printer".to_owned());
        thread.spawn(print).context("cannot start a thread")?;
        Ok(Self { pages, done })
    }

    async fn print(&self, page: TxnPage) -> anyhow::Result<()> {
        // A thread that has ended is reported below.
        let _ = self.pages.send_async(page).await;
        self.done.recv_async().await.context("the printing thread has failed")?.map(drop)
    }
}
