//! Finds out whether all stores know a feature, before a store writes something that needs it.
//!
//! The first store that needs the feature asks all others, and then tells them the result. So a
//! store that is down later holds nobody up. The result is kept in memory: a store that has
//! restarted is told again when it opens its links. It is asked then too, and that answer counts
//! if it is down when a feature is first needed.

use super::Transport;
use crate::records::formats::FormatSet;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::ClientError;
use pinion_capnp::link::{AskFeatures, Features};
use pinion_runtime::time::timeout;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// The features of this release.
const KNOWN: u64 = Features::LARGE_TXN_VALUES
    | Features::USERS
    | Features::LEASES
    | Features::LOG_ARCHIVE
    | Features::SNAPSHOT_WINDOW;
/// From this bit on, a store's features are the formats that it accepts.
const FORMATS_SHIFT: u32 = 32;
/// How long a store may take to answer. A client waits a second before it asks another store.
const ANSWER_MAX: Duration = Duration::from_millis(400);
/// Tries to reach a store that has just opened a link.
const TRIES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct KnownFeatures {
    /// The features that all stores know, as far as this core has found out.
    agreed: Cell<u64>,
    /// The last answer of each other store.
    by_store: RefCell<SmallMap<StoreId, u64>>,
}

impl Transport {
    /// Whether this core has already found out that all stores know `feature`.
    pub(crate) fn is_agreed(&self, feature: u64) -> bool {
        self.features.agreed.get() & feature != 0
    }

    /// Makes sure that all stores know `feature`. The error is a store that lacks it or is silent.
    pub(crate) async fn require_feature(&self, feature: u64) -> Result<(), StoreId> {
        if self.is_agreed(feature) {
            return Ok(());
        }
        let (mut answers, mut lacking) = (self.ask_all(), None);
        // A single store records nothing: a store of any release may still join it.
        if answers.is_empty() {
            return Ok(());
        }
        while let Some((store, answer)) = answers.next().await {
            let Features { known, agreed } = answer.unwrap_or_else(|| self.last_answer(store));
            if agreed & feature != 0 {
                self.agree(agreed);
                return Ok(());
            }
            if known & feature == 0 {
                lacking = Some(store);
            }
        }
        lacking.map_or(Ok(()), Err)?;
        self.agree(feature);
        self.ask_all().count().await;
        Ok(())
    }

    /// The formats that each other store accepts. A silent store counts with its last answer.
    pub(crate) async fn accepted_formats(&self) -> Vec<(StoreId, FormatSet)> {
        let accepted = self.ask_all().map(|(store, answer)| {
            let known = answer.unwrap_or_else(|| self.last_answer(store)).known;
            (store, FormatSet(known >> FORMATS_SHIFT))
        });
        accepted.collect().await
    }

    /// Answers the question of another store.
    pub(crate) fn answer_features(&self, question: AskFeatures, accepted: FormatSet) -> Features {
        if self.links.lacks_frames() {
            return Features::default();
        }
        self.agree(question.agreed);
        let known = KNOWN | (accepted.0 << FORMATS_SHIFT);
        Features { known, agreed: self.features.agreed.get() }
    }

    /// Exchanges features with a store that has opened a link, because it may have restarted.
    pub(crate) fn exchange_features(&self, store: StoreId, from_core: CoreId) {
        if self.features.agreed.get() == 0 && from_core != CoreId(0) {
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

    fn ask_all(&self) -> FuturesUnordered<impl Future<Output = (StoreId, Option<Features>)>> {
        let stores = self.stores.others().into_iter().filter(|store| !self.stores.has_left(*store));
        stores.map(|store| async move { (store, self.ask(store).await) }).collect()
    }

    /// Asks a store, and notes its features on every core. `None` if it does not answer.
    async fn ask(&self, store: StoreId) -> Option<Features> {
        let link = self.link(store)?;
        let question = AskFeatures { agreed: self.features.agreed.get() };
        let answer = match timeout(ANSWER_MAX, link.ask(&question)).await? {
            Err(ClientError::Unimplemented(_)) => Features::default(),
            answer => answer.ok()?,
        };
        let known = answer.known;
        if known != self.last_answer(store).known {
            self.on_all_cores(move |it| _ = it.features.by_store.borrow_mut().insert(store, known));
        }
        Some(answer)
    }

    /// A store that has never answered counts as one without features.
    fn last_answer(&self, store: StoreId) -> Features {
        let known = self.features.by_store.borrow().get(&store).copied().unwrap_or_default();
        Features { known, agreed: 0 }
    }

    /// Notes on every core that all stores know these features.
    fn agree(&self, features: u64) {
        if features & KNOWN & !self.features.agreed.get() != 0 {
            self.on_all_cores(move |it| it.features.agreed.update(|all| all | (features & KNOWN)));
        }
    }
}
