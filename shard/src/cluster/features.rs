//! Finds out whether all stores know a feature, before a store writes something that needs it.
//!
//! The first store that needs the feature asks all others, and then tells them the result. So a
//! store that is down later holds nobody up. The result is kept in memory: a store that has
//! restarted is told again when it opens its links. It is asked then too, and that answer counts
//! if it is down when a feature is first needed.

use crate::cluster::formats::StoreFormats;
use crate::core::Shard;
use crate::records::formats::FormatSet;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use pinion_capnp::ClientError;
use pinion_capnp::link::{AskFeatures, Features};
use pinion_runtime::time::timeout;
use pinion_types::{CoreId, StoreId};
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
const REMINDERS_MAX: usize = 10;

/// Makes sure that all stores know `feature`. The error is a store that lacks it or is silent.
pub(crate) async fn require(shard: &Shard, feature: u64) -> Result<(), StoreId> {
    if shard.0.links.agreed_features.get() & feature != 0 {
        return Ok(());
    }
    let (mut answers, mut lacking) = (ask_all(shard), None);
    // A store that is alone may get company of any release.
    if answers.is_empty() {
        return Ok(());
    }
    while let Some((store, answer)) = answers.next().await {
        let Features { known, agreed } = answer.unwrap_or_else(|| last_answer(shard, store));
        if agreed & feature != 0 {
            agree(shard, agreed);
            return Ok(());
        }
        if known & feature == 0 {
            lacking = Some(store);
        }
    }
    lacking.map_or(Ok(()), Err)?;
    agree(shard, feature);
    ask_all(shard).count().await;
    Ok(())
}

/// The formats that each other store accepts. A silent store counts with its last answer.
pub(crate) async fn accepted_formats(shard: &Shard) -> Vec<(StoreId, FormatSet)> {
    let accepted = ask_all(shard).map(|(store, answer)| {
        let known = answer.unwrap_or_else(|| last_answer(shard, store)).known;
        (store, FormatSet(known >> FORMATS_SHIFT))
    });
    accepted.collect().await
}

/// Answers the question of another store.
pub(crate) fn answer(shard: &Shard, AskFeatures { agreed }: AskFeatures) -> Features {
    if shard.0.links.lacks_frames.get() {
        return Features::default();
    }
    agree(shard, agreed);
    let known = KNOWN | (StoreFormats(shard).accepted().0 << FORMATS_SHIFT);
    Features { known, agreed: shard.0.links.agreed_features.get() }
}

/// Tells a store that has opened a link what all stores know, and learns what it knows. It may have
/// restarted.
pub(crate) fn remind(shard: &Shard, store: StoreId, from_core: CoreId) {
    if shard.0.links.agreed_features.get() == 0 && from_core != CoreId(0) {
        return;
    }
    let shard = shard.clone();
    pinion_runtime::spawn(async move {
        for _ in 0..REMINDERS_MAX {
            if ask(&shard, store).await.is_some() {
                return;
            }
            pinion_runtime::sleep(ANSWER_MAX).await;
        }
    });
}

fn ask_all(shard: &Shard) -> FuturesUnordered<impl Future<Output = (StoreId, Option<Features>)>> {
    let links = &shard.0.links;
    let stores = links.stores().into_iter().filter(|store| !links.has_left(*store));
    stores.map(|store| async move { (store, ask(shard, store).await) }).collect()
}

/// Asks a store, and notes its features on every core. `None` if it does not answer.
async fn ask(shard: &Shard, store: StoreId) -> Option<Features> {
    let link = shard.link(store)?;
    let question = AskFeatures { agreed: shard.0.links.agreed_features.get() };
    let answer = match timeout(ANSWER_MAX, link.ask(&question)).await? {
        Err(ClientError::Unimplemented(_)) => Features::default(),
        answer => answer.ok()?,
    };
    let known = answer.known;
    if known != last_answer(shard, store).known {
        let note = move |shard: &Shard| {
            shard.0.links.known_features.borrow_mut().insert(store, known);
        };
        note(shard);
        shard.tell_others(note);
    }
    Some(answer)
}

/// A store that has never answered counts as one without features.
fn last_answer(shard: &Shard, store: StoreId) -> Features {
    let known = shard.0.links.known_features.borrow().get(&store).copied().unwrap_or_default();
    Features { known, agreed: 0 }
}

/// Notes on every core that all stores know these features.
fn agree(shard: &Shard, features: u64) {
    if features & KNOWN & !shard.0.links.agreed_features.get() != 0 {
        let note = move |shard: &Shard| {
            shard.0.links.agreed_features.update(|agreed| agreed | (features & KNOWN));
        };
        note(shard);
        shard.tell_others(note);
    }
}
