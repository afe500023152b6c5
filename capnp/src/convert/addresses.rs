//! The addresses that `notLeader` names on the wire.
//!
//! [`Refusal`](crate::Refusal) has no field for one, and is written deep inside of many answers. So
//! a connection lends its store's addresses to the thread for the length of an iteration.

use pinion_types::StoreId;
use std::cell::RefCell;
use std::rc::Rc;

/// Finds the address of a store.
pub type Addresses = Rc<dyn Fn(StoreId) -> Option<String>>;

thread_local! {
    static LENT: RefCell<Option<Addresses>> = const { RefCell::new(None) };
}

/// Runs `work`, whose answers name these addresses.
pub fn lend<T>(addresses: &Addresses, work: impl FnOnce() -> T) -> T {
    struct TakeBack;
    impl Drop for TakeBack {
        fn drop(&mut self) {
            LENT.set(None);
        }
    }
    LENT.set(Some(addresses.clone()));
    let _take_back = TakeBack;
    work()
}

pub(super) fn of(store: StoreId) -> Option<String> {
    LENT.with_borrow(|addresses| addresses.as_ref()?(store))
}
