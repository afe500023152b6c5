//! The features, and how many calls measure each.

use crate::clients::Size;
use clap::ValueEnum;
use std::fmt::{self, Display};

/// The keys of a measuring program's batch.
const BATCH_KEYS: usize = 32;
/// A run with fewer callers makes the calls of so many, so that it is not too short.
const CALLERS_MIN: usize = 4;

/// The names are the operations of benches/clients/README.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Feature {
    Get,
    Put,
    BatchGet,
    BatchPut,
    Scan,
    Export,
    Swap,
    DeleteRange,
    Transaction,
    Watch,
    Lock,
}

/// The calls of one measurement.
#[derive(Clone, Copy)]
pub(super) struct Work {
    pub(super) feature: Feature,
    pub(super) in_flight: usize,
    pub(super) calls: usize,
}

/// The keys of a store. They fit in its memory, and one scan of them outweighs a command's start.
pub(super) fn key_count(size: Size) -> usize {
    match size {
        Size::Small => 65_536,
        Size::Large => 256,
    }
}

impl Feature {
    pub(super) fn has_values(self) -> bool {
        !matches!(self, Self::DeleteRange | Self::Lock)
    }

    pub(super) fn in_flight(self) -> usize {
        match self {
            Self::Scan | Self::Export => 1,
            Self::BatchGet | Self::BatchPut => 4,
            _ => 64,
        }
    }

    pub(super) fn keys_in_call(self, key_count: usize) -> usize {
        match self {
            Self::Scan | Self::Export => key_count,
            Self::BatchGet | Self::BatchPut => BATCH_KEYS,
            _ => 1,
        }
    }

    pub(super) fn work(self, size: Size, in_flight: usize) -> Work {
        let (small, large) = match self {
            Self::Get | Self::BatchGet => (500, 16),
            Self::Put | Self::BatchPut | Self::Watch => (250, 8),
            Self::Swap => (150, 8),
            Self::Transaction => (60, 4),
            Self::DeleteRange | Self::Lock => (15, 15),
            Self::Scan | Self::Export => (1, 1),
        };
        let calls_each = if size == Size::Small { small } else { large };
        Work { feature: self, in_flight, calls: calls_each * in_flight.max(CALLERS_MIN) }
    }
}

impl Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
