//! What a core knows of the [formats](crate::cluster::formats) that its cluster has adopted.

use crate::records::formats::FormatSet;
use futures_util::lock::Mutex;
use std::cell::Cell;

#[derive(Default)]
pub(crate) struct FormatState {
    /// Whether the settings let the core write zstd.
    pub(crate) has_zstd: Cell<bool>,
    /// The store may hold these formats: it has recorded them, and all its cores require them.
    pub(crate) adopted: Cell<FormatSet>,
    /// Held while core 0 records formats.
    pub(crate) recording: Mutex<()>,
}
