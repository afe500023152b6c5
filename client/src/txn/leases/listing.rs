//! Lists the keys of a range that have been put with a lease.
//!
//! The members' records are ordered by lease, so each page reads all of them and keeps the first
//! keys of the range. A page thus names no key outside the range, and no lease.

use crate::txn::gateway::page;
use crate::txn::{At, Snapshot, TxnRange};
use crate::{Error, Refusal, Timestamp};
use bytes::Bytes;
use pinion_capnp::txn::server_txn::Single;
use pinion_capnp::txn::{ScanKeys, TxnPage, TxnPair};
use pinion_txn::lease::record::{self, Record, Since};
use pinion_txn::lease::{LeaseId, fence};
use std::collections::BTreeMap;

impl Snapshot {
    /// Reads a page of the range's keys that have been put with a lease, whoever owns it. Each has
    /// an empty value and the timestamp of its last such put. A later version has left its lease.
    #[doc(hidden)]
    pub async fn leased_keys(&self, range: &TxnRange) -> Result<TxnPage, Error> {
        let txns = self.txns();
        let scan = ScanKeys { read_ts: self.read_ts(), ..range.0.clone() };
        if scan.is_reverse {
            return Err(Refusal::invalid("leased keys cannot be listed in reverse").into());
        }
        if scan.limit == 0 {
            return Ok(TxnPage::default());
        }
        if self.uses_gateway() {
            return txns.single(Single::LeasedKeys(scan), &mut txns.calls.retry()).await.map(page);
        }
        let since = txns.leases_since().await?;
        if since == Since::NEVER {
            return Ok(TxnPage::default());
        }
        let records = txns.with_lease_records().snapshot(At::Timestamp(scan.read_ts)).await?;
        let (start, _) = record::members(LeaseId::from(0));
        let (end, _) = record::members(LeaseId::from(u64::MAX));
        let mut first = FirstKeys::new(scan);
        let mut rest = Some(TxnRange::new(&start, &end).keys_only(true));
        while let Some(range) = rest {
            let page = records.scan_page(&range).await?;
            rest = range.after(&page);
            for pair in page.pairs.iter().filter(|it| since.has_record(&it.key, it.commit_ts)) {
                if let Some(Record::Member(lease, key)) = Record::parse(&pair.key)
                    && lease != fence::LEASE
                    && !txns.may_hide(key)
                {
                    first.add(key, pair.commit_ts);
                }
            }
        }
        Ok(first.into_page())
    }
}

/// The lowest keys of a range that fit into a page. They may be added in any order.
struct FirstKeys {
    scan: ScanKeys,
    keys: BTreeMap<Vec<u8>, Timestamp>,
    size_bytes: usize,
    /// The lowest key that did not fit.
    resume: Option<Vec<u8>>,
}

impl FirstKeys {
    fn new(scan: ScanKeys) -> Self {
        Self { scan, keys: BTreeMap::new(), size_bytes: 0, resume: None }
    }

    fn add(&mut self, key: &[u8], attached: Timestamp) {
        let end = self.resume.as_deref().unwrap_or(&self.scan.end);
        if key < self.scan.start.as_slice() || (!end.is_empty() && key >= end) {
            return;
        }
        if let Some(known) = self.keys.get_mut(key) {
            *known = attached.max(*known);
            return;
        }
        self.keys.insert(key.to_vec(), attached);
        self.size_bytes += key.len();
        // One key always fits.
        while self.keys.len() > 1
            && (self.keys.len() > self.scan.limit || self.size_bytes > self.scan.bytes_max)
            && let Some((last, _)) = self.keys.pop_last()
        {
            self.size_bytes -= last.len();
            self.resume = Some(last);
        }
    }

    fn into_page(self) -> TxnPage {
        let pair = |(key, commit_ts)| TxnPair { key, value: Bytes::new(), commit_ts };
        TxnPage { pairs: self.keys.into_iter().map(pair).collect(), resume: self.resume }
    }
}
