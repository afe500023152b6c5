//! Options of `pinion lease`.

use clap::{Args, Subcommand};
use pinion_client::{LeaseId, check_lease_ttl};
use pinion_console::connection::ConnectArguments;
use std::ffi::OsString;
use std::time::Duration;

/// Options of `pinion lease`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LeaseArguments {
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Keys and values are given and printed in hexadecimal.
    #[arg(long, global = true, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// The operation on leases.
    #[command(subcommand)]
    pub(crate) command: LeaseCommand,
}

/// What `pinion lease` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum LeaseCommand {
    /// Makes a lease, and prints its id.
    Grant {
        /// How long it lives without a keep-alive: 1s to 30d.
        #[arg(value_parser = ttl)]
        ttl: Duration,
    },
    /// Prolongs leases again and again, until it is stopped or one of them has ended.
    KeepAlive {
        /// The leases.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<LeaseId>,
        /// Prolongs them once, and ends.
        #[arg(long)]
        once: bool,
    },
    /// Ends a lease, and deletes its keys.
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Prints a lease as `list` does, and then its keys.
    Show {
        /// The lease.
        #[arg(required_unless_present = "key")]
        id: Option<LeaseId>,
        /// Shows the lease to which this transactional key belongs, such as a lock's.
        #[arg(long, conflicts_with = "id")]
        key: Option<OsString>,
    },
    /// Changes the value of a lock, and keeps its fencing number. Fails if the lock is lost.
    Proclaim {
        /// The lock's lease, which `pinion lock` passes to its command.
        id: LeaseId,
        /// The lock's key.
        key: OsString,
        /// The new value.
        #[arg(allow_negative_numbers = true)]
        value: OsString,
    },
    /// Prints the fencing number and the value of a lock's holder.
    Leader {
        /// The lock's key.
        key: OsString,
    },
    /// Prints the leases that you may use: id, time to live, time left, owner.
    List,
}

/// The time to live of a lease.
pub(super) fn ttl(text: &str) -> Result<Duration, String> {
    check_lease_ttl(pinion_console::units::duration(text)?)
        .map_err(|_| "a lease lives for 1s to 30d".to_owned())
}
