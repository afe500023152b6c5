//! Gives the raw keys of a page their times to live, or the times at which they expire.

use super::Lifetime;
use crate::cluster_clock::ClusterClock;
use pinion_client::{ClientError, Cluster, Error, Page, Pairs, Scan};

/// The pairs of a page, with their lifetimes.
pub struct TimedPairs {
    pairs: Pairs,
    /// The time that is added to each time to live.
    base_ms: u64,
}

impl TimedPairs {
    /// Pairs that never expire.
    pub(super) fn endless(pairs: Pairs) -> Self {
        Self { pairs, base_ms: 0 }
    }

    /// Reads a page of raw keys. Also returns the key at which the range goes on, if it does.
    pub async fn read(
        client: &Cluster,
        scan: Scan,
        lifetime: Lifetime,
        clock: &mut ClusterClock,
    ) -> Result<(Self, Option<Vec<u8>>), Error> {
        let end = scan.end.clone();
        let (Page { pairs, resume }, base_ms) = match lifetime {
            Lifetime::Expiry => {
                clock.read_page(client, scan).await.map(|(page, time)| (page, time.ms()))?
            }
            _ => (client.scan_with_ttls(scan).await?, 0),
        };
        if pairs.ttls_ms().is_none() && !pairs.is_empty() {
            let why = "a page of keys lacks its times to live";
            return Err(Error::Failed(ClientError::Protocol(why.to_owned())));
        }
        Ok((Self { pairs, base_ms }, resume.filter(|resume| end.is_empty() || *resume < end)))
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Each key and value, with its time to live or its time of expiry in milliseconds.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut ttls = self.pairs.ttls_ms().unwrap_or_default().iter();
        self.pairs.iter().map(move |(key, value)| {
            let ttl = ttls.next().filter(|ms| **ms > 0);
            (key, value, ttl.map(|ms| self.base_ms.saturating_add(*ms)))
        })
    }
}
