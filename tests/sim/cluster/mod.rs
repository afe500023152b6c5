//! Clusters: several stores, each on a host of its own, and what may happen to them.
//!
//! - [`campaign`]: one seed, from the first store to the verdict;
//! - `course`: rows of the course, each a campaign of less; `stories`: those that go step by step;
//!   `members`: those about members, `snapshots`: about what members are sent, `slow_disks`: about
//!   stores that are slower than what they are sent, `tombstones`: about those that were removed,
//!   `links`: about links that are half whole, `reads`: about reads that are late, `catch_up`:
//!   about members that are behind, `stops`: about stores that are stopped, `rolling`: about
//!   rolling restarts, `copies`: about stores that come back with old copies of their directories;
//! - `timestamps`: their order over stores that fail; `transactions`: a bank over such stores;
//!   `isolation`: what transactions see of each other; `txn_steps`: what comes between the steps of
//!   one; `hot_keys`: commits of one key that are in flight together; `shared_gets`: gets that
//!   travel in one call; `garbage`: old versions;
//! - `owners`: what the owners of pessimistic locks see of each other, and queues;
//! - `leases`: leases, the locks that are built on them, and the outcomes of commits;
//! - `waits`: work that waits, and holds up no other work;
//! - `elections`: calls that wait for a leader;
//! - `split_waits`: the waits of callers during a split; `volumes`: disks with caps;
//! - `transfers`: snapshots over a distance, and within the bounds of a store;
//! - `backups`: backups of such clusters, restored on others;
//! - `large_values`: transactional values of more than 64 KiB;
//! - `follower_reads`: snapshots that followers answer, and those of bounded age;
//! - `quorum_reads`: reads that trust no clock, and machines whose clocks stop;
//! - `dead_locks`: calls that meet the locks of many dead transactions;
//! - `merges`, `core_moves`: those two step by step; `reshaper`: asks for them in campaigns;
//! - `shared_calls`: one call for many regions of a core;
//! - `batching`: followers that apply many entries at once, and cleanups that share entries;
//! - `founding`, `growth` and `split_check`: clusters that get stores, and data; `healing`: what
//!   the scheduler does when stores come and go; `health`: what monitoring sees of that;
//! - `stores`: the cluster itself, its starts and restarts;
//! - `trouble`: what befalls stores, links and clocks; `disks`: what befalls disks;
//!   `administrator`: what is asked of the regions meanwhile;
//! - `clients`: who reads and writes, and remembers what came back; `route`: how a client finds a
//!   region's leader; `routes`: one sequence of calls on each of a store's routes;
//! - `quiet`: idle regions, and the messages that busy ones share;
//! - `load`: the load of regions, and the splits and moves that follow from it;
//! - `room`: the room of deleted keys, and room for a snapshot;
//! - `retention`: stores that catch up from what the others have kept for them;
//! - `damage`: files that are damaged, cut or removed; `bad_blocks`: tables that are replaced;
//!   `lost_files`: files that are removed while their stores run;
//! - `security`: who may do what; `quotas`: what an exceeded quota refuses, and for how long;
//! - `lies`: messages that cannot be true;
//! - `observer`: what must hold at every moment; `convergence`: what must hold soon after all
//!   trouble has ended;
//! - `coverage`: whether everything that is to be shown has happened at all.

mod administrator;
pub(crate) mod backups;
mod bad_blocks;
mod batching;
pub(crate) mod campaign;
mod catch_up;
mod clients;
mod clocks;
mod cold_gets;
mod computed;
mod contention;
mod convergence;
mod copies;
mod core_moves;
mod course;
mod coverage;
mod damage;
mod dead_locks;
mod disks;
mod elections;
mod file_systems;
mod follower_reads;
mod formats;
mod founding;
mod garbage;
mod gateway;
mod group_commit;
mod growth;
mod half_failures;
mod healing;
mod health;
mod hot_keys;
mod isolation;
mod large_values;
mod leases;
mod lies;
mod links;
mod load;
mod lost_files;
mod lost_majority;
mod many_cores;
mod members;
mod memory;
mod merges;
pub(crate) mod observer;
mod owners;
mod pushed;
mod quiet;
mod quorum_reads;
mod quotas;
mod reads;
mod removals;
mod reshaper;
mod retention;
mod rolling;
mod room;
mod route;
mod routes;
mod scheduler_refusals;
mod scheduler_rows;
mod scrub;
mod security;
mod serializable;
mod shared_calls;
mod shared_gets;
mod shared_keys;
mod slow_disks;
mod snapshots;
mod split_check;
mod split_waits;
mod splits;
mod stops;
pub(crate) mod stores;
mod stories;
mod timestamps;
mod tombstones;
mod transactions;
mod transfers;
mod trouble;
mod txn_steps;
mod volumes;
mod waits;
mod watch;
