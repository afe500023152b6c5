//! What a core knows of the [formats](crate::cluster::formats) that its cluster has adopted.

use crate::options::FormatChoice;
use crate::records::formats::FormatSet;
use futures_util::lock::Mutex;
use pinion_types::StoreId;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(crate) struct FormatState {
    pub(crate) choice: Cell<FormatChoice>,
    /// The core's links connect only to stores that have recorded these formats.
    pub(crate) required: Cell<FormatSet>,
    /// The store may hold these formats: it has recorded them, and all its cores require them.
    pub(crate) adopted: Cell<FormatSet>,
    /// What each other store had recorded when the core last connected to it.
    pub(crate) of_others: RefCell<BTreeMap<StoreId, FormatSet>>,
    /// The stores that the log has named as too old.
    pub(crate) outdated: RefCell<BTreeSet<StoreId>>,
    /// The formats that the log has named as not accepted by a store.
    pub(crate) held_back: Cell<FormatSet>,
    /// Held while core 0 records formats.
    pub(crate) recording: Mutex<()>,
    /// Held while the leader of the system region adopts formats, or lets an older store join.
    pub(crate) deciding: Mutex<()>,
    /// Set by tests: the core answers like one of a release without these formats.
    pub(crate) are_unknown: Cell<bool>,
}
