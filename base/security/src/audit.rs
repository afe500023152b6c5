//! The audit log's entries, on their way from the cores to the thread that writes them.
//!
//! Each kind of event has a budget of its own, so a flood of refusals hides no administrator's
//! call. What is over the budget is only counted. No entry has a value or a secret.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// Entries of each kind in a second at most.
const PER_SECOND_MAX: u64 = 100;
/// Entries that wait for the writer at most.
const QUEUE_MAX: usize = 1024;
/// Bytes of an entry's detail at most.
const DETAIL_BYTES_MAX: usize = 512;

/// What has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Somebody who is no store has proved who it is.
    Login,
    /// A connection or a token was refused.
    LoginFailed,
    /// A call was refused for lack of a right.
    Refused,
    /// A call that changes the cluster, or reads it for a backup, was begun.
    Admin,
}

/// A line of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AuditEntry {
    /// When it has happened, since the Unix epoch.
    pub time: Duration,
    /// What has happened.
    pub event: Event,
    /// Who has done it.
    pub who: String,
    /// Where the connection came from.
    pub address: Option<SocketAddr>,
    /// The call, or the reason.
    pub detail: String,
}

/// A store's queue of entries.
pub struct Audit {
    queue: (flume::Sender<AuditEntry>, flume::Receiver<AuditEntry>),
    budgets: [Budget; Event::ALL.len()],
}

#[derive(Default)]
struct Budget {
    second: AtomicU64,
    spent: AtomicU64,
    dropped: AtomicU64,
}

impl Event {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Login, Self::LoginFailed, Self::Refused, Self::Admin];

    /// Its name in the log.
    pub fn name(self) -> &'static str {
        ["login", "login_failed", "refused", "admin"][self as usize]
    }
}

impl Default for Audit {
    fn default() -> Self {
        Self { queue: flume::bounded(QUEUE_MAX), budgets: Default::default() }
    }
}

impl Audit {
    /// Adds an entry, if the budget allows. It never waits.
    pub fn record(&self, event: Event, who: &str, address: Option<SocketAddr>, detail: &str) {
        let budget = &self.budgets[event as usize];
        let second = pinion_runtime::now().as_nanos() / 1_000_000_000;
        if budget.second.fetch_max(second, Relaxed) < second {
            budget.spent.store(0, Relaxed);
        }
        let is_queued = budget.spent.fetch_add(1, Relaxed) < PER_SECOND_MAX && {
            let detail = detail[..detail.floor_char_boundary(DETAIL_BYTES_MAX)].to_owned();
            let (time, who) = (pinion_runtime::wall_clock(), who.to_owned());
            self.queue.0.try_send(AuditEntry { time, event, who, address, detail }).is_ok()
        };
        if !is_queued {
            budget.dropped.fetch_add(1, Relaxed);
        }
    }

    /// The entries, for their writer.
    pub fn entries(&self) -> &flume::Receiver<AuditEntry> {
        &self.queue.1
    }

    /// How many entries of a kind were dropped since the last call.
    pub fn take_dropped(&self, event: Event) -> u64 {
        self.budgets[event as usize].dropped.swap(0, Relaxed)
    }
}
