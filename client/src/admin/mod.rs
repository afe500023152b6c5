//! The calls of an administrator. Each goes to a store that can answer it: the one that it is
//! about, the leader of its region, or the leader of the system region.

mod connections;
mod health;
mod merge;
mod recover;
mod regions;
mod route;
mod time;
mod usage;

pub use health::Verdict;
pub(crate) use recover::Survivors;
pub use recover::{RegionRemains, Remains, uncovered_ranges};

use crate::call::Calls;
use crate::routing::Router;
use crate::txn::TxnClient;
use crate::{Error, StoreId};
use pinion_capnp::admin::{self, AskSecurity, ChangeRules, Rule, RuleCheck, SecurityState};
use pinion_capnp::interface::Method;
use pinion_capnp::{Client as Connection, ClientError, Refusal, StoreInfo, StoreRecord};
use pinion_runtime::now;
use std::time::Duration;

/// How long a store may take to answer a question about itself.
const INFO_MAX: Duration = Duration::from_secs(2);

/// Makes the calls of an administrator. It keeps nothing between them, so it borrows its parts.
pub(crate) struct AdminClient<'a> {
    router: &'a Router,
    calls: &'a Calls,
    txns: &'a TxnClient,
}

impl<'a> AdminClient<'a> {
    pub(crate) fn new(txns: &'a TxnClient) -> Self {
        Self { router: txns.router(), calls: txns.calls(), txns }
    }

    /// Asks a store for its id, version and uptime.
    pub(crate) async fn store(&self, store: StoreId) -> Result<StoreInfo, Error> {
        self.ask_store(store, &admin::Info).await
    }

    pub(crate) async fn ask_store<C: Method<admin::Admin>>(
        &self,
        store: StoreId,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let connection = self.router.store_connection(store).await.map_err(Error::Failed)?;
        let info = self.router.timer().until(now() + INFO_MAX, connection.ask(call)).await;
        info.unwrap_or(Err(ClientError::TimedOut(INFO_MAX))).map_err(Error::Failed)
    }

    /// Takes a store out of the cluster: its peers move to other stores, as far as there are any.
    pub(crate) async fn remove_store(&self, store: StoreId) -> Result<(), Error> {
        self.check_removal(store).await?;
        let leave = admin::Announce { store, leaves: true, ..Default::default() };
        // The call is idempotent, so it may be repeated.
        self.administer(true, &leave).await
    }

    /// Fails if the store is unknown, or if no other store of the cluster answers.
    pub(crate) async fn check_removal(&self, store: StoreId) -> Result<(), Error> {
        let known = self.router.stores().await?;
        if !known.iter().any(|record| record.id == store) {
            return Err(Error::NoSuchStore(store));
        }
        let stays = |record: &&StoreRecord| record.id != store && !record.addresses.is_empty();
        let mut reason = "is the cluster's only one";
        for other in known.iter().filter(stays) {
            if self.store(other.id).await.is_ok() {
                return Ok(());
            }
            reason = "stays, because no other store of the cluster answers";
        }
        Err(Refusal::invalid(format!("store {store} {reason}")).into())
    }

    /// Changes the scheduler's rules for ranges of keys, if that is asked for.
    pub(crate) async fn rules(&self, change: ChangeRules) -> Result<Vec<Rule>, Error> {
        self.administer(!matches!(change, ChangeRules::None), &change).await
    }

    /// The rules, and the stores that have to meet them: see [`RuleCheck::unmet`].
    pub(crate) async fn rule_check(&self) -> Result<RuleCheck, Error> {
        let mut check = RuleCheck::default();
        check.rules = self.rules(ChangeRules::None).await?;
        let ask = async |connection: &Connection| {
            Ok((connection.ask(&admin::AskScheduler).await?, connection.ask(&admin::Info).await?))
        };
        let (state, info) = self.calls.at_system_region(ask).await?;
        check.settings.replicas = info.replicas.into();
        let stores = state.stores.into_iter();
        let homes = stores.filter(|there| there.state == "serving" && there.condition != "down");
        check.stores = homes.map(|there| (there.store, there.labels)).collect();
        Ok(check)
    }

    /// Makes a call of `Admin` at the system region; see [`Calls::change_at_system_region`].
    pub(crate) async fn administer<C: Method<admin::Admin>>(
        &self,
        is_change: bool,
        call: &C,
    ) -> Result<C::Answer, Error> {
        self.calls.change_at_system_region(is_change, async |it| it.ask(call).await).await
    }

    /// Lets a store read its file of settings again. Returns the outcome as JSON.
    pub(crate) async fn reload(&self, store: StoreId, dry_run: bool) -> Result<String, Error> {
        let connection = self.router.store_connection(store).await.map_err(Error::Failed)?;
        let connection = connection.with_timeout(self.calls.timeout());
        Ok(connection.ask(&admin::Reload { dry_run }).await.map_err(Error::Failed)?.0)
    }

    /// How a store is secured.
    pub(crate) async fn security(&self, store: StoreId) -> Result<SecurityState, Error> {
        let ask = async {
            let connection = self.router.store_connection(store).await?;
            connection.with_timeout(self.calls.timeout()).ask(&AskSecurity).await
        };
        ask.await.map_err(Error::from_failed)
    }
}
