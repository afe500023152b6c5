//! The gateway's client. It connects when the first call needs it.

use crate::cluster::own_client;
use crate::core::Core;
use crate::frontend::gateway::Gateway;
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, Shared};
use pinion_capnp::Context;
use pinion_client::{Cluster, Refusal, StoreId};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, spawn};
use pinion_types::RegionId;
use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long a call may take whose caller sets no limit.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a single transactional call may take. A write keeps its permit beyond its connection.
pub(crate) const CALL_TIMEOUT_MAX: Duration = Duration::from_mins(1);
/// The answer to a call that has found no way to its leader. Nothing was done.
pub(crate) const NO_ROUTE: Refusal =
    Refusal::ServerBusy { retry_after: Duration::from_millis(100) };

/// How much longer a read with this timeout may take because it waits for budget. The default
/// timeout is for the leaders alone: a caller that reads slowly has set none.
pub(crate) fn extension_of(timeout: Option<Duration>) -> Duration {
    if timeout.is_some() { Duration::ZERO } else { CALL_TIMEOUT_MAX.saturating_sub(TIMEOUT) }
}

#[derive(Default)]
pub(crate) struct LazyClient {
    is_low_priority: bool,
    cluster: RefCell<Option<Cluster>>,
    /// A task connects, because each of the calls that wait for it may give up before it is done.
    connecting: RefCell<Option<Shared<LocalBoxFuture<'static, ()>>>>,
}

impl LazyClient {
    pub(crate) fn of_low_priority() -> Self {
        Self { is_low_priority: true, ..Self::default() }
    }

    /// The client, if it connects before the deadline.
    pub(crate) async fn get(
        self: &Rc<Self>,
        gateway: &Gateway,
        deadline: Option<Instant>,
    ) -> Result<Cluster, Refusal> {
        if let Some(cluster) = self.connected(&gateway.core) {
            return Ok(cluster);
        }
        let connect = || spawn(self.clone().connect(gateway.clone())).boxed_local().shared();
        let connecting = self.connecting.borrow_mut().get_or_insert_with(connect).clone();
        let patience = deadline.map_or(TIMEOUT, |deadline| deadline.since(now()).min(TIMEOUT));
        Box::pin(timeout(patience, connecting)).await;
        self.connected(&gateway.core).ok_or(NO_ROUTE)
    }

    pub(crate) fn connected(&self, core: &Core) -> Option<Cluster> {
        self.borrow(core).map(|cluster| cluster.clone())
    }

    /// The cluster gets a new id when it goes on without a majority, and then needs a new client.
    #[inline]
    pub(crate) fn borrow(&self, core: &Core) -> Option<Ref<'_, Cluster>> {
        let cluster = Ref::filter_map(self.cluster.borrow(), Option::as_ref).ok()?;
        (cluster.id() == core.cluster_id()).then_some(cluster)
    }

    /// The leader and the context of a stored key's region, if the client knows them.
    pub(crate) fn known_region(&self, core: &Core, stored: &[u8]) -> Option<(StoreId, Context)> {
        let (store, region) = self.borrow(core)?.known_leader(stored)?;
        Some((store, region.context()))
    }

    /// The region of a stored key, for the log. It is 0 if neither the client nor the store knows.
    pub(crate) fn region_of(&self, core: &Core, stored_key: &[u8]) -> RegionId {
        let known = self.known_region(core, stored_key).map(|(_, context)| context.region);
        known.or_else(|| Some(core.router().find(stored_key)?.region.id)).unwrap_or_default()
    }

    pub(crate) fn known_leader(&self, stored: &[u8]) -> Option<StoreId> {
        Some(self.cluster.borrow().as_ref()?.known_leader(stored)?.0)
    }

    async fn connect(self: Rc<Self>, gateway: Gateway) {
        match own_client::connect_with_priority(&gateway.cluster, self.is_low_priority).await {
            Ok(cluster) => {
                cluster.limit_batch_get_bytes(pinion_capnp::raw::VALUES_BYTES_MAX);
                own_client::refuse_when_cut_off(&gateway.cluster, &cluster);
                *self.cluster.borrow_mut() = Some(cluster);
            }
            Err(error) => log::debug!("the gateway cannot connect: {error}"),
        }
        self.connecting.take();
    }
}
