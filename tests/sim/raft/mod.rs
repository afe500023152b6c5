//! Replication: elections, membership, logs, snapshots and reads.

mod batching;
mod campaign;
mod catch_up;
mod course;
mod elections;
mod group_commit;
mod hibernation;
mod invalid_messages;
mod links;
mod log_retention;
mod lost_writes;
mod membership;
mod quorum_reads;
mod reads;
mod replica_reads;
mod rolling_restarts;
mod scenarios;
mod shutdown;
mod slow_disks;
mod snapshot_transfers;
mod snapshots;
mod tombstones;
