//! Deferred commands. A command that no caller hurries for begins no iteration, and shares the
//! entry of its region's next command.
//!
//! Commands wait in two generations. At the end of each period the older one is proposed, and the
//! younger one takes its place. So even the last command of a period has time to find company, and
//! those that wait in vain are still proposed together. If the core had no other transactional
//! command during the period, both generations are proposed.

use crate::proposals::Proposer;
use crate::replica::Peer;
use pinion_runtime::sleep;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// The length of a period. Too short: more commands need entries of their own. Too long: locks stay
/// longer, and a program that waits for its cleanups ends later.
const PERIOD: Duration = Duration::from_millis(20);
/// So many young commands end a period early. Each takes a slot among its connection's calls.
const GENERATION_MAX: usize = 32;

/// The peer of each deferred command.
#[derive(Default)]
pub(crate) struct Deferred {
    young: RefCell<Vec<Rc<Peer>>>,
    old: RefCell<Vec<Rc<Peer>>>,
    /// Whether a command was proposed without delay since the timer began.
    has_traffic: Cell<bool>,
    has_timer: Cell<bool>,
}

impl Deferred {
    /// Notes that a peer proposes a command now. Its deferred commands go along.
    pub(super) fn note_proposal(&self, peer: &Rc<Peer>) {
        self.has_traffic.set(true);
        for generation in [&self.young, &self.old] {
            generation.borrow_mut().retain(|other| !Rc::ptr_eq(other, peer));
        }
    }

    /// Proposes the old commands, and makes the young ones old.
    fn end_period(&self, proposer: &Proposer) {
        for peer in self.old.replace(self.young.take()) {
            proposer.rounds.add(&peer);
        }
    }

    /// Ends a period after the other, for as long as commands wait.
    async fn run_timer(proposer: Proposer) {
        let deferred = &proposer.deferred;
        loop {
            deferred.has_traffic.set(false);
            sleep(PERIOD).await;
            deferred.end_period(&proposer);
            if !deferred.has_traffic.get() {
                deferred.end_period(&proposer);
            }
            if deferred.old.borrow().is_empty() {
                return deferred.has_timer.set(false);
            }
        }
    }
}

impl Proposer {
    /// Notes that a peer has a deferred command. It is proposed within two periods.
    pub(crate) fn defer(&self, peer: &Rc<Peer>) {
        let deferred = &self.deferred;
        deferred.young.borrow_mut().push(peer.clone());
        if deferred.young.borrow().len() >= GENERATION_MAX {
            deferred.end_period(self);
        }
        if !deferred.has_timer.replace(true) {
            pinion_runtime::spawn(Deferred::run_timer(self.clone()));
        }
    }

    /// Queues a peer now if it has deferred commands. A call does so before it waits for one.
    pub(crate) fn enqueue_deferred(&self, peer: &Rc<Peer>) {
        if peer.end_deferral() {
            self.deferred.note_proposal(peer);
            self.core.enqueue(peer);
        }
    }
}
