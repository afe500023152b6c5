//! The pairs that a cluster has in a range, one at a time.

use crate::Error;
use crate::format::Keyspace;
use crate::range::KeyRange;
use crate::retry::patiently;
use bytes::Bytes;
use pinion_client::{At, Cluster, Scan, TxnRange};

const PAGE_PAIRS_MAX: usize = 4096;

pub(super) type Found = (Vec<u8>, Bytes);

pub(super) struct Existing<'a> {
    cluster: &'a Cluster,
    pub(super) keyspace: Keyspace,
    /// The keys after those of the page; `None` if there are none.
    rest: Option<KeyRange>,
    page: std::vec::IntoIter<Found>,
}

impl<'a> Existing<'a> {
    pub(super) fn new(cluster: &'a Cluster, keyspace: Keyspace, range: &KeyRange) -> Self {
        Self { cluster, keyspace, rest: Some(range.clone()), page: Vec::new().into_iter() }
    }

    /// The next key with its value, in ascending order.
    pub(super) async fn next(&mut self) -> Result<Option<Found>, Error> {
        while self.page.len() == 0
            && let Some(range) = self.rest.take()
        {
            let (pairs, resume) = patiently(async || self.read_page(&range).await).await?;
            self.page = pairs.into_iter();
            let resume = resume.filter(|key| range.ends_after(key));
            self.rest = resume.map(|start| KeyRange { start, ..range });
        }
        Ok(self.page.next())
    }

    async fn read_page(
        &self,
        range: &KeyRange,
    ) -> Result<(Vec<Found>, Option<Vec<u8>>), pinion_client::Error> {
        let KeyRange { start, end } = range.clone();
        let Some(family) = self.keyspace.family() else {
            let snapshot = self.cluster.snapshot(At::Now).await?;
            let page = snapshot.scan_page(&TxnRange::new(&start, &end)).await?;
            return Ok((
                page.pairs.into_iter().map(|it| (it.key, it.value)).collect(),
                page.resume,
            ));
        };
        let scan = Scan { family, start, end, limit: PAGE_PAIRS_MAX, ..Scan::default() };
        let page = self.cluster.scan(scan).await?;
        let pairs =
            page.pairs.iter().map(|(key, value)| (key.into(), Bytes::copy_from_slice(value)));
        Ok((pairs.collect(), page.resume))
    }
}
