//! The cluster to which the client's thread sends new calls.
//!
//! It changes only with [`ClientBuilder::follow_replaced_cluster`]. Work that has begun keeps its
//! own [`Cluster`], so no transaction, lease or timestamp passes into the new one.

use super::ClientBuilder;
use crate::Cluster;
use crate::routing::{Router, find_replacement};
use crate::txn::TxnClient;
use pinion_runtime::compiled_once;
use std::cell::RefCell;
use std::rc::Rc;

/// Clones share the clusters.
#[derive(Clone)]
pub(super) struct Current(Rc<Clusters>);

struct Clusters {
    cluster: RefCell<Cluster>,
    former: RefCell<Vec<Cluster>>,
    builder: ClientBuilder,
}

impl Current {
    pub(super) fn new(cluster: Cluster, builder: ClientBuilder) -> Self {
        Self(Rc::new(Clusters { cluster: cluster.into(), former: RefCell::default(), builder }))
    }

    pub(super) fn get(&self) -> Cluster {
        self.0.cluster.borrow().clone()
    }

    pub(super) fn router(&self) -> Router {
        self.0.cluster.borrow().router().clone()
    }

    pub(super) fn txns(&self) -> TxnClient {
        self.0.cluster.borrow().txns().clone()
    }

    /// The transactions of the cluster with this id, in which some work has begun.
    pub(super) fn txns_of(&self, id: u64) -> TxnClient {
        let former = self.0.former.borrow();
        let found = former.iter().find(|cluster| cluster.id() == id);
        found.map_or_else(|| self.txns(), |cluster| cluster.txns().clone())
    }

    /// Whether [`Self::follow`] is due before a new call.
    pub(super) fn may_be_replaced(&self) -> bool {
        self.0.builder.follows && !self.0.cluster.borrow().router().has_open_connection()
    }

    /// Moves to another cluster if only its stores answer.
    #[compiled_once(?Send)]
    pub(super) async fn follow(&self) {
        if find_replacement(&self.router()).await.is_some()
            && let Ok(cluster) = self.0.builder.connect_once().await
            // Another task may have moved meanwhile.
            && cluster.id() != self.get().id()
        {
            let mut former = self.0.former.borrow_mut();
            former.retain(|former| former.id() != cluster.id());
            former.push(self.0.cluster.replace(cluster));
        }
    }
}
