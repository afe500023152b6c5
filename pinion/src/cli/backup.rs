//! Options of `pinion backup` and `pinion restore`.

use clap::{Args, Subcommand, ValueEnum};
use pinion_backup::{BackupId, Until};
use pinion_client::Timestamp;
use pinion_console::connection::{ConnectArguments, Priority};
use pinion_console::keys::Bytes;
use pinion_console::{times, units};
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

/// Regions that are read or written at the same time, at most. A core has no more cursors.
const PARALLEL_MAX: usize = 32;

/// Options of `pinion backup`.
#[derive(Debug, Args)]
pub(crate) struct BackupArguments {
    /// How to reach the cluster. `list`, `verify` and `prune` need none.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: BackupCommand,
}

/// What `pinion backup` can be asked to do.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Adds a backup with every write that was acknowledged before the command began.
    Create(CreateArguments),
    /// Keeps all commits of transactional keys until it is stopped, for `pinion restore --until`.
    Follow(FollowArguments),
    /// Lists the backups of a destination, the oldest first.
    List(DestinationArguments),
    /// Reads a whole backup, and checks every byte that a restore needs.
    Verify(VerifyArguments),
    /// Removes old backups, but none that a remaining one needs.
    Prune(PruneArguments),
    /// Lets the cluster forget its unfinished restores. The keys that they have written stay.
    AbandonRestore,
}

/// Where backups are.
#[derive(Debug, Args)]
pub(crate) struct DestinationArguments {
    /// A directory, `s3://BUCKET/PREFIX`, or `-` for a tar archive on standard output or input.
    /// Such an archive can also be read from a file.
    ///
    /// S3 is configured by AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and
    /// AWS_ENDPOINT_URL.
    #[arg(value_name = "DEST")]
    pub(crate) place: OsString,
    /// Without keys for S3, asks the cloud for the credentials of this machine or container.
    #[arg(long, env = "PINION_INSTANCE_CREDENTIALS")]
    pub(crate) instance_credentials: bool,
    /// A file with secret keys, as `age-keygen` writes it. The first key encrypts all new files.
    /// Repeat the option to read the files of earlier keys too.
    #[arg(long, env = "PINION_BACKUP_KEY_FILE", hide_env_values = true, value_name = "FILE")]
    pub(crate) key_file: Vec<PathBuf>,
}

/// Which files a command with a key accepts.
#[derive(Debug, Args)]
pub(crate) struct TrustArguments {
    /// With --key-file, also accepts files that are not encrypted, such as backups from before the
    /// first key. Anyone with write access to the destination can add such files.
    #[arg(long)]
    pub(crate) allow_unencrypted: bool,
}

/// Options of `pinion backup create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArguments {
    /// Where the backup goes.
    #[command(flatten)]
    pub(crate) destination: DestinationArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// Stores only what differs from the destination's newest backup. All keys are still read.
    #[arg(long)]
    pub(crate) incremental: bool,
    /// Leaves an interrupted backup unfinished. By default the command finishes it, and uses it as
    /// the base of the new one.
    #[arg(long)]
    pub(crate) fresh: bool,
    /// Bytes of keys and values to read in a second at most; 0 for no limit.
    #[arg(long, default_value = "100M", value_parser = units::size, value_name = "SIZE")]
    pub(crate) rate: u64,
    /// Regions to read at the same time.
    #[arg(long, default_value = "4", value_parser = parallel, value_name = "COUNT")]
    pub(crate) parallel: NonZeroUsize,
    /// How long an interrupted backup can be continued. The stores keep old versions for as long.
    /// The default is 1h.
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    pub(crate) hold: Option<Duration>,
}

/// Options of `pinion backup follow`.
#[derive(Debug, Args)]
pub(crate) struct FollowArguments {
    /// Where the backups are.
    #[command(flatten)]
    pub(crate) destination: DestinationArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// How often the commits are written.
    #[arg(long, default_value = "10s", value_parser = units::duration, value_name = "TIME")]
    pub(crate) every: Duration,
    /// How long the command may be stopped without a gap. The stores keep old versions for as long,
    /// and at least for three times --every.
    #[arg(long, default_value = "1h", value_parser = units::duration, value_name = "TIME")]
    pub(crate) hold: Duration,
}

/// Options of `pinion backup verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArguments {
    /// Where the backup is.
    #[command(flatten)]
    pub(crate) destination: DestinationArguments,
    /// Which files it accepts.
    #[command(flatten)]
    pub(crate) trust: TrustArguments,
    /// The backup's name. By default it is the newest complete one.
    #[arg(long, value_parser = backup_id, value_name = "NAME")]
    pub(crate) backup: Option<BackupId>,
}

/// Options of `pinion backup prune`.
#[derive(Debug, Args)]
pub(crate) struct PruneArguments {
    /// Where the backups are.
    #[command(flatten)]
    pub(crate) destination: DestinationArguments,
    /// How many of the newest backups that can be restored to keep; at least 1.
    #[arg(long, value_name = "COUNT")]
    pub(crate) keep: NonZeroUsize,
    /// Also keeps all backups that are at most so much older than the newest backup or
    /// change, and all followed times since then.
    #[arg(long, value_parser = units::duration, value_name = "TIME")]
    pub(crate) keep_within: Option<Duration>,
    /// Does not read the data of the kept backups. One that is damaged may then count as kept.
    #[arg(long)]
    pub(crate) no_verify: bool,
    /// Prints what would be removed, and removes nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Options of `pinion restore`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct RestoreArguments {
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Whether other clients go first.
    #[command(flatten)]
    pub(crate) priority: Priority,
    /// Where the backup is.
    #[command(flatten)]
    pub(crate) destination: DestinationArguments,
    /// Which files it accepts.
    #[command(flatten)]
    pub(crate) trust: TrustArguments,
    /// The backup's name. By default it is the newest complete one. If `pinion backup follow` has
    /// kept later commits, this option or --until must say which time is meant.
    #[arg(long, value_parser = backup_id, value_name = "NAME")]
    pub(crate) backup: Option<BackupId>,
    /// Brings the transactional keys to this time, by the commits that `pinion backup follow` has
    /// kept: a time such as `2030-01-31T14:05:00Z`, a timestamp, or `latest`.
    #[arg(long, value_parser = until, value_name = "TIME")]
    pub(crate) until: Option<Until>,
    /// Restores only the keys with this prefix, and leaves rules and settings alone.
    #[arg(long)]
    pub(crate) prefix: Option<Bytes>,
    /// Restores only the keys from this one on, and leaves rules and settings alone.
    #[arg(long, conflicts_with = "prefix", value_name = "KEY")]
    pub(crate) start: Option<Bytes>,
    /// Restores only the keys before this one, and leaves rules and settings alone.
    #[arg(long, conflicts_with = "prefix", value_name = "KEY")]
    pub(crate) end: Option<Bytes>,
    /// The prefix, the start and the end are written in hexadecimal.
    #[arg(long, env = "PINION_HEX")]
    pub(crate) hex: bool,
    /// Restores only one kind of keys, and leaves rules and settings alone.
    #[arg(long, value_enum, value_name = "KIND")]
    pub(crate) only: Option<KeyKind>,
    /// Leaves the cluster's rules and settings alone, and without --users also its quotas.
    #[arg(long)]
    pub(crate) no_settings: bool,
    /// Adds the backup's users, roles, limits and quotas, also with only a part of the keys. A
    /// restore of all keys adds them by default. Tokens are in no backup.
    #[arg(long)]
    pub(crate) users: bool,
    /// Leaves the cluster's users, roles and limits alone. Revocations are always added.
    #[arg(long, conflicts_with = "users")]
    pub(crate) no_users: bool,
    /// Finishes the interrupted restore, with its backup, time and keys. The cluster may have keys
    /// that equal the backup's.
    #[arg(long = "continue")]
    pub(crate) continues: bool,
    /// Bytes of keys and values to write in a second at most; 0 for no limit.
    #[arg(long, default_value = "0", value_parser = units::size, value_name = "SIZE")]
    pub(crate) rate: u64,
    /// Batches to write at the same time, each to another region while there are enough.
    #[arg(long, default_value = "4", value_parser = parallel, value_name = "COUNT")]
    pub(crate) parallel: NonZeroUsize,
}

/// A kind of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum KeyKind {
    /// Raw keys, of all families.
    Raw,
    /// Transactional keys.
    Txn,
}

fn backup_id(text: &str) -> Result<BackupId, String> {
    text.parse().map_err(|_| "`pinion backup list` prints the names of backups".to_owned())
}

fn until(text: &str) -> Result<Until, String> {
    if text == "latest" {
        return Ok(Until::Latest);
    }
    if let Ok(timestamp) = text.parse() {
        return Ok(Until::Timestamp(Timestamp(timestamp)));
    }
    // A time without a zone could be meant as local time, and would be hours off.
    let time = text.strip_suffix('Z').or_else(|| text.strip_suffix("+00:00"));
    let time = time.and_then(times::date_and_time).map(pinion_types::ClusterTime::of_date);
    time.map(Until::Time).ok_or_else(|| {
        "give a time in UTC such as 2030-01-31T14:05:00Z, a timestamp, or `latest`".to_owned()
    })
}

fn parallel(text: &str) -> Result<NonZeroUsize, String> {
    let count = text.parse().ok().filter(|count: &NonZeroUsize| count.get() <= PARALLEL_MAX);
    count.ok_or_else(|| format!("give a number from 1 to {PARALLEL_MAX}"))
}
