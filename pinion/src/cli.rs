//! The command line: what can be asked for, and how. Every option has an environment variable.

pub(crate) mod backup;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod lock;
pub(crate) mod raw;
pub(crate) mod salvage;
pub(crate) mod security;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod shell;
pub(crate) mod spelling;
pub(crate) mod txn;
pub(crate) mod unmet;
pub(crate) mod usage;
pub(crate) mod watch;

use backup::{BackupArguments, RestoreArguments};
use clap::{Parser, Subcommand};
use cluster::ClusterArguments;
use pinion_bulk::options::bench::{BenchArguments, ReportArguments};
use pinion_bulk::options::export::{ExportArguments, ImportArguments};
use pinion_bulk::options::given::Given;
use pinion_console::connection::ConnectArguments;
use raw::RawArguments;
use security::{AccessArguments, CertArguments, RoleCommand, TokenCommand, UserCommand};
use server::{ConfigArguments, DemoArguments, InitArguments, InspectArguments, ServerArguments};
use shell::ShellArguments;
use std::path::PathBuf;
use txn::TxnArguments;

/// A thread-per-core, distributed, transactional key-value store.
#[derive(Debug, Parser)]
#[command(name = "pinion", version, about, propagate_version = true, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) given: Given,
    /// What to do.
    #[command(subcommand)]
    pub(crate) mode: Mode,
}

/// What `pinion` can be asked to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Mode {
    /// Founds a cluster: makes an empty directory its first store, and prints the cluster's id.
    ///
    /// `pinion server` then serves the store. Further stores join it with `pinion server --join`.
    Init(InitArguments),
    /// Serves a store until SIGTERM or SIGINT.
    Server(ServerArguments),
    /// Serves a throw-away store, or a cluster of several, in temporary directories.
    Demo(DemoArguments),
    /// Reads and writes raw keys.
    ///
    /// Exit status: 0 done, 1 not found or not swapped, 2 wrong usage, 3 an error from the server,
    /// 5 it is not known whether the write was done.
    Raw(RawArguments),
    /// Reads and writes transactional keys, and shows and resolves locks.
    ///
    /// Exit status: 0 done, 1 not found or a condition does not hold, 2 wrong usage, 3 an error
    /// from the cluster, 4 another transaction was in the way: run it again, 5 it is not known
    /// whether the transaction is committed: ask with `pinion txn outcome`.
    Txn(TxnArguments),
    /// Grants, prolongs, revokes and shows leases. The keys of a lease are deleted when it ends.
    ///
    /// Exit status: 0 done, 1 the lease has ended, 2 wrong usage, 3 an error from the cluster or
    /// the lease is another user's, 5 it is not known whether the lease is revoked.
    Lease(lease::LeaseArguments),
    /// Waits for a lock, and runs a command while it holds the lock.
    ///
    /// The command finds the fencing number in PINION_FENCE, and the lock's lease in PINION_LEASE.
    /// If the lock is lost, the command and its children get SIGTERM, and SIGKILL within 2 s.
    ///
    /// Exit status: that of the command, or 128 plus its signal; 1 the given lease has ended, 2
    /// wrong usage, 3 an error from the cluster or the lock was lost, 4 the lock has a holder or
    /// earlier waiters, 126 the command cannot be run, 127 it is not found.
    Lock(lock::LockArguments),
    /// Runs raw calls and transactions that are typed at a prompt, or read from a script.
    ///
    /// `help` at the prompt lists the commands. A script is checked as a whole before it runs, and
    /// stops at the first command that fails. Its exit status is that of `pinion txn`; a key that
    /// is not there is no failure.
    Shell(ShellArguments),
    /// Prints the changes of a key or a range as they happen, until it is stopped.
    ///
    /// Exit status: 0 the limit is reached, 2 wrong usage, 3 an error from the cluster, 4 the
    /// changes after the position are gone: begin anew, and scan the range again.
    Watch(watch::WatchArguments),
    /// Writes a range of keys to a file of JSON Lines, CSV or TSV.
    ///
    /// The file appears only when it is complete. Exit status: 0 done, 2 wrong usage or the file
    /// exists, 3 an error from the cluster or the file cannot be written.
    Export(ExportArguments),
    /// Writes the keys of a file of JSON Lines, CSV or TSV to the cluster.
    ///
    /// A regular file is checked to its end first, and then written in batches. Exit status: 0
    /// done, 2 wrong usage or a mistake in the file, 3 an error from the cluster, 4 another
    /// transaction was in the way, 5 it is not known whether a batch was written.
    Import(ImportArguments),
    /// Shows a cluster's stores and regions, and changes who keeps and who leads them.
    ///
    /// Exit status: 0 done, 1 a list is printed but lacks the part of a store, 2 wrong usage, 3 an
    /// error from the cluster, 5 it is not known whether the change was made.
    Cluster(ClusterArguments),
    /// Shows a cluster live: stores, cores, regions by load, calls and a heat map of the keys.
    ///
    /// Keys: 1 to 8 or Tab choose a tab, the arrows scroll, p pauses, q quits. Without a terminal,
    /// or with `--output json`, it prints one view and ends, with status 1 if a store is down.
    Top(TopArguments),
    /// Backs a cluster up while it serves, and lists, verifies and prunes backups.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error from the cluster or the destination.
    Backup(BackupArguments),
    /// Writes a backup into an empty cluster, or a part of it into an empty range.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error from the cluster or the backup.
    Restore(RestoreArguments),
    /// Makes, shows and revokes certificates.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error in a file or from the cluster.
    Cert(CertArguments),
    /// Manages the users of a secure cluster, and limits their rates.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error from the cluster, 5 it is not known whether
    /// the change was made.
    User(AccessArguments<UserCommand>),
    /// Manages roles: which prefixes of keys may be read and written.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error from the cluster, 5 it is not known whether
    /// the change was made.
    Role(AccessArguments<RoleCommand>),
    /// Manages the tokens with which users log in and new stores join.
    ///
    /// Exit status: 0 done, 2 wrong usage, 3 an error from the cluster, 5 it is not known whether
    /// the change was made.
    Token(AccessArguments<TokenCommand>),
    /// Manages quotas: how much space the keys with a prefix may take. It needs no users.
    ///
    /// Above a quota, writes that add data are refused, while reads and deletes go on.
    ///
    /// Exit status: 0 done, 1 the list lacks some of the used space, 2 wrong usage, 3 an error from
    /// the cluster, 5 it is not known whether the change was made.
    Quota(AccessArguments<limits::QuotaCommand>),
    /// Measures a store or cluster, and writes a report of its latencies.
    Bench(Box<BenchArguments>),
    /// Compares reports of `pinion bench`, and merges their histograms.
    Report(ReportArguments),
    /// Looks into the data directory of a stopped store.
    Inspect(InspectArguments),
    /// Saves the keys of a stopped store that no longer starts, as a new store or as a backup.
    ///
    /// It needs only the tables, changes nothing in DIR, and names the keys that it cannot vouch
    /// for. Exit status: 0 nothing is lost; 1 DEST is written, but keys are lost, in doubt or
    /// guessed; 2 wrong usage or DEST is not empty; 3 the store runs, or a file cannot be read or
    /// written.
    Salvage(salvage::SalvageArguments),
    /// Shows and checks the settings of a store, and lets it reload them while it runs.
    Config(ConfigArguments),
    /// Prints a shell's completions.
    Completions(CompletionsArguments),
    /// Prints the manual page, or writes all of them to a directory.
    Man(ManArguments),
}

/// Options of `pinion top`.
#[derive(Debug, clap::Args)]
pub(crate) struct TopArguments {
    /// How to reach the cluster.
    #[command(flatten)]
    pub(crate) connection: ConnectArguments,
    /// Measures for a second, prints tables, and ends.
    #[arg(long)]
    pub(crate) once: bool,
}

/// Options of `pinion completions`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArguments {
    /// The shell.
    pub(crate) shell: clap_complete::Shell,
}

/// Options of `pinion man`.
#[derive(Debug, clap::Args)]
pub(crate) struct ManArguments {
    /// Writes `pinion.1`, `pinion-server.1`, … to this directory.
    #[arg(long, value_name = "DIR")]
    pub(crate) directory: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        spelling::lenient(Cli::command()).debug_assert();
    }

    /// clap gives both the same value, and panics if their types differ.
    #[test]
    fn no_argument_has_the_id_of_another_one_that_is_global() {
        fn check(command: &clap::Command, globals: &[&clap::Arg]) {
            for own in command.get_arguments() {
                let clashes = |global: &&clap::Arg| {
                    global.get_id() == own.get_id() && global.get_long() != own.get_long()
                };
                assert!(!globals.iter().any(clashes), "{} of {command}", own.get_id());
            }
            let own = command.get_arguments().filter(|own| own.is_global_set());
            let globals: Vec<_> = own.chain(globals.iter().copied()).collect();
            command.get_subcommands().for_each(|command| check(command, &globals));
        }
        check(&Cli::command(), &[]);
    }

    #[test]
    fn options_may_stand_before_and_after_the_command() {
        for line in [
            "pinion raw --connect 127.0.0.1:1 --hex get 6b",
            "pinion raw get --hex 6b --connect 127.0.0.1:1",
        ] {
            let cli = Cli::try_parse_from(line.split(' ')).unwrap();
            let Mode::Raw(arguments) = cli.mode else { panic!("{line}") };
            assert!(arguments.hex && arguments.connection.connect == "127.0.0.1:1");
        }
    }
    #[test]
    fn commands_in_the_documents_are_commands() {
        let documents = [
            include_str!("../../README.md"),
            include_str!("../../docs/command-line.md"),
            include_str!("../../docs/comparing.md"),
            include_str!("../../docs/getting-started.md"),
            include_str!("../../docs/monitoring.md"),
            include_str!("../../docs/operating/backups.md"),
            include_str!("../../docs/operating/cluster.md"),
            include_str!("../../docs/operating/failures.md"),
            include_str!("../../docs/operating/running.md"),
            include_str!("../../docs/operating/salvage.md"),
            include_str!("../../docs/operating/sharing.md"),
            include_str!("../../docs/operating/slow.md"),
            include_str!("../../docs/operating/upgrading.md"),
            include_str!("../../docs/performance.md"),
            include_str!("../../docs/reports.md"),
            include_str!("../../docs/security.md"),
            include_str!("../../docs/settings.md"),
            include_str!("../../docs/watch.md"),
            include_str!("../../docs/workloads.md"),
        ];
        let mut commands = 0;
        for line in documents.iter().flat_map(|document| document.lines()) {
            let command = line.split(" #").next().unwrap_or_default().trim_end_matches([' ', '&']);
            // A prompt's line may also have the syntax of a shell.
            let typed = command.strip_prefix("$ ").filter(|it| !it.contains(['|', '>', '\'', '"']));
            let command = typed.unwrap_or(command);
            if command.starts_with("pinion ") {
                let parsed = Cli::try_parse_from(command.split_whitespace());
                let cli = parsed.unwrap_or_else(|error| panic!("{command}: {error}"));
                let checked = unmet::check(&cli);
                assert!(checked.is_ok(), "{command}: {checked:?}");
                commands += 1;
            }
        }
        assert!(commands > 8, "{commands} commands were found");
    }
}
