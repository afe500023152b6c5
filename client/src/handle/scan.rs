//! Scans as streams and iterators. They hold one page, and read the next one when it is needed,
//! or on request while the last one is used.

use super::{Blocking, Client, block_on};
use crate::{Error, Scan, TxnPage, TxnRange};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, FusedStream};
use futures_util::{Stream, StreamExt as _};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

type Pair = (Vec<u8>, Bytes);

/// The keys and values of a range, as a [`Stream`]. It ends after its first error.
#[must_use = "a scan reads nothing until it is polled"]
pub struct ScanStream<'a> {
    pages: stream::Fuse<BoxStream<'a, Result<Vec<Pair>, Error>>>,
    /// The rest of the present page.
    pairs: std::vec::IntoIter<Pair>,
    /// The next page, if it arrived as soon as it was asked for.
    next: Option<Result<Vec<Pair>, Error>>,
    ahead: Prefetch,
    has_ended: bool,
}

/// Whether a stream asks for a page before it is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Prefetch {
    No,
    Yes,
    /// A transaction's page counts as read, so it may cause a conflict.
    Never,
}

/// A [`ScanStream`] that blocks the thread while it reads a page.
#[must_use = "a scan reads nothing until it is iterated"]
pub struct ScanIter<'a>(pub(super) ScanStream<'a>);

/// # Scans of raw keys
impl Client {
    /// Returns the raw pairs of a range as a stream, over all regions. It is not a snapshot: a
    /// later page may show later writes.
    ///
    /// `scan.limit` bounds the whole stream; by default it has all pairs. `scan.bytes_max` and the
    /// call timeout apply to each page.
    ///
    /// # Errors
    /// The stream fails as [`Self::get`] does, and ends after its first error.
    ///
    /// # Examples
    /// ```
    /// use futures_util::TryStreamExt;
    /// use pinion_client::{ColumnFamily, Scan, tuple};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// for id in [10, 9] {
    ///     let key = tuple::pack(("sessions", id))?;
    ///     client.put(ColumnFamily::Default, &key, id.to_string().as_bytes(), None).await?;
    /// }
    /// let (start, end) = tuple::range(("sessions",))?;
    /// let pairs = client.scan_stream(Scan { start, end, ..Scan::default() });
    /// let values: Vec<_> = pairs.map_ok(|(_, value)| value).try_collect().await?;
    /// assert_eq!(values, ["9", "10"]);
    /// # Ok(()) });
    /// ```
    pub fn scan_stream(&self, scan: Scan) -> ScanStream<'static> {
        let client = self.clone();
        ScanStream::new(scan, move |scan| raw_page(client.clone(), scan))
    }
}

impl Blocking<'_> {
    /// The raw pairs of a range; see [`Client::scan_stream`].
    pub fn scan_iter(&self, scan: Scan) -> ScanIter<'static> {
        ScanIter(self.0.scan_stream(scan))
    }
}

impl<'a> ScanStream<'a> {
    /// Makes the stream ask for the next page as soon as it has one, so that the stores work while
    /// the caller does. Use it for a long scan that is read to its end.
    ///
    /// The stream then holds two pages, and one of them is read in vain if it is dropped early. A
    /// raw page may lack the writes that were made while the page before it was used. An error
    /// comes after all pairs before it.
    ///
    /// It has no effect on the scan of a transaction, whose pages count as read.
    ///
    /// # Examples
    /// ```
    /// use futures_util::TryStreamExt;
    /// use pinion_client::{ColumnFamily, Scan};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.put(ColumnFamily::Default, b"greeting", b"hello", None).await?;
    /// let all = client.scan_stream(Scan::default()).read_ahead();
    /// assert_eq!(all.try_collect::<Vec<_>>().await?.len(), 1);
    /// # Ok(()) });
    /// ```
    pub fn read_ahead(mut self) -> Self {
        if self.ahead == Prefetch::No {
            self.ahead = Prefetch::Yes;
        }
        self
    }

    /// Makes [`Self::read_ahead`] do nothing.
    pub(super) fn within_transaction(self) -> Self {
        Self { ahead: Prefetch::Never, ..self }
    }

    /// `read` returns the first pairs of a range, and the rest of the range.
    fn new<R, F>(range: R, mut read: impl FnMut(R) -> F + Send + 'a) -> Self
    where
        R: Send + 'a,
        F: Future<Output = Result<(Vec<Pair>, Option<R>), Error>> + Send + 'a,
    {
        let pages = stream::try_unfold(Some(range), move |rest| {
            let page = rest.map(&mut read);
            async move {
                let Some(page) = page else { return Ok(None) };
                page.await.map(Some)
            }
        });
        let (pages, pairs) = (pages.boxed().fuse(), Vec::new().into_iter());
        Self { pages, pairs, next: None, ahead: Prefetch::No, has_ended: false }
    }

    /// `read` returns the first page of a transactional range.
    pub(super) fn of_txn<F>(range: TxnRange, read: impl Fn(TxnRange) -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<TxnPage, Error>> + Send + 'a,
    {
        Self::new(range, move |range: TxnRange| {
            let page = read(range.clone());
            async move {
                let page = page.await?;
                let rest = range.after(&page);
                Ok((page.pairs.into_iter().map(|pair| (pair.key, pair.value)).collect(), rest))
            }
        })
    }
}

impl Stream for ScanStream<'_> {
    type Item = Result<(Vec<u8>, Bytes), Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(pair) = self.pairs.next() {
                return Poll::Ready(Some(Ok(pair)));
            }
            let page = match self.next.take() {
                None => ready!(self.pages.poll_next_unpin(context)),
                page => page,
            };
            let Some(page) = page else {
                self.has_ended = true;
                return Poll::Ready(None);
            };
            self.pairs = page?.into_iter();
            // One poll gives the call to the client's thread, which needs no further one.
            if self.ahead == Prefetch::Yes
                && let Poll::Ready(next) = self.pages.poll_next_unpin(context)
            {
                self.next = next;
            }
        }
    }
}

impl FusedStream for ScanStream<'_> {
    fn is_terminated(&self) -> bool {
        self.has_ended
    }
}

impl ScanIter<'_> {
    /// Asks for each page before it is needed; see [`ScanStream::read_ahead`].
    pub fn read_ahead(self) -> Self {
        Self(self.0.read_ahead())
    }
}

impl Iterator for ScanIter<'_> {
    type Item = Result<(Vec<u8>, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        block_on(self.0.next())
    }
}

async fn raw_page(client: Client, mut scan: Scan) -> Result<(Vec<Pair>, Option<Scan>), Error> {
    let page = client.scan(scan.clone()).await?;
    scan.limit = scan.limit.saturating_sub(page.pairs.len());
    let rest = page.resume.filter(|_| scan.limit > 0).map(|resume| match scan.reverse {
        true => Scan { end: resume, ..scan },
        false => Scan { start: resume, ..scan },
    });
    let pairs = page.pairs.iter().map(|(key, value)| (key.to_vec(), Bytes::copy_from_slice(value)));
    Ok((pairs.collect(), rest))
}
