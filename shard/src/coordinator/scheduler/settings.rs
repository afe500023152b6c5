//! All settings of the cluster under one set of names, and the options of rules.

use crate::coordinator::formats::FOUNDED_WITH_ZSTD;
use crate::coordinator::oracle::damaged;
use crate::coordinator::scheduler::RETRY_AFTER;
use crate::core::Shard;
use crate::records::metadata;
use crate::replica::Peer;
use bytes::Bytes;
use pinion_capnp::admin::RuleOptions;
use pinion_capnp::system_records::{SystemRecord, UnsplitRules};
use pinion_scheduler::Settings;
use pinion_scheduler::settings::{MoreSettings, SettingError};
use pinion_types::Refusal;
use std::rc::Rc;

/// The settings of the cluster.
pub(crate) struct AllSettings {
    pub(crate) first: Settings,
    pub(crate) more: MoreSettings,
}

impl AllSettings {
    /// The settings while none is set. `peer` leads the system region.
    pub(crate) async fn defaults(shard: &Shard, peer: &Rc<Peer>) -> Result<Self, Refusal> {
        let mut more = MoreSettings::default();
        more.splits_raw = shard.read_metadata(peer, &metadata::founding_key()).await?.is_some();
        Ok(Self { first: shard.own_settings(), more })
    }

    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        self.first.get(name).or_else(|| self.more.get(name))
    }

    pub(crate) fn set(&mut self, name: &str, value: u64) -> Result<(), SettingError> {
        match self.first.get(name) {
            Some(_) => self.first.set(name, value),
            None => self.more.set(name, value),
        }
    }
}

/// Records that the cluster has known splits by load and zstd from its first start on.
pub(crate) async fn note_founding(shard: &Shard, peer: &Rc<Peer>) -> Result<(), Refusal> {
    let age = if shard.0.formats.are_unknown.get() { 1 } else { FOUNDED_WITH_ZSTD };
    shard.swap(peer, metadata::founding_key(), None, Bytes::from(vec![age])).await.map(drop)
}

/// The rules that forbid splits by load, from the record of all rules.
pub(crate) fn unsplit_rules(record: Option<&[u8]>) -> Result<UnsplitRules, Refusal> {
    UnsplitRules::decode(record).map_err(|error| damaged(&error))
}

/// Sets the options of a rule, if one is named. Returns those of all rules.
pub(crate) async fn change_rule_options(
    shard: &Shard,
    peer: &Rc<Peer>,
    RuleOptions { name, no_split_by_load, .. }: RuleOptions,
) -> Result<Vec<RuleOptions>, Refusal> {
    let (there, rules) = shard.read_rules(peer).await?;
    if !name.is_empty() && rules.iter().all(|rule| rule.name != name) {
        return Err(Refusal::invalid(format!("there is no rule {name}")));
    }
    let mut unsplit = unsplit_rules(there.as_deref())?;
    let is_changed = !name.is_empty()
        && if no_split_by_load { unsplit.0.insert(name) } else { unsplit.0.remove(&name) };
    if is_changed {
        let new = unsplit.encode_over(there.as_deref()).map_err(|error| damaged(&error))?;
        if !shard.swap(peer, metadata::rules_key(), there, new).await? {
            return Err(Refusal::ServerBusy { retry_after: RETRY_AFTER });
        }
        log::info!("the rules that forbid splits by load are {:?}", unsplit.0);
        shard.stores_have_changed();
    }
    let options = |name| RuleOptions::new(name).split_by_load(!unsplit.0.contains(name));
    Ok(rules.iter().map(|rule| options(&rule.name)).collect())
}
