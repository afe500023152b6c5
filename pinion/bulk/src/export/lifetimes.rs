//! Gives the raw keys of a page their times to live, or the times at which they expire.

use super::Lifetime;
use crate::cluster_clock;
use crate::rows::Record;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{Cluster, Error, Page, Remaining};
use pinion_types::ColumnFamily;
use std::time::Duration;

/// Calls for times to live that are in flight at most.
const CALLS_MAX: usize = 128;

/// Returns the pairs of a page that has just been read, with their lifetimes.
pub(super) async fn read(
    client: &Cluster,
    family: ColumnFamily,
    page: &Page,
    lifetime: Lifetime,
) -> Result<Vec<Record>, Error> {
    let mut records = match page.pairs.ttls_ms() {
        Some(ttls) => {
            let ttls = ttls.iter().map(|&ms| (ms > 0).then_some(Duration::from_millis(ms)));
            page.pairs.iter().zip(ttls).map(|(pair, ttl)| record(pair, ttl)).collect()
        }
        None => ask_for_each_key(client, family, page).await?,
    };
    if lifetime == Lifetime::Expiry && records.iter().any(|record| record.ttl.is_some()) {
        // The time is read after the times to live, so a delay can only make an expiry later.
        let time = Duration::from_millis(cluster_clock::now_ms(client).await?);
        for record in &mut records {
            let expiry = record.ttl.take().map(|ttl| time.saturating_add(ttl));
            record.expires_ms = expiry.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        }
    }
    Ok(records)
}

/// Stores up to 0.5.0 send no times to live with a page. A key that has gone since is left out.
async fn ask_for_each_key(
    client: &Cluster,
    family: ColumnFamily,
    page: &Page,
) -> Result<Vec<Record>, Error> {
    let ask = async |pair: (&[u8], &[u8])| {
        Ok::<_, Error>(match client.time_to_live(family, pair.0).await? {
            Remaining::NotFound => None,
            Remaining::Forever => Some(record(pair, None)),
            Remaining::For(time) => Some(record(pair, Some(time))),
        })
    };
    let answers: Vec<_> =
        stream::iter(page.pairs.iter()).map(ask).buffered(CALLS_MAX).try_collect().await?;
    Ok(answers.into_iter().flatten().collect())
}

fn record((key, value): (&[u8], &[u8]), ttl: Option<Duration>) -> Record {
    Record { ttl, ..Record::new(key.into(), value.into()) }
}
