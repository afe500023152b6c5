//! The part of a store's load that is about transactions and forwarded calls.

use crate::frontend::services::CoreServices;
use pinion_capnp::admin::{ContendedKey, StoreLoad, TxnCounts};

/// The answers of all cores, in their order; `None` for a core that has stalled.
pub(super) struct TxnLoad(Vec<Option<CoreAnswer>>);

struct CoreAnswer {
    counts: TxnCounts,
    forwarded: u64,
    contended_keys: Vec<ContendedKey>,
}

impl TxnLoad {
    pub(super) async fn of(services: &CoreServices) -> Self {
        let answer = |services: &CoreServices| CoreAnswer {
            counts: services.core.metrics().txns().counts(),
            forwarded: services.gateway.forwarding().forwarded(),
            contended_keys: services.core.metrics().txns().contended_keys(),
        };
        Self(services.core.ask_cores(answer).await)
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
