//! Scans of transactional keys, a page at a time, in both directions.

use super::open_scans::Saved;
use super::scan_lineage::Lineage;
use super::{OpenScan, Snapshot, TxnScan};
use crate::Error;
use crate::call::{Admitted, NextRegion, Retry};
use crate::txn::write::within;
use crate::txn::{RecordVisibility, Transaction};
use bytes::Bytes;
use pinion_capnp::raw::PageBounds;
use pinion_capnp::txn::{FlatPage, FlatPair, ScanKeys, TxnCommand as _, TxnPage};
use pinion_runtime::{compiled_once, now};
use pinion_txn::lease::record;
use pinion_txn::{Change, Key, compute};
use pinion_types::{Refusal, Timestamp};
use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

/// Pairs of a page at most.
const PAGE_PAIRS_MAX: usize = 4096;
/// Bytes of a page's keys and values, unless the caller sets a bound.
const PAGE_BYTES: usize = 1 << 20;
/// After this time a page asks no further region: regions may be full of deleted keys.
const PAGE_TIME: Duration = Duration::from_secs(2);

/// A range of transactional keys, and how to scan it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct TxnRange(pub(in crate::txn) ScanKeys, Lineage);

impl TxnRange {
    /// All pairs of `[start, end)`, in ascending order. An empty `end` is the end of all keys.
    pub fn new(start: &[u8], end: &[u8]) -> Self {
        TxnScan { start: start.to_vec(), end: end.to_vec(), limit: usize::MAX }.into()
    }

    /// Whether to begin at the end.
    pub fn reverse(self, is_reverse: bool) -> Self {
        Self(ScanKeys { is_reverse, ..self.0 }, self.1)
    }

    /// Whether to leave the values empty.
    pub fn keys_only(self, keys_only: bool) -> Self {
        Self(ScanKeys { keys_only, ..self.0 }, self.1)
    }

    /// Pairs of all pages at most.
    pub fn limit(self, limit: usize) -> Self {
        Self(ScanKeys { limit, ..self.0 }, self.1)
    }

    /// A page ends with the pair that reaches so many bytes. The default is 1 MiB, also for 0.
    pub fn bytes_max(self, bytes: usize) -> Self {
        let bytes_max = if bytes == 0 { PAGE_BYTES } else { bytes };
        Self(ScanKeys { bytes_max, ..self.0 }, self.1)
    }

    /// The rest of the range and of its limit after one of its pages, if there is any.
    ///
    /// In a transaction, the rest continues the scan that has last read this range or a clone of
    /// it. So call this before another scan reads the same value.
    pub fn after(&self, page: &TxnPage) -> Option<Self> {
        let rest = self.after_pairs(page.pairs.len(), page.resume.as_deref())?;
        Some(Self(rest.0, self.1.following()))
    }

    /// The range as a new scan, and the step that begins the scan in a transaction.
    pub(crate) fn into_scan(self) -> (Self, impl FnOnce(&Transaction) + Send + 'static) {
        let scan = OpenScan::default();
        let (start, end) = (self.0.start.clone(), self.0.end.clone());
        let range = Self(self.0, Lineage::of(scan.clone()));
        (range, move |transaction: &Transaction| transaction.begin_scan_as(&scan, &start, &end))
    }

    pub(in crate::txn) fn after_flat(&self, page: &FlatPage) -> Option<Self> {
        self.after_pairs(page.pairs().len(), page.resume.as_deref())
    }

    fn after_pairs(&self, count: usize, resume: Option<&[u8]>) -> Option<Self> {
        let mut rest = self.clone().limit(self.0.limit.saturating_sub(count));
        let bound = if self.0.is_reverse { &mut rest.0.end } else { &mut rest.0.start };
        resume?.clone_into(bound);
        (!rest.is_empty()).then_some(rest)
    }

    /// The part of the range that a page has seen.
    fn seen_by(&self, page: &FlatPage) -> Self {
        let mut seen = self.clone();
        if let Some(resume) = &page.resume {
            let bound = if self.0.is_reverse { &mut seen.0.start } else { &mut seen.0.end };
            bound.clone_from(resume);
        }
        seen
    }

    fn is_empty(&self) -> bool {
        self.0.limit == 0 || (!self.0.end.is_empty() && self.0.start >= self.0.end)
    }

    /// Whether the scan begins under the prefix of the leases' records.
    fn begins_in_lease_prefix(&self) -> bool {
        record::is_reserved(if self.0.is_reverse { &self.0.end } else { &self.0.start })
    }

    /// Where the scan leaves that prefix, if its range goes on.
    fn past_lease_prefix(&self) -> Option<Vec<u8>> {
        let ScanKeys { start, end, is_reverse, .. } = &self.0;
        match is_reverse {
            true => (start.as_slice() < record::PREFIX).then(|| record::PREFIX.to_vec()),
            false => (end.is_empty() || record::END < end.as_slice()).then(|| record::END.to_vec()),
        }
    }

    /// A page without the keys under that prefix. The range goes on behind the last of them.
    fn without_lease_prefix(&self, mut page: FlatPage) -> FlatPage {
        page.retain(|key| !record::is_reserved(key));
        if page.resume.as_deref().is_some_and(record::is_reserved) {
            page.resume = self.past_lease_prefix();
        }
        page
    }

    /// The changes within the range, in the order of the scan.
    fn changes<'a>(
        &self,
        writes: &'a BTreeMap<Key, Change>,
    ) -> impl Iterator<Item = (&'a Key, &'a Change)> + use<'a> {
        let end = match self.0.end.as_slice() {
            [] => Bound::Unbounded,
            end => Bound::Excluded(Key::new(end.max(&self.0.start))),
        };
        let mut within = writes.range((Bound::Included(Key::new(&self.0.start)), end));
        let is_reverse = self.0.is_reverse;
        std::iter::from_fn(move || if is_reverse { within.next_back() } else { within.next() })
    }

    /// A page of the snapshot as a transaction with these writes sees it.
    fn merge(&self, stored: &FlatPage, writes: &BTreeMap<Key, Change>) -> FlatPage {
        let ScanKeys { is_reverse, keys_only, bytes_max, limit, .. } = self.0;
        let bounds = PageBounds { pairs: limit.min(PAGE_PAIRS_MAX), bytes: bytes_max };
        let own = self.seen_by(stored).changes(writes).filter_map(|(key, change)| {
            let Change::Put(value) = change else { return None };
            Some((key.caller_key_inline(), if keys_only { &[] } else { &value[..] }))
        });
        let is_unchanged = |pair: &FlatPair<'_>| {
            matches!(writes.get(&Key::new(pair.key)), None | Some(Change::Check))
        };
        let (mut own, mut others) = (own.peekable(), stored.iter().filter(is_unchanged).peekable());
        let mut page = FlatPage::empty(stored.resume.clone());
        loop {
            let written = own.next_if(|(key, _)| {
                others.peek().is_none_or(|other| (**key < *other.key) != is_reverse)
            });
            let pair = match &written {
                Some((key, value)) => Some(FlatPair { key, value, commit_ts: Timestamp::ZERO }),
                None => others.next(),
            };
            let Some(pair) = pair else { return page };
            let pairs = page.pairs();
            let is_full = pairs.len() >= bounds.pairs || pairs.size_bytes() >= bounds.bytes;
            if is_full && let Some((_, last)) = pairs.outer_keys() {
                page.resume = Some(if is_reverse { last } else { pair.key }.to_vec());
                return page;
            }
            page.push(bounds, pair);
        }
    }

    /// The pairs of all pages that `read` returns.
    pub(in crate::txn) async fn collect(
        self,
        mut read: impl AsyncFnMut(&Self) -> Result<TxnPage, Error>,
    ) -> Result<Vec<(Vec<u8>, Bytes)>, Error> {
        let (mut pairs, mut rest) = (Vec::new(), Some(self));
        while let Some(range) = rest {
            let page = read(&range).await?;
            rest = range.after(&page);
            pairs.extend(page.pairs.into_iter().map(|pair| (pair.key, pair.value)));
        }
        Ok(pairs)
    }
}

impl From<TxnScan> for TxnRange {
    fn from(TxnScan { start, end, limit }: TxnScan) -> Self {
        let (read_ts, bytes_max) = (Timestamp::ZERO, PAGE_BYTES);
        let keys =
            ScanKeys { start, end, read_ts, limit, bytes_max, is_reverse: false, keys_only: false };
        Self(keys, Lineage::default())
    }
}

impl Snapshot {
    /// The first page of a range, over any regions; [`TxnRange::after`] gives the rest. A page may
    /// be short or empty although the range goes on.
    pub async fn scan_page(&self, range: &TxnRange) -> Result<TxnPage, Error> {
        self.scan_flat(range).await.map(TxnPage::from)
    }

    /// The same for a store that passes the page on.
    #[doc(hidden)]
    pub async fn scan_flat(&self, range: &TxnRange) -> Result<FlatPage, Error> {
        self.page(range, &mut self.retry()).await
    }

    #[compiled_once(?Send)]
    pub(in crate::txn) async fn page(
        &self,
        range: &TxnRange,
        retry: &mut Retry,
    ) -> Result<FlatPage, Error> {
        let (mut page, mut bytes, begun) = (FlatPage::default(), 0, now());
        let first = range.clone().limit(range.0.limit.min(PAGE_PAIRS_MAX));
        let mut rest = Some(first).filter(|first| !first.is_empty());
        let mut has_hidden = false;
        while let Some(part) = rest {
            let part = part.bytes_max(range.0.bytes_max - bytes);
            let mut brief = match self.txns().calls.next_region(bytes, || part.0.locator(), retry) {
                NextRegion::AsUsual => None,
                NextRegion::Briefly(retry) => Some(retry),
                NextRegion::Later => break,
            };
            let is_brief = brief.is_some();
            let retry = brief.as_mut().unwrap_or(&mut *retry);
            let found = match has_hidden && part.begins_in_lease_prefix() {
                true => self.page_among_records(&part, retry).await,
                false => match self.page_of_region(&part, retry).await {
                    Ok(it) if self.txns().shown() == RecordVisibility::Nothing => {
                        Ok(part.without_lease_prefix(it))
                    }
                    Ok(it) if it.iter().any(|pair| self.txns().may_hide(pair.key)) => {
                        has_hidden = true;
                        self.without_records(it, retry).await
                    }
                    other => other,
                },
            };
            let found = match found {
                // The caller gets the pairs that were read, and can go on behind them.
                Err(Error::TimedOut { .. }) if !page.pairs().is_empty() => break,
                Err(Error::Txn(pinion_types::TxnRefusal::Locked(_))) if is_brief => break,
                found => found?,
            };
            bytes += found.pairs().size_bytes();
            let goes_on = bytes < range.0.bytes_max && begun.elapsed() < PAGE_TIME;
            rest = part.after_flat(&found).filter(|_| goes_on);
            page.append(found);
        }
        Ok(page)
    }

    #[compiled_once(?Send)]
    async fn without_records(&self, mut page: FlatPage, retry: &Retry) -> Result<FlatPage, Error> {
        let since = self.txns().leases_since_within(retry).await?;
        page.retain(|key| !since.has_record(key, self.read_ts()));
        Ok(page)
    }

    /// Reads a full page of the leases' prefix. With a small limit, each record would take a call.
    #[compiled_once(?Send)]
    async fn page_among_records(
        &self,
        range: &TxnRange,
        retry: &mut Retry,
    ) -> Result<FlatPage, Error> {
        let whole = FlatPage::empty(range.past_lease_prefix());
        let wide = range.seen_by(&whole).limit(PAGE_PAIRS_MAX).bytes_max(PAGE_BYTES);
        let mut page = self.page_of_region(&wide, retry).await?;
        page.resume = page.resume.or(whole.resume);
        Ok(range.merge(&self.without_records(page, retry).await?, &BTreeMap::new()))
    }

    async fn page_of_region(&self, range: &TxnRange, retry: &mut Retry) -> Result<FlatPage, Error> {
        if self.uses_gateway() {
            return self.page_at_gateway(range, retry).await.map(FlatPage::from);
        }
        let locator = range.0.locator().expect("each scan begins somewhere");
        loop {
            let answer = match self.txns().router().locate_by(&locator).await {
                Ok(entry) => {
                    let mut admitted = Admitted::default();
                    if self.is_new() {
                        admitted =
                            self.txns().calls.admit(&entry, self.beginning.into(), retry).await?;
                    }
                    let scan = ScanKeys { read_ts: self.read_ts(), ..range.0.clone() };
                    let answer = self.try_read(&entry, retry, scan).await;
                    self.note_try(answer.is_ok(), &mut admitted, retry);
                    answer
                }
                Err(failure) => Err(failure),
            };
            match answer {
                Ok(Ok(page)) => return Ok(page),
                Ok(Err(refusal)) => self.go_on_after(refusal, retry).await?,
                Err(failure) => retry.after(failure).await?,
            }
        }
    }
}

impl Transaction {
    /// Like [`Snapshot::scan_page`], with the transaction's own writes. Their `commit_ts` is 0.
    ///
    /// A range from [`TxnRange::after`] continues its scan, and any other range begins one. All
    /// pages show the writes as they were at the call for the first page.
    pub fn scan_page(&self, range: &TxnRange) -> impl Future<Output = Result<TxnPage, Error>> {
        let ScanKeys { start, end, .. } = &range.0;
        let is_open =
            |scan: &&OpenScan| self.scans.borrow_mut().advance(scan, start, end).is_some();
        let continued = range.1.continued().filter(is_open).cloned();
        let scan = continued.unwrap_or_else(|| self.begin_scan(start, end));
        self.open_steps.track(async move {
            let page = self.scan_flat(range, Some(&scan)).await?;
            if page.resume.is_some() {
                range.1.note_read(scan);
            }
            Ok(page.into())
        })
    }

    /// The same for a store that passes the page on. Without a `scan`, it shows all writes.
    #[doc(hidden)]
    pub async fn scan_flat(
        &self,
        range: &TxnRange,
        scan: Option<&OpenScan>,
    ) -> Result<FlatPage, Error> {
        self.page(range, scan, &mut self.snapshot.retry()).await
    }

    #[compiled_once(?Send)]
    pub(in crate::txn) async fn page(
        &self,
        range: &TxnRange,
        scan: Option<&OpenScan>,
        retry: &mut Retry,
    ) -> Result<FlatPage, Error> {
        if range.is_empty() {
            return Ok(FlatPage::default());
        }
        if self.must_enter() {
            self.enter(Some(&Key::new(&range.0.start)), false).await?;
        }
        let number = self.advance_scan(range, scan)?;
        if self.reads_slowly() {
            self.locking.check()?;
            let mut computed = within(&self.computed.borrow(), &range.0.start, &range.0.end);
            computed.retain(|key| self.scans.borrow().state(key, number).is_none());
            self.compute_here(computed).await?;
        }
        // Each own change may hide a pair.
        let hidden = range.changes(&self.writes.borrow()).take(PAGE_PAIRS_MAX).count();
        let wider = range.clone().limit(range.0.limit.saturating_add(hidden));
        // A lock may move the snapshot meanwhile.
        let mut page = loop {
            let read_ts = self.read_ts();
            let page = self.snapshot.page(&wider, retry).await?;
            if self.read_ts() == read_ts {
                break page;
            }
        };
        if hidden > 0 {
            page = if self.scans.borrow().has_saved_nothing() {
                range.merge(&page, &self.writes.borrow())
            } else {
                range.merge(&page, &self.changes_before(number, range, &page)?)
            };
        }
        let shown = self.snapshot.txns().shown();
        if shown == RecordVisibility::Ordinary {
            // A refresh of the range may pass these keys together with the records around them.
            let among = page.iter().filter(|pair| record::is_reserved(pair.key));
            self.seen.borrow_mut().add_keys(among.map(|pair| Key::new(pair.key)));
        }
        let TxnRange(ScanKeys { mut start, end, .. }, _) = range.seen_by(&page);
        let mut seen = self.seen.borrow_mut();
        // A user with prefixes has read nothing under the prefix of the leases.
        if shown == RecordVisibility::Nothing
            && start.as_slice() <= record::PREFIX
            && (end.is_empty() || record::END <= end.as_slice())
        {
            seen.add_range((
                std::mem::replace(&mut start, record::END.to_vec()),
                record::PREFIX.to_vec(),
            ));
        }
        if start != end || end.is_empty() {
            seen.add_range((start, end));
        }
        Ok(page)
    }

    /// Notes that a scan has come to a range, and returns the scan's number.
    fn advance_scan(&self, range: &TxnRange, scan: Option<&OpenScan>) -> Result<u64, Refusal> {
        // No saved state has so high a number.
        let Some(scan) = scan else { return Ok(u64::MAX) };
        let number = self.scans.borrow_mut().advance(scan, &range.0.start, &range.0.end);
        number
            .ok_or_else(|| Refusal::invalid("the page is not within the rest of its scan's range"))
    }

    /// The changes that were made before the scan `number` began, as far as one page needs them.
    fn changes_before(
        &self,
        number: u64,
        range: &TxnRange,
        stored: &FlatPage,
    ) -> Result<BTreeMap<Key, Change>, Error> {
        let (writes, scans) = (self.writes.borrow(), self.scans.borrow());
        let values = LazyCell::new(|| {
            stored.iter().map(|pair| (pair.key, pair.value)).collect::<BTreeMap<_, _>>()
        });
        let (mut changes, mut puts) = (BTreeMap::new(), 0);
        for (key, present) in range.seen_by(stored).changes(&writes) {
            let change = match scans.state(key, number) {
                None => present.clone(),
                Some(Saved::Unchanged) => continue,
                Some(Saved::Changed(change)) => change.clone(),
                Some(Saved::Computed(_)) if range.0.keys_only => Change::Put(Bytes::new()),
                Some(Saved::Computed(operations)) => {
                    let value = values.get(&key.caller_key_inline()[..]).copied();
                    Change::Put(compute::apply(key, value, operations)?)
                }
            };
            puts += usize::from(matches!(change, Change::Put(_)));
            changes.insert(key.clone(), change);
            // The page is full before this put, which only tells the merge that the range goes on.
            if puts > range.0.limit.min(PAGE_PAIRS_MAX) {
                break;
            }
        }
        Ok(changes)
    }
}
