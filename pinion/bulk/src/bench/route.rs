//! The way that the calls of a run take to the leaders of their regions.

use super::Interface;
use super::plan::Plan;
use pinion_client::Cluster;

#[derive(Clone, Copy)]
pub(super) enum Route {
    Direct,
    ThroughStore,
    /// The client may not run transactions, because its user has the right to only some prefixes.
    PrefixUser,
}

impl Route {
    pub(super) fn new(plan: &Plan, cluster: &Cluster) -> Self {
        if plan.options.through_store {
            Self::ThroughStore
        } else if plan.interface == Interface::Txn && cluster.is_confined() {
            Self::PrefixUser
        } else {
            Self::Direct
        }
    }

    /// The name in a summary.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::ThroughStore => "through-store",
            Self::PrefixUser => "prefix-user",
        }
    }

    /// The meaning of the name, for people.
    pub(super) fn text(self) -> &'static str {
        match self {
            Self::Direct => "to the leaders of the regions, as the Rust client",
            Self::ThroughStore => "through one store, as a thin client",
            Self::PrefixUser => "through a store, as the Rust client of a user with prefixes",
        }
    }
}
