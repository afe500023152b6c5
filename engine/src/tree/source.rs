//! What a merge reads from: a memtable, or tables that follow each other.
//!
//! Every movement has a form that does not wait: it gives `false` when something must be read, and
//! the waiting form then goes on where it stopped.

pub(crate) use super::run::TablesSource;
pub(super) use crate::memtable::MemtableSource;

use crate::Error;
use crate::memtable::FlushCursor;
use crate::table::{Demand, EntryRef, FramedValue};

/// A cursor over the entries of one source.
pub(crate) enum Source {
    /// A memtable's entries up to a sequence.
    Memtable(MemtableSource),
    /// All entries of a rotated memtable. It stands at the first one, and only steps forward.
    Flush(Box<FlushCursor>),
    /// Tables' entries.
    Tables(Box<TablesSource>),
}

/// Where a cursor goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

/// Where a seek goes.
#[derive(Clone, Copy)]
pub(crate) enum Seek<'a> {
    /// Forward, to the first entry that does not come before this key and sequence.
    From(&'a [u8], u64),
    /// Backward, to the last entry of a key before this one.
    Before(&'a [u8]),
}

impl Seek<'_> {
    pub(crate) fn direction(self) -> Direction {
        match self {
            Self::From(..) => Direction::Forward,
            Self::Before(_) => Direction::Backward,
        }
    }
}

impl Source {
    #[inline]
    pub(crate) fn is_valid(&self) -> bool {
        match self {
            Self::Memtable(source) => source.is_valid(),
            Self::Flush(cursor) => cursor.is_valid(),
            Self::Tables(source) => source.is_valid(),
        }
    }

    /// The current entry.
    #[expect(clippy::inline_always, reason = "a scan calls it for each entry")]
    #[inline(always)]
    pub(crate) fn entry(&self) -> EntryRef<'_> {
        match self {
            Self::Memtable(source) => source.entry(),
            Self::Flush(cursor) => cursor.entry(),
            Self::Tables(source) => source.entry(),
        }
    }

    /// The current entry's key; `None` at the end.
    #[inline]
    pub(crate) fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Tables(source) => source.key(),
            _ => self.is_valid().then(|| self.entry().key),
        }
    }

    /// The current entry's value, if the entry has only its head.
    pub(crate) fn framed(&self) -> Option<FramedValue> {
        let Self::Tables(source) = self else { return None };
        source.framed()
    }

    /// The highest sequence that the source may hold.
    pub(crate) fn largest_sequence(&self) -> u64 {
        match self {
            Self::Memtable(source) => source.at(),
            Self::Flush(_) => u64::MAX,
            Self::Tables(source) => source.largest_sequence(),
        }
    }

    /// Goes on by one entry; `false` when something must be read.
    #[inline]
    pub(crate) fn try_step(&mut self, direction: Direction) -> bool {
        match self {
            Self::Memtable(source) => source.try_step(direction),
            Self::Flush(cursor) => {
                cursor.step();
                true
            }
            Self::Tables(source) => source.try_step(direction),
        }
    }

    /// Goes on by one entry, or ends the step that [`try_step`](Self::try_step) could not.
    pub(crate) async fn step(
        &mut self,
        direction: Direction,
        demand: &Demand<'_>,
    ) -> Result<(), Error> {
        match self {
            Self::Memtable(source) => {
                source.step(direction).await;
                Ok(())
            }
            Self::Flush(cursor) => {
                cursor.step();
                Ok(())
            }
            Self::Tables(source) => source.step(direction, demand).await,
        }
    }

    /// Lets the source begin to read what the scan will need of it next.
    pub(crate) fn read_early(&mut self, direction: Direction, demand: &Demand<'_>) {
        if let Self::Tables(source) = self {
            source.read_early(direction, demand);
        }
    }

    /// Seeks without waiting; `false` asks for [`seek`](Self::seek).
    pub(crate) fn try_seek(&mut self, seek: Seek<'_>) -> bool {
        match self {
            Self::Memtable(source) => match seek {
                Seek::From(key, sequence) => source.try_seek(key, sequence),
                Seek::Before(key) => source.try_seek_before(key),
            },
            Self::Flush(_) => {
                assert!(matches!(seek, Seek::From([], _)), "a flush reads from the beginning");
                true
            }
            Self::Tables(source) => source.try_seek(seek),
        }
    }

    /// Does the seek that [`try_seek`](Self::try_seek) could not.
    pub(crate) async fn seek(&mut self, seek: Seek<'_>) -> Result<(), Error> {
        match self {
            Self::Memtable(source) => match seek {
                Seek::From(key, sequence) => source.seek(key, sequence).await,
                Seek::Before(key) => source.seek_before(key).await,
            },
            Self::Flush(_) => {}
            Self::Tables(source) => source.seek(seek).await?,
        }
        Ok(())
    }
}
