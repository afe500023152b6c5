//! The scheduler: bootstrap, placement of replicas, and balancing.

mod bootstrap;
mod course;
mod growth;
mod load;
mod refusals;
mod replica_checker;
