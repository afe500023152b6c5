//! Reads when the raw keys of a page expire. A scan does not tell it, so each key takes a call.

use super::Lifetime;
use crate::cluster_clock;
use crate::rows::Record;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{Cluster, Error, Page, Remaining};
use pinion_runtime::now;
use pinion_types::ColumnFamily;
use std::time::Duration;

/// Calls for times to live that are in flight at most.
const CALLS_MAX: usize = 128;

/// Returns the page's pairs with their lifetimes. A key that has gone since the scan is left out.
pub(super) async fn read(
    client: &Cluster,
    family: ColumnFamily,
    page: &Page,
    lifetime: Lifetime,
) -> Result<Vec<Record>, Error> {
    let ask = async |(key, value): (&[u8], &[u8])| {
        let ttl = match client.time_to_live(family, key).await? {
            Remaining::NotFound => return Ok(None),
            Remaining::Forever => None,
            Remaining::For(time) => Some(time),
        };
        Ok::<_, Error>(Some((Record { ttl, ..Record::new(key.into(), value.into()) }, now())))
    };
    let answers: Vec<_> =
        stream::iter(page.pairs.iter()).map(ask).buffered(CALLS_MAX).try_collect().await?;
    let mut answers: Vec<_> = answers.into_iter().flatten().collect();
    if lifetime == Lifetime::Expiry && answers.iter().any(|(record, _)| record.ttl.is_some()) {
        // The time is read after `asked`, so a delay can only make an expiry later.
        let asked = now();
        let time = Duration::from_millis(cluster_clock::now_ms(client).await?);
        for (record, answered) in &mut answers {
            let then = time.saturating_sub(asked.since(*answered));
            let expiry = record.ttl.take().map(|ttl| then.saturating_add(ttl));
            record.expires_ms = expiry.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        }
    }
    Ok(answers.into_iter().map(|(record, _)| record).collect())
}
