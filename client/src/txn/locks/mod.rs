//! Locks on keys: a transaction's own pessimistic ones, and those of others that are in its way.

mod deadlock_report;
mod key_queues;
mod listing;
mod lock_wait;
mod pauses;
mod pessimistic;
mod renewal;
mod resolve;
mod skip_locked;
mod sweep;
mod wait_policy;

pub(super) use key_queues::KeyQueues;
pub(super) use pauses::KeyPauses;
pub(super) use pessimistic::{PessimisticLocks, unasked};
pub(super) use renewal::Renewals;
pub use resolve::TxnOutcome;
pub use wait_policy::Caller;
pub(crate) use wait_policy::WaitPolicy;
