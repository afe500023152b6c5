//! Gives the raw keys of a page their times to live, or the times at which they expire.

use super::Lifetime;
use crate::cluster_clock;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pinion_client::{Cluster, Error, Pairs, Remaining};
use pinion_types::ColumnFamily;

/// Calls for times to live that are in flight at most.
const CALLS_MAX: usize = 128;

/// The pairs of a page, with their lifetimes.
pub(super) struct TimedPairs {
    pairs: Pairs,
    /// The time that is added to each time to live.
    base_ms: u64,
}

impl TimedPairs {
    /// Pairs that never expire.
    pub(super) fn endless(pairs: Pairs) -> Self {
        Self { pairs, base_ms: 0 }
    }

    /// Finds the lifetimes of pairs that have just been read.
    pub(super) async fn read(
        client: &Cluster,
        family: ColumnFamily,
        mut pairs: Pairs,
        lifetime: Lifetime,
    ) -> Result<Self, Error> {
        if pairs.ttls_ms().is_none() {
            pairs = ask_for_each_key(client, family, &pairs).await?;
        }
        let has_ttls = pairs.ttls_ms().is_some_and(|ttls| ttls.iter().any(|ms| *ms > 0));
        let mut base_ms = 0;
        if lifetime == Lifetime::Expiry && has_ttls {
            // The time is read after the times to live, so a delay can only make an expiry later.
            base_ms = cluster_clock::now_ms(client).await?;
        }
        Ok(Self { pairs, base_ms })
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Each key and value, with its time to live or its time of expiry in milliseconds.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut ttls = self.pairs.ttls_ms().unwrap_or_default().iter();
        self.pairs.iter().map(move |(key, value)| {
            let ttl = ttls.next().filter(|ms| **ms > 0);
            (key, value, ttl.map(|ms| self.base_ms.saturating_add(*ms)))
        })
    }
}

/// Stores up to 0.5.0 send no times to live with a page. A key that has gone since is left out.
async fn ask_for_each_key(
    client: &Cluster,
    family: ColumnFamily,
    pairs: &Pairs,
) -> Result<Pairs, Error> {
    let ask = async |pair: (&[u8], &[u8])| client.time_to_live(family, pair.0).await;
    let answers: Vec<_> =
        stream::iter(pairs.iter()).map(ask).buffered(CALLS_MAX).try_collect().await?;
    let mut living = Pairs::with_capacity(pairs.len(), pairs.size_bytes());
    for ((key, value), answer) in pairs.iter().zip(answers) {
        let ttl_ms = match answer {
            Remaining::NotFound => continue,
            Remaining::Forever => 0,
            Remaining::For(time) => u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1),
        };
        living.push(key, value);
        living.push_ttl(ttl_ms);
    }
    Ok(living)
}
