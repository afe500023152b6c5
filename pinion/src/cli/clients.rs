//! Options of `pinion cluster clients`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};
use pinion_capnp::admin::{ClientInfo, ListClients};
use pinion_types::{CoreId, StoreId};
use std::net::SocketAddr;

/// Options of `pinion cluster clients`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ClientsArguments {
    /// Which connections to print.
    #[command(flatten)]
    pub(crate) filter: ClientFilter,
    /// What to sort by. The largest comes first.
    #[arg(long, default_value = "load", value_enum)]
    pub(crate) sort: ClientSort,
    /// How many to print at most; 0 prints all. The default is all, or 40 in a terminal's table.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u32>,
    /// Also print the connections that stores have opened, after those of clients. They carry
    /// replication, and the calls that stores forward for their clients.
    #[arg(long)]
    pub(crate) with_stores: bool,
    /// What to change.
    #[command(subcommand)]
    pub(crate) change: Option<ClientsChange>,
}

/// A connection must match all options that are given.
#[derive(Clone, Debug, Args)]
pub(crate) struct ClientFilter {
    /// Only the connections of this user.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,
    /// Only the connections that have given this name.
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: Option<String>,
    /// Only the connections from this IP address, with or without a port.
    #[arg(long, value_parser = ListClients::parse_address)]
    pub(crate) address: Option<SocketAddr>,
    /// Only the connections to this store.
    #[arg(long, value_name = "ID")]
    pub(crate) store: Option<u64>,
}

/// What connections are sorted by.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ClientSort {
    /// Bytes a second, with 1 KiB more for each call.
    Load,
    /// Calls a second.
    Calls,
    /// Bytes a second, in both directions.
    Bytes,
    /// The store's memory for the connection.
    Memory,
    /// Calls that have started and have no answer. Those that wait for a limit do not count.
    InFlight,
    /// The time since it was opened.
    Age,
}

/// The subcommands of `pinion cluster clients`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ClientsChange {
    /// Closes a connection, or all of a user, a name or an address, and prints them. Their writes
    /// in flight may or may not be done, and the clients can connect again. Ends with status 1 if
    /// no connection matches.
    Close {
        /// The connection's id, as `pinion cluster clients` prints it.
        #[arg(
            value_parser = connection_id,
            required_unless_present_any = ["user", "name", "address"],
            conflicts_with = "store"
        )]
        id: Option<(StoreId, CoreId, u64)>,
        /// Which connections to close.
        #[command(flatten)]
        filter: ClientFilter,
    },
}

fn connection_id(text: &str) -> Result<(StoreId, CoreId, u64), &'static str> {
    ClientInfo::parse_id(text)
        .ok_or("expected an id of `pinion cluster clients`, such as 1-0-5f3a9c")
}
