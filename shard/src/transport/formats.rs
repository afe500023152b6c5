//! Allows links only between stores that have recorded the cluster's
//! [formats](crate::cluster::formats).

use super::Transport;
use crate::records::formats::FormatSet;
use pinion_capnp::ClientError;
use pinion_capnp_server::link::{LinkClient, RecordFormats};
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{CoreId, Refusal, StoreId};
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(super) struct LinkFormats {
    required: Cell<FormatSet>,
    /// What each other store had recorded when the core last connected to it.
    of_others: RefCell<SmallMap<StoreId, FormatSet>>,
    /// The stores that the log has named as too old.
    outdated: RefCell<SmallSet<StoreId>>,
}

impl Transport {
    pub(crate) fn required_formats(&self) -> FormatSet {
        self.formats.required.get()
    }

    /// Requires further formats, and ends the connections to stores that have not recorded them.
    pub(crate) fn require_formats(&self, formats: FormatSet) {
        self.formats.required.update(|required| required | formats);
        for (store, recorded) in &*self.formats.of_others.borrow() {
            if !recorded.contains(formats) {
                self.links.reconnect(*store);
            }
        }
    }

    /// Makes sure that the store at the other end of a new connection has recorded the formats.
    pub(super) async fn share_formats(
        &self,
        store: StoreId,
        link: &LinkClient,
    ) -> Result<(), ClientError> {
        let mut recorded = FormatSet(link.formats());
        // The set may grow during a call, but only once for each format.
        while !recorded.contains(self.formats.required.get()) {
            let required = self.formats.required.get();
            link.ask(&RecordFormats(required.0)).await?;
            recorded = recorded | required;
        }
        self.formats.of_others.borrow_mut().insert(store, recorded);
        Ok(())
    }

    /// Refuses the link of a store that is too old. The scheduler then finds that store down.
    pub(crate) fn check_formats(&self, store: StoreId, known: FormatSet) -> Result<(), Refusal> {
        let lacking = (FormatSet::OLDEST_PEER | self.formats.required.get()) - known;
        if lacking == FormatSet::NONE {
            self.formats.outdated.borrow_mut().remove(&store);
            return Ok(());
        }
        let text = too_old(&format!("store {store}"), lacking);
        if self.core == CoreId(0) && self.formats.outdated.borrow_mut().insert(store) {
            log::warn!("{text}");
        }
        Err(Refusal::invalid(text))
    }
}

/// Why a store is refused.
pub(crate) fn too_old(store: &str, lacking: FormatSet) -> String {
    format!(
        "{store} is too old to run beside version {}, because it lacks formats ({lacking}): \
         upgrade it",
        env!("CARGO_PKG_VERSION")
    )
}
