//! Options of the modes that have to do with a store on this machine.

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};
use pinion_bulk::options::given::Given;
use pinion_console::keys::family;
use pinion_console::printer::Output;
use pinion_console::size::Size;
use pinion_store::config::{Io, LogFormat};
use pinion_types::ColumnFamily;
use std::ffi::OsString;
use std::path::PathBuf;

/// Options of `pinion server`. What is not given comes from the environment, then the file, then
/// the default.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct ServerArguments {
    #[command(flatten)]
    pub(crate) given: Given,
    /// Where the store keeps its data.
    #[arg(long, env = "PINION_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Where core 0 listens; core N listens N ports further on. Port 0 picks free ports.
    #[arg(long, env = "PINION_LISTEN", value_name = "ADDRESS")]
    pub(crate) listen: Option<String>,
    /// Lets a store without certificates listen beyond loopback. Whoever reaches it then has all
    /// the data. It has no effect on a store with certificates.
    #[arg(
        long,
        env = "PINION_INSECURE",
        num_args = 0..=1,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new(),
        value_name = "true|false"
    )]
    pub(crate) insecure: Option<bool>,
    /// The host, a name or an IP address, under which other stores and clients reach this store; by
    /// default the one of --listen.
    #[arg(long, env = "PINION_ADVERTISE", value_name = "HOST")]
    pub(crate) advertise: Option<String>,
    /// Where the status pages are, `/metrics` among them; by default 127.0.0.1. An IP address alone
    /// gets port 20180, or 20159 if a core needs that. The start fails if a given address is taken.
    #[arg(long, env = "PINION_STATUS", value_name = "ADDRESS")]
    pub(crate) status: Option<String>,
    /// Shows keys on the page of the status port.
    #[arg(
        long,
        env = "PINION_STATUS_KEYS",
        num_args = 0..=1,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new(),
        value_name = "true|false"
    )]
    pub(crate) status_keys: Option<bool>,
    /// Stores of the cluster. A new store joins their cluster; a store that belongs to it looks for
    /// the others there if they have moved. The same list, with the store's own address in it, is
    /// right on every store and at every start.
    #[arg(long, env = "PINION_JOIN", value_name = "HOST:PORT,…")]
    pub(crate) join: Option<String>,
    /// Gives the store labels, such as `zone=a,rack=7`. It keeps its labels of other names.
    #[arg(long, env = "PINION_LABELS", value_name = "NAME=VALUE,…")]
    pub(crate) labels: Option<String>,
    /// The folder of the store's certificates; by default `certs` in the data directory, if that is
    /// there.
    #[arg(long, env = "PINION_CERTS", value_name = "DIR")]
    pub(crate) certs: Option<PathBuf>,
    /// A token of `pinion token create --join`, for which a new store gets its certificate.
    #[arg(long, env = "PINION_JOIN_TOKEN", hide_env_values = true, value_name = "TOKEN")]
    pub(crate) join_token: Option<String>,
    /// How many cores serve.
    #[arg(long, env = "PINION_CORES", value_name = "N")]
    pub(crate) cores: Option<u16>,
    /// Where the cores are pinned: `auto`, `physical`, `none`, or a list such as `0,2-4`.
    #[arg(long, env = "PINION_CPUS", value_name = "auto|physical|none|LIST")]
    pub(crate) cpus: Option<String>,
    /// How the cores do their input and output.
    #[arg(long, env = "PINION_IO", value_enum, value_name = "KIND")]
    pub(crate) io: Option<Io>,
    /// How much memory the store may take: 512M, say.
    #[arg(long, env = "PINION_MEMORY", value_name = "SIZE")]
    pub(crate) memory: Option<String>,
    /// A file with settings.
    #[arg(long, env = "PINION_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// How much is logged: error, warn, info, debug or trace.
    #[arg(long, env = "PINION_LOG_LEVEL", value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// How the log is written.
    #[arg(long, env = "PINION_LOG_FORMAT", value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
}

/// Options of `pinion init`.
#[derive(Clone, Debug, Args)]
pub(crate) struct InitArguments {
    #[command(flatten)]
    pub(crate) given: Given,
    /// Where the cluster's first store is to keep its data: an empty directory, or a new one.
    #[arg(long, env = "PINION_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// How the files are written.
    #[arg(long, env = "PINION_IO", value_enum, value_name = "KIND")]
    pub(crate) io: Option<Io>,
    /// A file with the settings that the store will have.
    #[arg(long, env = "PINION_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Makes an authority, and certificates for the store and for an administrator. The cluster
    /// then takes only TLS.
    #[arg(long)]
    pub(crate) secure: bool,
    /// Accepts a file whose `listen` is beyond loopback, although the store has no certificates.
    /// The server needs this option too.
    #[arg(long, env = "PINION_INSECURE", value_parser = BoolishValueParser::new())]
    pub(crate) insecure: bool,
    /// With --secure: the administrator's folder.
    #[arg(long, env = "PINION_CERTS", default_value = "pinion-admin", value_name = "DIR")]
    pub(crate) certs: PathBuf,
    /// With --secure: uses the authority that is in that folder, and makes no new one.
    #[arg(long, requires = "secure")]
    pub(crate) use_authority: bool,
    /// With --secure: a name or an IP address under which browsers and clients in other languages
    /// reach the store. It may be repeated.
    #[arg(long = "host", requires = "secure", value_name = "HOST")]
    pub(crate) hosts: Vec<String>,
}

/// Options of `pinion demo`.
#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct DemoArguments {
    /// How many stores, 1 to 5: the first makes a cluster, and the others join it.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(crate) stores: u16,
    /// How many cores each store has; by default the machine's processors are shared out.
    #[arg(long, env = "PINION_CORES", value_name = "N")]
    pub(crate) cores: Option<u16>,
    /// How the cores do their input and output.
    #[arg(long, env = "PINION_IO", value_enum, value_name = "KIND")]
    pub(crate) io: Option<Io>,
    /// The port of the first store's core 0; the other cores and stores take the ports after it.
    /// 0 picks free ports. By default 20160, or free ports if that is taken.
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// How much memory each store may take: 512M, say. By default the stores share a quarter of
    /// the machine's.
    #[arg(long, value_name = "SIZE")]
    pub(crate) memory: Option<Size>,
    /// Runs a light load with a moving hot range, so that the page and `pinion top` have something
    /// to show. It writes the raw keys `user/NNNNN` and the transactional keys `account/NNNNN`.
    #[arg(long)]
    pub(crate) load: bool,
    /// Shows keys on the page of the status port.
    #[arg(long, env = "PINION_STATUS_KEYS")]
    pub(crate) status_keys: bool,
    /// Takes only TLS, and makes certificates for the stores and for an administrator.
    #[arg(long)]
    pub(crate) secure: bool,
    /// Stops when the process that started it ends.
    #[arg(long, hide = true)]
    pub(crate) end_with_parent: bool,
}

/// Options of `pinion config`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConfigArguments {
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: ConfigCommand,
}

/// What `pinion config` can be asked to do.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ConfigCommand {
    /// Prints all settings, as flags, environment and file make them, with their documentation.
    /// Those that have their defaults are commented out.
    Print(ServerArguments),
    /// Says what a start would refuse, and changes nothing.
    Check(CheckArguments),
    /// Lets a store on this machine read its file again, and prints what has changed and what needs
    /// a restart. Run it as the store's user or as root; it needs no certificate and no quorum.
    ///
    /// `pinion cluster reload` does the same over the network, and `pinion cluster settings` shows
    /// the settings in effect. Exit status: 0 done, 2 wrong usage or the file cannot be used, which
    /// changes nothing; 3 the store cannot be reached.
    Reload(ReloadArguments),
}

/// Options of `pinion config reload`. One of the first three names the store.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReloadArguments {
    /// The store's process.
    #[arg(long, value_name = "PID")]
    pub(crate) pid: Option<i32>,
    /// The store's data directory.
    #[arg(long, env = "PINION_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// A file whose `data_dir` names the store. The store always reads the file of its start.
    #[arg(long, env = "PINION_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Change nothing: only say what would change.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// How to print.
    #[arg(long, env = "PINION_OUTPUT", default_value = "table", value_enum)]
    pub(crate) output: super::cluster::ClusterOutput,
}

/// Options of `pinion config check`.
#[derive(Clone, Debug, Args)]
pub(crate) struct CheckArguments {
    /// The settings.
    #[command(flatten)]
    pub(crate) server: ServerArguments,
    /// Where the store will run. By default that is this machine if the data directory exists.
    #[arg(long, env = "PINION_CHECK_MACHINE", value_enum, value_name = "WHICH")]
    pub(crate) machine: Option<Machine>,
}

/// Where the store of a checked configuration will run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Machine {
    /// A missing certificate, processor or address, or a limit that is too low, is an error.
    This,
    /// They are warnings, as a build job needs them.
    Other,
}

/// Options of `pinion inspect`.
#[derive(Clone, Debug, Args)]
pub(crate) struct InspectArguments {
    /// The data directory of a stopped store.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// How to print.
    #[arg(long, value_enum, default_value_t = Output::Plain, global = true)]
    pub(crate) output: Output,
    /// How the files are read.
    #[arg(long, env = "PINION_IO", value_enum, value_name = "KIND", global = true)]
    pub(crate) io: Option<Io>,
    /// What to show; without it, an overview.
    #[command(subcommand)]
    pub(crate) command: Option<InspectCommand>,
}

/// What `pinion inspect` can show.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum InspectCommand {
    /// The log's segments and records.
    Log,
    /// The trees' manifests.
    Manifest,
    /// The tables and their properties.
    Tables,
    /// A raw key's versions.
    Key {
        /// The key.
        key: OsString,
        /// The column family: default, lock or write.
        #[arg(long = "cf", default_value = "default", value_parser = family, value_name = "FAMILY")]
        family: ColumnFamily,
        /// The key is written in hexadecimal, and values are printed so.
        #[arg(long)]
        hex: bool,
    },
    /// Checks every checksum.
    Verify,
}
