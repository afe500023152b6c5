//! Real stores in network namespaces: killed, paused and parted under load, with every answer
//! checked.
//!
//! Clients read and write at a pace (`caller`), round after round (`session`); meanwhile stores are
//! faults injected and healed ([`nemesis`]), leaders and voters moved, regions split
//! (`administrator`). Others run transactions (`transactions`). Of each round it is judged whether
//! it could have happened in one order (`checker`). At the end all replicas must hold the same, and
//! nothing that was acknowledged may be lost ([`convergence`]).
//!
//! [`play`](mod@play) puts it together, for the program `pinion-campaign`.

mod administrator;
mod caller;
mod checker;
pub mod clients;
pub mod cluster;
pub mod convergence;
pub mod keys;
pub mod nemesis;
pub mod network;
pub mod play;
mod routes;
mod session;
pub mod shared;
pub mod store;
mod transactions;
