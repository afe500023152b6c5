//! A core's links. It has one to each other store, which ends on the core of the same number.

use super::{Dialer, Event, Transport};
use futures_util::FutureExt as _;
use pinion_capnp::{KNOWN_FORMATS, LinkHello};
use pinion_capnp_server::{LinkBudget, LinkLimits, LinkSender};
use pinion_types::small_map::{SmallMap, SmallSet};
use pinion_types::{Refusal, StoreId};
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub(crate) struct Links {
    senders: RefCell<SmallMap<StoreId, LinkSender>>,
    /// The stores that know that this store has started. Only they get links.
    introduced: RefCell<SmallSet<StoreId>>,
    budget: LinkBudget,
    invalid_messages: Cell<u64>,
}

impl Transport {
    /// The link to another store, if that store is known and introduced.
    pub(crate) fn link(&self, store: StoreId) -> Option<LinkSender> {
        let links = &self.links;
        if let Some(link) = links.senders.borrow().get(&store) {
            return Some(link.clone());
        }
        let (cluster, addresses) = (self.cluster(), self.stores.own_addresses());
        if addresses.is_empty() || !self.stores.is_listed(store) || !links.is_introduced(store) {
            return None;
        }
        let hello = LinkHello {
            cluster,
            from: self.store,
            from_core: self.core,
            to: store,
            addresses,
            known_formats: KNOWN_FORMATS,
        };
        let this = self.this.clone();
        let dial = move |hello: LinkHello| {
            let this = this.upgrade().ok_or(Refusal::ShuttingDown);
            async move { Dialer::new((*this?).as_ref(), store).link(&hello).await }.boxed_local()
        };
        let this = self.this.clone();
        let lost = move |region, to| {
            if let Some(this) = this.upgrade() {
                ((*this).as_ref().report)(Event::MessageLost(region, to));
            }
        };
        let link = LinkSender::new(hello, || None, LinkLimits::default(), lost);
        let link = link.with_dialer(dial).with_budget(&links.budget);
        links.senders.borrow_mut().insert(store, link.clone());
        Some(link)
    }

    /// Allows links to a store, on every core.
    pub(crate) fn set_introduced(&self, store: StoreId) {
        if !self.links.is_introduced(store) {
            self.on_all_cores(move |it| _ = it.links.introduced.borrow_mut().insert(store));
        }
    }

    /// Changes the cluster's id, and closes the links that were opened with the old one.
    pub(crate) fn set_cluster(&self, cluster: u64) {
        if self.cluster.replace(cluster) != cluster {
            self.links.senders.borrow_mut().clear();
        }
    }
}

impl Links {
    pub(crate) fn is_introduced(&self, store: StoreId) -> bool {
        self.introduced.borrow().contains(&store)
    }

    /// The memory of queued messages.
    pub(crate) fn budget(&self) -> &LinkBudget {
        &self.budget
    }

    /// The messages that were sent, and the calls that carried them.
    pub(crate) fn messages_sent(&self) -> (u64, u64) {
        let senders = self.senders.borrow();
        let each = senders.values().map(LinkSender::statistics);
        each.fold((0, 0), |sum, link| (sum.0 + link.messages, sum.1 + link.batches))
    }

    /// Counts a received message that failed validation, and returns the total.
    pub(crate) fn count_invalid(&self) -> u64 {
        self.invalid_messages.update(|count| count + 1);
        self.invalid_messages.get()
    }

    /// Lets the link to a store connect without waiting for the end of its pause.
    pub(crate) fn reset_backoff(&self, store: StoreId) {
        if let Some(sender) = self.senders.borrow().get(&store) {
            sender.reset_backoff();
        }
    }

    /// Lets the link to a store connect again, by a new route.
    pub(super) fn reconnect(&self, store: StoreId) {
        if let Some(sender) = self.senders.borrow().get(&store) {
            sender.reconnect();
        }
    }
}
