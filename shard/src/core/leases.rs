//! What a core keeps of leases while it leads the system region.

use pinion_client::Cluster;
use pinion_runtime::Notify;
use pinion_runtime::mailbox::oneshot;
use pinion_txn::lease::LeaseId;
use pinion_txn::lease::record::Grant;
use pinion_txn::lease::table::LeaseTable;
use pinion_types::{Refusal, Term};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Weak;

/// A grant that is not written yet, and its caller.
pub(crate) type Granting = (LeaseId, Grant, oneshot::Sender<Result<(), Refusal>>);

#[derive(Default)]
pub(crate) struct LeaseKeeping {
    /// The keeper, once it has read all leases. Its task owns it.
    pub(crate) present: RefCell<Weak<Keeper>>,
    /// Counts the requests for a new keeper.
    pub(crate) generation: Cell<u64>,
    /// A caller waits for a keeper.
    pub(crate) wanted: Notify,
    pub(crate) first: Cell<FirstLease>,
}

/// How far the core is with a call for the cluster's first lease.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum FirstLease {
    #[default]
    Idle,
    Looking,
    /// Nobody may be told that the cluster has no leases.
    Deciding,
}

/// The lease keeper of one term and generation.
pub(crate) struct Keeper {
    pub(crate) office: (Term, u64),
    /// Whether its task still runs. A call may keep the keeper for longer.
    pub(crate) is_running: Cell<bool>,
    pub(crate) cluster: Cluster,
    pub(crate) table: RefCell<LeaseTable>,
    /// The leases whose end is decided and not written.
    pub(crate) ending: RefCell<VecDeque<LeaseId>>,
    pub(crate) granting: RefCell<VecDeque<Granting>>,
    pub(crate) more_to_write: Notify,
}
