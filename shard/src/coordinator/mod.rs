//! The services that run on the leader of the system region.

pub(crate) mod access;
pub(crate) mod formats;
pub(crate) mod leases;
pub(crate) mod oracle;
pub(crate) mod restores;
pub(crate) mod scheduler;
pub(crate) mod stores;
