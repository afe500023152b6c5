//! A page of a transactional scan that is one piece of memory.
//!
//! [`TxnPage`] has two allocations for each pair, so stores and the client's routing use a
//! [`FlatPage`], and only a user's call converts it. Both are the same on the wire.

use super::answer::{Payload, TxnPage, TxnPair};
use super::error::read_txn_error;
use crate::Pairs;
use crate::convert::DecodeError;
use crate::generated::txn_capnp as schema;
use crate::raw::PageBounds;
use bytes::Bytes;
use pinion_types::{Timestamp, TxnRefusal};

/// Words that a pair takes in a message besides its bytes, at most.
const PAIR_WORDS: usize = 7;

/// Part of a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FlatPage {
    pairs: Pairs,
    /// The `commit_ts` of each pair.
    commits: Vec<Timestamp>,
    /// Where the range goes on; `None` if all of it was seen.
    pub resume: Option<Vec<u8>>,
}

/// A pair of a [`FlatPage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlatPair<'a> {
    /// The caller's key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    /// Since when it has this value.
    pub commit_ts: Timestamp,
}

impl FlatPage {
    /// A page without pairs.
    pub fn empty(resume: Option<Vec<u8>>) -> Self {
        Self { resume, ..Self::default() }
    }

    /// An empty page with capacity for `count` pairs of `bytes` bytes.
    pub fn with_capacity(count: usize, bytes: usize) -> Self {
        Self { pairs: Pairs::with_capacity(count, bytes), ..Self::default() }
    }

    /// Appends a pair.
    #[inline]
    pub fn push(&mut self, bounds: PageBounds, pair: FlatPair<'_>) {
        self.pairs.push_within(bounds, pair.key, pair.value);
        if self.commits.len() == self.commits.capacity() {
            self.commits.reserve(self.pairs.capacity() - self.commits.len());
        }
        self.commits.push(pair.commit_ts);
    }

    /// Appends the next page of the range, and goes on where that does.
    pub fn append(&mut self, next: Self) {
        if self.commits.is_empty() {
            *self = next;
            return;
        }
        self.pairs.append(next.pairs);
        self.commits.extend(next.commits);
        self.resume = next.resume;
    }

    /// Keeps the pairs with the wanted keys.
    pub fn retain(&mut self, is_wanted: impl Fn(&[u8]) -> bool) {
        if self.iter().all(|pair| is_wanted(pair.key)) {
            return;
        }
        let bounds = PageBounds { pairs: self.pairs.len(), bytes: self.pairs.size_bytes() };
        let mut kept = Self::empty(self.resume.take());
        for pair in self.iter().filter(|pair| is_wanted(pair.key)) {
            kept.push(bounds, pair);
        }
        *self = kept;
    }

    /// The keys and values.
    #[inline]
    pub fn pairs(&self) -> &Pairs {
        &self.pairs
    }

    /// The `commit_ts` of each pair.
    #[inline]
    pub fn commits(&self) -> &[Timestamp] {
        &self.commits
    }

    /// The pairs, in the order of the scan.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = FlatPair<'_>> {
        let pairs = self.pairs.iter().zip(&self.commits);
        pairs.map(|((key, value), &commit_ts)| FlatPair { key, value, commit_ts })
    }
}

impl From<FlatPage> for TxnPage {
    fn from(page: FlatPage) -> Self {
        let owned = |FlatPair { key, value, commit_ts }: FlatPair<'_>| TxnPair {
            key: key.to_vec(),
            value: Bytes::copy_from_slice(value),
            commit_ts,
        };
        let pairs = page.iter().map(owned).collect();
        Self { pairs, resume: page.resume }
    }
}

impl From<TxnPage> for FlatPage {
    fn from(TxnPage { pairs, resume }: TxnPage) -> Self {
        let bounds = PageBounds::of_count(pairs.len());
        let mut page = Self::empty(resume);
        for TxnPair { key, value, commit_ts } in pairs {
            page.push(bounds, FlatPair { key: &key, value: &value, commit_ts });
        }
        page
    }
}

impl Payload for FlatPage {
    type Results = schema::scan_answer::Owned;

    /// A connection does not call this, because it has a fixed layout for pages.
    fn write(&self, results: schema::scan_answer::Builder<'_>) {
        TxnPage::from(self.clone()).write(results);
    }

    fn write_error(refusal: &TxnRefusal, results: schema::scan_answer::Builder<'_>) {
        TxnPage::write_error(refusal, results);
    }

    fn read(
        results: schema::scan_answer::Reader<'_>,
    ) -> Result<Result<Self, TxnRefusal>, DecodeError> {
        let answer = match results.which()? {
            schema::scan_answer::Page(page) => page,
            schema::scan_answer::Error(error) => return Ok(Err(read_txn_error(error?)?)),
        };
        let resume = answer.has_resume_key().then(|| answer.get_resume_key()).transpose()?;
        let mut page = Self::empty(resume.map(<[u8]>::to_vec));
        let list = answer.get_pairs()?;
        let bounds = PageBounds::of_count(list.len() as usize);
        for pair in list {
            let commit_ts = Timestamp(pair.get_commit_ts());
            let pair = FlatPair { key: pair.get_key()?, value: pair.get_value()?, commit_ts };
            page.push(bounds, pair);
        }
        Ok(Ok(page))
    }

    fn words(&self) -> usize {
        self.pairs.size_bytes() / 8 + self.pairs.len() * PAIR_WORDS
    }
}
