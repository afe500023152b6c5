//! The state that all parts of a core share, and the messages between the cores of a store.
//!
//! - `regions`, `router`, `peers`, `describe`: the peers of the core, and the core of each region;
//! - `survey`: facts about the peers, for periodic work;
//! - `work_queue`: the work that waits for the core's loop;
//! - `mailbox`: calls from one core to another;
//! - `transport_events`: the reports of the transport;
//! - `admission`, `checks`, `quotas`: which calls may run;
//! - `live`: the limits and rates that change while the core runs;
//! - `metrics`, `waits`, `slow_calls`, `fallbacks`: the counters and timings of calls;
//! - `txn_metrics`, `contention`, `recent`: those of transactions, and their contended keys;
//! - `shutdown`, `failure`: the end of a core or a peer.

pub(crate) mod admission;
pub mod checks;
mod contention;
mod describe;
mod failure;
mod fallbacks;
pub(crate) mod live;
pub(crate) mod mailbox;
pub(crate) mod metrics;
mod peers;
pub(crate) mod quotas;
pub(crate) mod recent;
pub(crate) mod regions;
pub(crate) mod router;
pub(crate) mod shutdown;
pub(crate) mod slow_calls;
pub(crate) mod survey;
mod transport_events;
pub(crate) mod txn_metrics;
pub(crate) mod waits;
mod work_queue;

use crate::options::ShardLimits;
use crate::repair::state::Repair;
use crate::transport::Transport;
use admission::Admission;
use live::LiveState;
use mailbox::{Mailbox, Message};
use metrics::Metrics;
use pinion_engine::Engine;
use pinion_runtime::DeadlineTimer;
use pinion_runtime::mailbox::Sender;
use pinion_security::{Credentials, Gate};
use pinion_types::{CoreId, StoreId};
use regions::Regions;
use shutdown::Shutdown;
use std::any::Any;
use std::ops::Deref;
use std::rc::{Rc, Weak};
use std::time::Duration;
use transport_events::WakeQueue;
use work_queue::WorkQueue;

/// How long a caller should wait if the core is busy.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(20);

/// A handle to the regions, the storage and the transport of one core. Every other part has one.
#[derive(Clone)]
pub(crate) struct Core(Rc<Inner>);

pub(crate) struct Inner {
    id: CoreId,
    store: StoreId,
    engine: Engine,
    limits: ShardLimits,
    live: LiveState,
    admission: Admission,
    regions: Regions,
    repair: Repair,
    work_queue: WorkQueue,
    mailbox: Mailbox,
    transport: Transport,
    wake_queue: WakeQueue,
    gate: Option<Gate>,
    /// Ends the calls whose time is over.
    timer: DeadlineTimer,
    metrics: Metrics,
    shutdown: Shutdown,
}

/// The values that a start has found for a core.
pub(crate) struct CoreSetup {
    pub(crate) id: CoreId,
    pub(crate) store: StoreId,
    pub(crate) cluster: u64,
    pub(crate) engine: Engine,
    pub(crate) limits: ShardLimits,
    pub(crate) mailbox: Sender<Message>,
    pub(crate) regions: Regions,
    pub(crate) repair: Repair,
    pub(crate) gate: Option<Gate>,
}

impl Deref for Core {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Core {
    /// `receivers` are the parts that get this core's messages.
    pub(crate) fn new(setup: CoreSetup, receivers: Weak<dyn Any>) -> Self {
        let roster = setup.regions.roster().clone();
        roster.cluster.set(setup.cluster);
        let report_to = |core| move |event| transport_events::handle(&core, event);
        Self(Rc::new_cyclic(|this: &Weak<Inner>| Inner {
            id: setup.id,
            store: setup.store,
            engine: setup.engine,
            limits: setup.limits,
            live: LiveState::new(&setup.limits),
            admission: Admission::new(setup.limits.admission),
            regions: setup.regions,
            repair: setup.repair,
            work_queue: WorkQueue::default(),
            mailbox: Mailbox::new(setup.mailbox, receivers),
            transport: Transport::new(
                (setup.cluster, setup.store, setup.id),
                (credentials_of(setup.gate.as_ref()), setup.gate.clone()),
                roster,
                this.clone(),
                report_to(this.clone()),
            ),
            wake_queue: WakeQueue::default(),
            gate: setup.gate,
            timer: DeadlineTimer::default(),
            metrics: Metrics::default(),
            shutdown: Shutdown::default(),
        }))
    }

    pub(crate) fn id(&self) -> CoreId {
        self.id
    }

    pub(crate) fn store(&self) -> StoreId {
        self.store
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.transport.cluster()
    }

    /// The store's gate, if it checks its callers.
    pub(crate) fn gate(&self) -> Option<&Gate> {
        self.gate.as_ref()
    }

    /// The credentials with which the store connects.
    pub(crate) fn credentials(&self) -> Credentials {
        credentials_of(self.gate())
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.engine
    }

    pub(crate) fn limits(&self) -> &ShardLimits {
        &self.limits
    }

    pub(crate) fn live(&self) -> &LiveState {
        &self.live
    }

    pub(crate) fn admission(&self) -> &Admission {
        &self.admission
    }

    pub(crate) fn regions(&self) -> &Regions {
        &self.regions
    }

    pub(crate) fn repair(&self) -> &Repair {
        &self.repair
    }

    pub(crate) fn work_queue(&self) -> &WorkQueue {
        &self.work_queue
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    pub(crate) fn timer(&self) -> &DeadlineTimer {
        &self.timer
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }
}

fn credentials_of(gate: Option<&Gate>) -> Credentials {
    gate.map(Gate::credentials).cloned().unwrap_or_default().routing()
}
