//! What `pinion` does, one module for each mode.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod demo;
pub(crate) mod init;
pub(crate) mod inspect;
pub(crate) mod lease;
mod listing;
pub(crate) mod lock;
pub(crate) mod manual;
pub(crate) mod raw;
pub(crate) mod region;
pub(crate) mod reload;
pub(crate) mod salvage;
pub(crate) mod server;
pub(crate) mod shell;
pub(crate) mod top;
pub(crate) mod txn;
pub(crate) mod watch;
