//! Compactions that keep the core's log within its bound.

use crate::driver::Driver;
use crate::replica::{Peer, Proposal};
use pinion_types::{LogIndex, Term};
use std::rc::Rc;
use std::time::Duration;

/// How long to wait for the compaction of a region before the size of the core's log is checked
/// again.
const LOG_BOUND_WAIT: Duration = Duration::from_millis(20);

impl Driver {
    pub(crate) fn compact_log_through(&self, peer: &Rc<Peer>, due: Option<(LogIndex, Term)>) {
        if let Some((index, term)) = due {
            // The loop does not wait for the outcome.
            drop(peer.propose(Proposal::Compact(index, term)));
            self.core.enqueue(peer);
        }
    }

    /// Keeps the core's log within its bound by compacting the regions that hold the oldest
    /// records, however short their Raft logs are. Entries after a snapshot in transfer are kept.
    /// A follower compacts its own log; its leader decides for itself what it still needs. Ends
    /// when the engine closes.
    pub(crate) async fn keep_log_in_bound(self) {
        loop {
            let regions = self.core.engine().logs_past_bound().await;
            if regions.is_empty() {
                return;
            }
            // One that is silent is about to be opened anew, with other members perhaps.
            // While a split or a merge is applied, the log may have newer metadata than the peer.
            let is_here =
                |peer: &Rc<Peer>| !peer.is_silent() && !peer.is_installing() && !peer.is_applying();
            for peer in regions.into_iter().filter_map(|id| self.core.peer(id)).filter(is_here) {
                let log = self.core.engine().log();
                let due = peer.compaction_past_bound(log, log.excess_bytes());
                match due {
                    // A doubted peer may wait for long, and proposes nothing.
                    Some((index, term)) if !peer.is_leader() || peer.is_mute() => {
                        self.changes.compact_here(&peer, index, term);
                    }
                    due => self.compact_log_through(&peer, due),
                }
            }
            pinion_runtime::sleep(LOG_BOUND_WAIT).await;
        }
    }
}
