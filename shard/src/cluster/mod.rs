//! The work with other stores: messages, changes of members, and the calls of the coordinator.
//!
//! - `messages`, `message_checks`: how Raft messages leave, and which ones may arrive;
//! - `membership`, `leader_transfer`, `successors`: changes of a region's members and leader;
//! - `stale_peer`: how a removed peer finds out; `catch_up`: entries for stores that are behind;
//! - `hibernating_leaders`: confirms them without waking their regions;
//! - `system_region`, `link_calls`: the way to the coordinator, on this store or on another;
//! - `led_region`, `coordinator_host`, `id_floor`: the coordinator while this core runs it;
//! - `timestamps`, `formats`, `access`: the core's timestamps, stored formats and users;
//! - `own_client`, `pipe`: the store as a client of its cluster;
//! - `join_list`, `known_addresses`, `store_list`: where to find the other stores;
//! - `newcomers`: stores that are members of regions here before they are on this store's list.

pub(crate) mod access;
pub(crate) mod catch_up;
pub(crate) mod coordinator_host;
pub(crate) mod formats;
pub(crate) mod hibernating_leaders;
pub(crate) mod id_floor;
pub(crate) mod join_list;
pub(crate) mod known_addresses;
pub(crate) mod leader_transfer;
pub(crate) mod led_region;
pub(crate) mod link_calls;
pub(crate) mod membership;
pub(crate) mod message_checks;
mod messages;
pub(crate) mod newcomers;
pub(crate) mod own_client;
pub(crate) mod pipe;
pub(crate) mod stale_peer;
pub(crate) mod store_list;
mod successors;
pub(crate) mod system_region;
pub(crate) mod timestamps;

use crate::coordinator::CoordinatorSlot;
use crate::core::Core;
use crate::proposals::Proposer;
use crate::reads::Reads;
use catch_up::CatchUp;
use formats::FormatState;
use futures_util::lock::Mutex;
use id_floor::IdFloor;
use led_region::{LedRegion, MergeParticipant};
use own_client::LocalServer;
use pinion_runtime::Notify;
use pinion_types::CoreId;
use std::cell::OnceCell;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use timestamps::TimestampQueue;

/// A handle to a core's knowledge of its cluster, and to its calls of other stores.
#[derive(Clone)]
pub(crate) struct ClusterState(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    reads: Reads,
    proposer: Proposer,
    coordinator: CoordinatorSlot<LedRegion>,
    ids: IdFloor,
    timestamps: TimestampQueue,
    formats: FormatState,
    catch_up: CatchUp,
    /// Held while core 0 asks for the users, so that an older answer never replaces a newer one.
    asking_for_access: Mutex<()>,
    /// The scheduler should hear from this store before the next heartbeat is due. Used on core 0.
    news: Notify,
    /// Higher parts provide these two, and hold this part, so the references are weak.
    local_server: OnceCell<Weak<dyn LocalServer>>,
    merge_participant: OnceCell<Weak<dyn MergeParticipant>>,
}

impl Deref for ClusterState {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl ClusterState {
    pub(crate) fn new(core: &Core, reads: &Reads, proposer: &Proposer) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            reads: reads.clone(),
            proposer: proposer.clone(),
            coordinator: CoordinatorSlot::new(),
            ids: IdFloor::default(),
            timestamps: TimestampQueue::default(),
            formats: FormatState::default(),
            catch_up: CatchUp::default(),
            asking_for_access: Mutex::default(),
            news: Notify::default(),
            local_server: OnceCell::default(),
            merge_participant: OnceCell::default(),
        }))
    }

    pub(crate) fn coordinator_slot(&self) -> &CoordinatorSlot<LedRegion> {
        &self.coordinator
    }

    pub(crate) fn ids(&self) -> &IdFloor {
        &self.ids
    }

    pub(crate) fn catch_up(&self) -> &CatchUp {
        &self.catch_up
    }

    /// Makes core 0 send its next heartbeat at once.
    pub(crate) fn report_news(&self) {
        self.core.tell(CoreId(0), |cluster: &Self| cluster.news.notify());
    }

    /// Waits until a core of the store has news for the scheduler.
    pub(crate) fn until_news(&self) -> impl Future<Output = ()> {
        self.news.wait()
    }
}
