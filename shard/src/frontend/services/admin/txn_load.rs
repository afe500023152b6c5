//! The part of a store's load that is about transactions and forwarded calls.

use crate::frontend::Frontend;
use pinion_capnp::admin::{ContendedKey, StoreLoad, TxnCounts};

/// The answers of all cores, in their order; `None` for a core that has stalled.
pub(super) struct TxnLoad(Vec<Option<CoreAnswer>>);

struct CoreAnswer {
    counts: TxnCounts,
    forwarded: u64,
    contended_keys: Vec<ContendedKey>,
}

impl TxnLoad {
    pub(super) async fn of(frontend: &Frontend) -> Self {
        let answer = |frontend: &Frontend| CoreAnswer {
            counts: frontend.core.metrics().txns().counts(),
            forwarded: frontend.forwarding.forwarded(),
            contended_keys: frontend.core.metrics().txns().contended_keys(),
        };
        Self(frontend.core.ask_cores(answer).await)
    }

    pub(super) fn add_to(self, load: &mut StoreLoad) {
        let mut keys = Vec::new();
        for (core, answer) in load.cores.iter_mut().zip(self.0) {
            let Some(answer) = answer else { continue };
            core.transactions = Some(answer.counts);
            core.forwarded = answer.forwarded;
            keys.extend(answer.contended_keys);
        }
        load.contended_keys = ContendedKey::ranked(keys, ContendedKey::COUNT_MAX);
    }
}
