//! Rounds of proposals, paced by their commits.
//!
//! A round costs frames, syncs and packets on all stores of its regions, however few commands it
//! has. So commands wait until most entries of the last round are committed, and then for the
//! callers that it has answered (`group_commit`). Nothing else waits here: heartbeats, reads and
//! the appends of other leaders take their turns meanwhile.
//!
//! The wait is bounded by the size of the last round. So a lightly used core hardly waits, and
//! neither a distant quorum nor a lost one delays other regions by more than [`WAIT_MAX`].

use crate::core::event::Event;
use crate::core::group_commit::Gathering;
use crate::replica::{Peer, Round};
use futures_util::future::select;
use pinion_runtime::{Instant, now, sleep};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long each command of a round may delay the next round. Too short: only a very busy core
/// forms large rounds. Too long: a few callers wait for each other's commits.
const WAIT_PER_COMMAND: Duration = Duration::from_micros(250);
const WAIT_MAX: Duration = Duration::from_millis(4);

/// So many commands do not wait. A larger round would save little, and the stores would work in
/// turns.
const COMMANDS_ENOUGH: u32 = 256;

/// The next round, and the one that it waits for.
#[derive(Default)]
pub(crate) struct Rounds {
    peers: RefCell<Vec<Rc<Peer>>>,
    commands: Cell<u32>,
    /// The last round, and until when the next one may wait for it.
    last: RefCell<Option<(Rc<Round>, Instant)>>,
    changed: Event,
    pub(crate) gathering: Gathering,
}

impl Rounds {
    /// Makes the commands that a peer has queued part of the next round.
    pub(crate) fn add(&self, peer: &Rc<Peer>) {
        if peer.join_round() {
            self.peers.borrow_mut().push(peer.clone());
        }
        self.commands.update(|commands| commands.saturating_add(1));
        if matches!(self.commands.get(), 1 | COMMANDS_ENOUGH) {
            self.changed.ring();
        }
    }

    /// Notes that entries were applied.
    pub(crate) fn note_commits(&self) {
        let ended = self.last.borrow_mut().take_if(|(round, _)| round.is_mostly_committed());
        if ended.is_some() && self.commands.get() > 0 {
            self.changed.ring();
        }
    }

    /// Waits until there are commands that need not wait for the last round.
    pub(crate) async fn until_due(&self) {
        while self.commands.get() == 0 {
            self.changed.wait().await;
        }
        let Some(deadline) = self.deadline().filter(|deadline| *deadline > now()) else { return };
        let committed = async {
            while self.deadline().is_some() {
                self.changed.wait().await;
            }
        };
        select(pin!(committed), pin!(sleep(deadline.since(now())))).await;
    }

    fn deadline(&self) -> Option<Instant> {
        let last = self.last.borrow();
        let (round, deadline) = last.as_ref()?;
        (self.commands.get() < COMMANDS_ENOUGH && !round.is_mostly_committed()).then_some(*deadline)
    }

    /// Begins a round, and gives `take` each peer that has commands for it.
    pub(crate) fn begin(&self, now: Instant, take: impl Fn(&Rc<Peer>)) -> Rc<Round> {
        let (round, commands) = (Round::new(now), self.commands.take());
        let wait = WAIT_PER_COMMAND.saturating_mul(commands).min(WAIT_MAX);
        self.last.replace(Some((round.clone(), now + wait)));
        for peer in self.peers.borrow_mut().drain(..) {
            if peer.begin_round() {
                take(&peer);
            }
        }
        round
    }
}
