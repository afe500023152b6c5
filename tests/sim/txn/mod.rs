//! Transactions: commits, locks, isolation, timestamps and garbage collection.

mod abandoned_locks;
mod batched_gets;
mod computed_changes;
mod contention;
mod follower_reads;
mod gc;
mod guards;
mod hot_keys;
mod interleavings;
mod isolation;
mod large_values;
mod late_copies;
mod lock_owners;
mod lock_queues;
mod long_reads;
mod metrics;
mod min_commit_ts;
mod serializable;
mod shared_keys;
mod timestamps;
mod transactions;
mod waits;
