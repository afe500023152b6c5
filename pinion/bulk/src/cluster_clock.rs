//! The time by which a cluster's raw keys expire. Exports and imports never use their machine's
//! wall clock, which may be wrong.

use pinion_client::{Cluster, Error, Page, Scan};
use pinion_runtime::{Instant, now};
use pinion_types::{ClusterTime, TimeBounds};

/// How often a page is read at most while the time keeps stepping.
const READS_MAX: u32 = 3;

/// One command's readings of the cluster's time.
#[derive(Default)]
pub struct ClusterClock {
    /// The last reading, and when it arrived.
    last: Option<(TimeBounds, Instant)>,
}

impl ClusterClock {
    /// Reads the time by which keys have expired. It waits for a new doubt to end, but not again
    /// for one that has lasted.
    pub(crate) async fn read(&mut self, client: &Cluster) -> Result<ClusterTime, Error> {
        let time = match self.last {
            Some((last, _)) if !last.is_certain() => client.time().await?,
            _ => client.settled_time().await?,
        };
        self.last = Some((time, now()));
        Ok(time.earliest)
    }

    /// Reads a page of keys, and the time from which their times to live count. If the time has
    /// stepped meanwhile, as after a pause, the page may count from the earlier one, and is read again.
    pub(crate) async fn read_page(
        &mut self,
        client: &Cluster,
        scan: Scan,
    ) -> Result<(Page, ClusterTime), Error> {
        let mut before = match self.last {
            Some((time, arrived)) => (time.earliest, arrived),
            None => (self.read(client).await?, now()),
        };
        let mut reads = 0;
        loop {
            reads += 1;
            let page = client.scan_with_ttls(scan.clone()).await?;
            if page.pairs.ttls_ms().unwrap_or_default().iter().all(|ms| *ms == 0) {
                return Ok((page, before.0));
            }
            // The time is read after the times to live, so a delay can only make an expiry later.
            let time = self.read(client).await?;
            if time.agrees_with(before.0.plus(before.1.elapsed())) || reads == READS_MAX {
                return Ok((page, time));
            }
            before = (time, now());
        }
    }
}
