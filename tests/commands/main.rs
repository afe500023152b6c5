//! The commands as a user has them: the real binary, real files and sockets, and what it prints and
//! answers.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the processes and files are real"
)]

mod absent_stores;
mod backup;
mod bad_blocks;
mod bad_input;
mod calls;
mod client;
mod closed_connections;
mod cluster;
mod connections;
mod containers;
mod copies;
mod damage;
mod damaged_log;
mod demo;
mod embedded;
mod error_codes;
mod events;
mod export;
mod fixtures;
mod founding;
mod full_disk;
mod gateway;
mod inspect;
mod large_calls;
mod lease;
mod load;
mod lock;
mod lost_files;
mod man;
mod many_cores;
mod merge;
mod process;
mod quorum_reads;
mod reload;
mod report;
mod rolling;
mod salvage;
mod scheduler;
mod security;
mod set_aside;
mod shell;
mod shortages;
mod slow_runs;
mod sockets;
mod split_check;
mod start;
mod txn;
mod unmet_flags;
mod usage;
mod watch;

pinion_harness::supervise_tests!();
