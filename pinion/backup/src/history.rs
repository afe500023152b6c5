//! The change files of a destination, and how far they carry a backup.

use crate::dates::Dates;
use crate::format::changes::{ChangeFile, FOLDER, Span};
use crate::{Destination, Error, FormatError};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use pinion_types::Timestamp;
use pinion_types::cold_sort::ColdSort as _;

/// Change files that are read at the same time. Each has up to about 8 MiB.
const READ_AHEAD_MAX: usize = 8;

/// The change files, by their names.
pub(crate) struct History<'a> {
    destination: &'a Destination,
    /// In their order. They may overlap, and leave gaps.
    spans: Vec<Span>,
}

impl<'a> History<'a> {
    pub(crate) async fn of(destination: &'a Destination) -> Result<Self, Error> {
        let names = destination.list_folder(FOLDER).await?;
        let mut spans: Vec<Span> = names.iter().filter_map(|name| Span::of_name(name)).collect();
        spans.cold_sort();
        Ok(Self { destination, spans })
    }

    pub(crate) fn spans(&self) -> &[Span] {
        &self.spans
    }

    /// The file that reaches furthest.
    pub(crate) fn last(&self) -> Option<Span> {
        self.spans.iter().copied().max_by_key(|span| span.through)
    }

    /// The end of the last file that has commits.
    pub(crate) fn end_of_commits(&self) -> Option<Timestamp> {
        self.spans.iter().filter(|span| !span.is_empty).map(|span| span.through).max()
    }

    /// The files that follow a timestamp without a gap, each with where the one before has ended.
    pub(crate) fn chain(&self, mut after: Timestamp) -> Vec<(Timestamp, Span)> {
        let mut chain = Vec::new();
        for span in &self.spans {
            if span.after <= after && after < span.through {
                chain.push((std::mem::replace(&mut after, span.through), *span));
            }
        }
        chain
    }

    /// The latest timestamp to which the state at `from` can be brought.
    pub(crate) fn reach(&self, from: Timestamp) -> Timestamp {
        self.chain(from).last().map_or(from, |(_, span)| span.through)
    }

    /// Fails if there are changes that the state at `from` cannot be brought to.
    pub(crate) async fn check_has_no_gap(&self, from: Timestamp) -> Result<(), Error> {
        let reach = self.reach(from);
        let Some(next) = self.spans.iter().find(|span| span.through > reach) else { return Ok(()) };
        let dates = Dates::for_messages(self.destination).await;
        Err(Error::Gap {
            from: dates.text(reach),
            to: dates.text(next.after),
            file: self.destination.locate(&next.path()),
        })
    }

    /// Reads and checks a file.
    pub(crate) async fn read(&self, span: Span) -> Result<ChangeFile, Error> {
        let file = self.destination.get(&span.path(), None).await?;
        self.decode(&file, span)
    }

    pub(crate) fn decode(&self, file: &[u8], span: Span) -> Result<ChangeFile, Error> {
        ChangeFile::decode(file, span).map_err(|why| self.destination.damaged(&span.path(), why))
    }

    /// The unchecked bytes of some files, in their order. It reads several at a time.
    pub(crate) fn read_ahead(
        &self,
        spans: impl Iterator<Item = Span>,
    ) -> impl Stream<Item = (Span, Result<Bytes, Error>)> + Unpin {
        let read =
            move |span: Span| async move { (span, self.destination.get(&span.path(), None).await) };
        stream::iter(spans).map(read).buffered(READ_AHEAD_MAX)
    }

    /// Checks that the files of a chain are whole, and are of this cluster.
    pub(crate) async fn check(
        &self,
        chain: &[(Timestamp, Span)],
        cluster: u64,
    ) -> Result<(), Error> {
        self.check_and_keep(chain, cluster, async |_, _| {}).await
    }

    /// Checks like [`Self::check`], and gives each file to `keep`.
    pub(crate) async fn check_and_keep(
        &self,
        chain: &[(Timestamp, Span)],
        cluster: u64,
        mut keep: impl AsyncFnMut(Span, Bytes),
    ) -> Result<(), Error> {
        let mut files = self.read_ahead(chain.iter().map(|(_, span)| *span));
        while let Some((span, read)) = files.next().await {
            let bytes = match read {
                // The follower has replaced it by a longer one.
                Err(error) if span.is_empty && error.is_not_found() => continue,
                read => read?,
            };
            if self.decode(&bytes, span)?.cluster != cluster {
                let why = FormatError::invalid("it is of another cluster than the backup");
                return Err(self.destination.damaged(&span.path(), why));
            }
            keep(span, bytes).await;
        }
        Ok(())
    }

    /// Removes the files that end at or before a timestamp. The last one stays: it says where the
    /// follower goes on.
    pub(crate) async fn remove_through(&self, timestamp: Timestamp) -> Result<(), Error> {
        let last = self.last();
        for span in self.spans.iter().filter(|it| it.through <= timestamp && Some(**it) != last) {
            self.destination.delete_path(&span.path()).await?;
        }
        Ok(())
    }
}
