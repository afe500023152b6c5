//! Ends the plain transactions of a connection whose callers are silent beyond their deadlines.

use super::plain::TxnRunner;
use pinion_runtime::{Instant, now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long such a transaction may keep its place and its memory. No step is done after a deadline.
const TICK: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Expiries {
    /// The oldest first.
    routes: RefCell<VecDeque<Weak<TxnRunner>>>,
    ticks: Cell<bool>,
}

impl Expiries {
    pub(super) fn add(self: &Rc<Self>, route: &Rc<TxnRunner>) {
        let mut routes = self.routes.borrow_mut();
        while routes.pop_front_if(|oldest| oldest.strong_count() == 0).is_some() {}
        routes.push_back(Rc::downgrade(route));
        if !self.ticks.replace(true) {
            spawn(self.clone().tick());
        }
    }

    async fn tick(self: Rc<Self>) {
        while !self.routes.borrow().is_empty() {
            sleep(TICK).await;
            let time: Instant = now();
            let stays =
                |route: &Weak<TxnRunner>| route.upgrade().is_some_and(|it| it.end_if_late(time));
            self.routes.borrow_mut().retain(stays);
        }
        self.ticks.set(false);
    }
}
