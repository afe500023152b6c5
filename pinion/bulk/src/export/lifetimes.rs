//! Gives the raw keys of a page their times to live, or the times at which they expire.
//!
//! The stores give both. A time to live plus the time of another call would be wrong by a pause
//! between the two calls, or by a doubt about the time that only one of two stores has.

use super::Lifetime;
use pinion_client::{ClientError, Cluster, Error, Page, Pairs, Scan};

/// The pairs of a page, with their lifetimes.
pub struct TimedPairs {
    pairs: Pairs,
    lifetime: Lifetime,
}

impl TimedPairs {
    /// Pairs that never expire.
    pub(super) fn endless(pairs: Pairs) -> Self {
        Self { pairs, lifetime: Lifetime::Endless }
    }

    /// Reads a page of raw keys. Also returns the key at which the range goes on, if it does.
    pub async fn read(
        client: &Cluster,
        scan: Scan,
        lifetime: Lifetime,
    ) -> Result<(Self, Option<Vec<u8>>), Error> {
        let end = scan.end.clone();
        let Page { pairs, resume } = client.scan_with_ttls(scan).await?;
        let page = Self { pairs, lifetime };
        if page.times_ms().is_none() && page.len() > 0 {
            let why = "a page of keys lacks their times of expiry: upgrade all stores first";
            return Err(Error::Failed(ClientError::Protocol(why.to_owned())));
        }
        Ok((page, resume.filter(|resume| end.is_empty() || *resume < end)))
    }

    fn times_ms(&self) -> Option<&[u64]> {
        match self.lifetime {
            Lifetime::Endless => Some(&[]),
            Lifetime::Expiry => self.pairs.expiries_ms(),
            Lifetime::Ttl => self.pairs.ttls_ms(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Each key and value, with its time to live or its time of expiry in milliseconds.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut times = self.times_ms().unwrap_or_default().iter().copied();
        self.pairs.iter().map(move |(key, value)| (key, value, times.next().filter(|ms| *ms > 0)))
    }
}
