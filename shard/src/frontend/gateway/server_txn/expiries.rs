//! Ends the taskless transactions of a connection whose callers are silent beyond their deadlines.

use super::taskless::TxnRunner;
use pinion_runtime::{now, sleep, spawn};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long such a transaction may keep its slot and its memory. No step is done after a deadline.
const TICK: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Expiries {
    /// The oldest first.
    runners: RefCell<VecDeque<Weak<TxnRunner>>>,
    ticks: Cell<bool>,
}

impl Expiries {
    pub(super) fn add(self: &Rc<Self>, runner: &Rc<TxnRunner>) {
        let mut runners = self.runners.borrow_mut();
        while runners.pop_front_if(|oldest| oldest.strong_count() == 0).is_some() {}
        runners.push_back(Rc::downgrade(runner));
        if !self.ticks.replace(true) {
            spawn(self.clone().tick());
        }
    }

    async fn tick(self: Rc<Self>) {
        while !self.runners.borrow().is_empty() {
            sleep(TICK).await;
            let time = now();
            let stays =
                |runner: &Weak<TxnRunner>| runner.upgrade().is_some_and(|it| it.end_if_late(time));
            self.runners.borrow_mut().retain(stays);
        }
        self.ticks.set(false);
    }
}
