//! The code that the tests of several subsystems share.
//!
//! - `store`, `cluster` and `hosts` start stores, and `seeds` chooses the seeds;
//! - `client`, `scenario` and `single_store` give a test a cluster that is ready;
//! - `campaign` and `power` play one seed of a campaign;
//! - `nemesis` injects faults, while `callers`, `administrator` and `reshaper` make calls;
//! - `observer` checks safety at every moment, and `convergence` checks liveness after the faults;
//! - `coverage` and `store_coverage` count the events that a campaign has reached.

pub(crate) mod administrator;
pub(crate) mod callers;
pub(crate) mod campaign;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod convergence;
pub(crate) mod coverage;
pub(crate) mod data;
pub(crate) mod destination;
pub(crate) mod follower_reads;
pub(crate) mod follower_terms;
pub(crate) mod hosts;
pub(crate) mod interrupted_change;
pub(crate) mod latency;
pub(crate) mod leases;
pub(crate) mod logger;
pub(crate) mod metrics;
pub(crate) mod nemesis;
pub(crate) mod observer;
pub(crate) mod power;
pub(crate) mod prewrites;
pub(crate) mod regions;
pub(crate) mod removals;
pub(crate) mod replay;
pub(crate) mod reshaper;
pub(crate) mod routing;
pub(crate) mod scenario;
pub(crate) mod security;
pub(crate) mod seeds;
pub(crate) mod single_store;
pub(crate) mod store;
pub(crate) mod store_coverage;
