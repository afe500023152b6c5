//! Divides the calls of watches among connections, so that no read queues behind calls that wait.
//!
//! A call takes its slot before it connects. So a crowd of calls opens all the connections that it
//! needs at once, and a connection serves later calls for as long as any call uses it.

use crate::routing::Pool;
use pinion_types::StoreId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};

/// Calls on one connection. A store reads no further at twice as many.
const CALLS_MAX: usize = 512;

/// A store, and the address at which a call expects to reach it.
type Destination = (StoreId, Option<SocketAddr>);

/// The slots of a client's watches.
#[derive(Default)]
pub(crate) struct Slots {
    stores: RefCell<BTreeMap<Destination, StoreSlots>>,
}

#[derive(Default)]
struct StoreSlots {
    /// Each call holds its group, so the count of references is the number of calls.
    groups: Vec<Weak<SlotGroup>>,
    /// It outlives its group, because a watch that is alone there holds no slot between its calls.
    newest_pool: Rc<Pool>,
}

/// The calls that share a connection.
pub(super) struct SlotGroup {
    /// The first group has none, and uses the lasting connections of the client's watches.
    pub(super) extra_pool: Option<Rc<Pool>>,
}

impl Slots {
    /// Takes a slot in the first group that has one, until the result is dropped.
    pub(super) fn take(&self, destination: Destination) -> Rc<SlotGroup> {
        let mut stores = self.stores.borrow_mut();
        let StoreSlots { groups, newest_pool } = stores.entry(destination).or_default();
        let free = groups.iter().position(|group| group.strong_count() < CALLS_MAX);
        let index = free.unwrap_or_else(|| {
            groups.push(Weak::new());
            groups.len() - 1
        });
        groups[index].upgrade().unwrap_or_else(|| {
            if index > 0 && Rc::strong_count(newest_pool) > 1 {
                *newest_pool = Rc::default();
            }
            let group = Rc::new(SlotGroup { extra_pool: (index > 0).then(|| newest_pool.clone()) });
            groups[index] = Rc::downgrade(&group);
            group
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_follow_each_other_need_no_new_connection() {
        let slots = Slots::default();
        let take = || slots.take((StoreId(1), None));
        let mut calls: Vec<_> = (0..3 * CALLS_MAX).map(|_| take()).collect();
        for number in 0..calls.len() {
            let group = Rc::downgrade(&calls.remove(0));
            calls.push(take());
            assert!(group.ptr_eq(&Rc::downgrade(calls.last().unwrap())), "call {number}");
        }
        assert!(calls.iter().all(|group| Rc::strong_count(group) == CALLS_MAX));
        assert_eq!(calls.iter().filter(|group| group.extra_pool.is_none()).count(), CALLS_MAX);
        assert!(slots.take((StoreId(2), None)).extra_pool.is_none());

        let extra = Rc::downgrade(calls[CALLS_MAX].extra_pool.as_ref().unwrap());
        drop(calls);
        assert!(extra.upgrade().is_none(), "only the newest unused connection may stay");
    }

    #[test]
    fn a_watch_that_is_alone_on_its_connection_keeps_it() {
        let slots = Slots::default();
        let take = || slots.take((StoreId(1), None));
        let _quiet: Vec<_> = (0..CALLS_MAX).map(|_| take()).collect();
        let pool = || Rc::downgrade(take().extra_pool.as_ref().unwrap());
        assert!(pool().ptr_eq(&pool()));
    }
}
