//! What `pinion` does, one module for each mode.

pub(crate) mod access;
pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod config;
mod connection;
pub(crate) mod demo;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod inspect;
pub(crate) mod manual;
mod printer;
pub(crate) mod raw;
pub(crate) mod region;
pub(crate) mod report;
mod rows;
pub(crate) mod server;
pub(crate) mod shell;
mod signals;
mod table;
pub(crate) mod text;
pub(crate) mod top;
pub(crate) mod txn;
pub(crate) mod watch;
