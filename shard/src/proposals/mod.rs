//! The way of a command from its caller to the core's loop.
//!
//! - `propose`: checks a command, and waits for its outcome;
//! - `writers`: slows writers down while flushes and compactions are behind;
//! - `rounds`, `group_commit`: when the waiting commands become entries;
//! - `deferred`: commands that wait for the next one of their region.

pub(crate) mod deferred;
pub(crate) mod group_commit;
pub(crate) mod propose;
pub(crate) mod rounds;
pub(crate) mod writers;

use crate::core::Core;
use deferred::Deferred;
use rounds::ProposalRounds;
use std::ops::Deref;
use std::rc::Rc;

/// A handle to the commands that wait to be proposed on a core.
#[derive(Clone)]
pub(crate) struct Proposer(Rc<Inner>);

pub(crate) struct Inner {
    core: Core,
    rounds: ProposalRounds,
    deferred: Deferred,
}

impl Deref for Proposer {
    type Target = Inner;

    #[inline]
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Proposer {
    pub(crate) fn new(core: &Core) -> Self {
        Self(Rc::new(Inner {
            core: core.clone(),
            rounds: ProposalRounds::default(),
            deferred: Deferred::default(),
        }))
    }

    pub(crate) fn rounds(&self) -> &ProposalRounds {
        &self.rounds
    }
}
