//! Options of `pinion lock`.

use clap::Args;
use pinion_client::LeaseId;
use pinion_console::connection::ConnectArguments;
use pinion_console::keys::Bytes;
use pinion_console::units;
use std::ffi::OsString;
use std::time::Duration;

/// Options of `pinion lock`.
#[derive(Clone, Debug, Args)]
pub(crate) struct LockArguments {
    /// The lock: a transactional key that exists while somebody holds it.
    pub(crate) name: Bytes,
    /// How long the lock outlasts a holder that has died or is cut off: 1s to 30d.
    #[arg(long, default_value = "10s", value_parser = super::lease::ttl, value_name = "TIME")]
    pub(crate) ttl: Duration,
    /// An existing lease for the lock, in place of a new one. It is kept alive meanwhile, and is
    /// not revoked.
    #[arg(long, conflicts_with = "ttl", value_name = "ID")]
    pub(crate) lease: Option<LeaseId>,
    /// How long to wait for other holders; 0 tries once. The default is for ever. A given time also
    /// covers a cluster that has not started.
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    pub(crate) wait: Option<Duration>,
    /// The key's value, such as the address of an elected leader. The default is HOST:PID.
    #[arg(long, allow_negative_numbers = true)]
    pub(crate) value: Option<Bytes>,
    /// The name and the value are written in hexadecimal.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// The command and its arguments. No shell reads them.
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
    /// How to reach the store.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
}
