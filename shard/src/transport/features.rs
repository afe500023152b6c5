//! Asks the other stores which formats they read, before the cluster adopts one.
//!
//! A store is also asked when it opens its links, because it may have restarted with another
//! release. That answer counts if the store is down when a format is first needed.

use super::Transport;
use crate::records::formats::FormatSet;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp_server::link::AskFeatures;
use pinion_runtime::time::timeout;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::time::Duration;

/// How long a store may take to answer. A client waits a second before it asks another store.
const ANSWER_MAX: Duration = Duration::from_millis(400);
/// Tries to reach a store that has just opened a link.
const TRIES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct KnownFeatures {
    /// The last answer of each other store.
    by_store: RefCell<SmallMap<StoreId, FormatSet>>,
}

impl Transport {
    /// The formats that each other store accepts. A silent store counts with its last answer.
    pub(crate) async fn accepted_formats(&self) -> Vec<(StoreId, FormatSet)> {
        let ask = async |store| {
            let answer = self.ask(store).await;
            (store, answer.unwrap_or_else(|| self.last_answer(store)))
        };
        self.other_members().map(ask).collect::<FuturesUnordered<_>>().collect().await
    }

    /// Whether the last answer of each other store has these formats.
    pub(crate) fn have_all_reported(&self, formats: FormatSet) -> bool {
        self.other_members().all(|store| self.last_answer(store).contains(formats))
    }

    fn other_members(&self) -> impl Iterator<Item = StoreId> {
        self.stores.others().into_iter().filter(|store| !self.stores.has_left(*store))
    }

    /// Asks a store that has opened a link. One link of each start is enough: that of core 0.
    pub(crate) fn refresh_features(&self, store: StoreId, from_core: CoreId) {
        if from_core != CoreId(0) {
            return;
        }
        self.spawn(async move |transport| {
            for _ in 0..TRIES_MAX {
                if transport.ask(store).await.is_some() {
                    return;
                }
                pinion_runtime::sleep(ANSWER_MAX).await;
            }
        });
    }

    /// Asks a store, and notes its answer on every core. `None` if it does not answer.
    async fn ask(&self, store: StoreId) -> Option<FormatSet> {
        let link = self.link(store)?;
        let known = FormatSet(timeout(ANSWER_MAX, link.ask(&AskFeatures)).await?.ok()?.formats);
        if known != self.last_answer(store) {
            self.on_all_cores(move |it| _ = it.features.by_store.borrow_mut().insert(store, known));
        }
        Some(known)
    }

    /// A store that has never answered counts as one without formats.
    fn last_answer(&self, store: StoreId) -> FormatSet {
        self.features.by_store.borrow().get(&store).copied().unwrap_or_default()
    }
}
