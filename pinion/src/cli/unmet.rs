//! Refuses the flags whose request a command would not meet.
//!
//! Most such rules are `conflicts_with` and `requires` beside their options. Those here concern
//! options that also have a variable. clap would refuse the variable too, although it may be set
//! for other commands.

use super::raw::{RawArguments, RawCommand};
use super::security::CertCommand;
use super::server::{ConfigArguments, ConfigCommand};
use super::txn::{TxnArguments, TxnCommand};
use super::{Cli, Mode};
use pinion_bulk::options::given::Given;
use pinion_console::exit;
use pinion_console::failure::Failure;
use pinion_console::printer::Output;
use std::io::IsTerminal as _;

/// Fails if the command would ignore one of its flags.
pub(crate) fn check(Cli { given, mode }: &Cli) -> Result<(), Failure> {
    match mode {
        Mode::Raw(RawArguments {
            connection,
            command: RawCommand::Get { exact: true, .. },
            ..
        })
        | Mode::Txn(TxnArguments {
            connection,
            command: TxnCommand::Get { exact: true, .. },
            ..
        }) if connection.output == Output::Json => {
            given.refuse(&["output"], "json does not go with --exact, which prints only the bytes")
        }
        Mode::Watch(watch) if watch.txn && given.has_flag("family") => {
            Err(Failure::new(exit::USAGE, "--cf is for raw keys, and does not go with --txn"))
        }
        Mode::Shell(shell)
            if shell.history.as_ref().is_some_and(|file| file.as_os_str() != "none")
                && (shell.script.is_some() || !std::io::stdin().is_terminal()) =>
        {
            given.refuse(&["history"], "keeps the lines of a terminal, and none of a script")
        }
        Mode::Cert(cert) => check_cert(&cert.command, given),
        Mode::Salvage(salvage) if salvage.backup => {
            given.refuse(&["config"], "is for a new store, and --backup writes none")
        }
        Mode::Config(ConfigArguments { command: ConfigCommand::Reload(_) }) => {
            if given.has_flag("pid") {
                given.refuse(&["data_dir", "config"], "and --pid both name the store: give one")?;
            }
            if given.has_flag("data_dir") {
                let why = "and --data-dir both name the store, which reads the file of its start: \
                           give one";
                given.refuse(&["config"], why)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn check_cert(command: &CertCommand, given: &Given) -> Result<(), Failure> {
    let why = "is not used: only `cert revoke` and `cert allow` ask a cluster";
    match command {
        CertCommand::Revoke { .. } | CertCommand::Allow { .. } => return Ok(()),
        // A signed certificate holds for the cluster at --connect without a call.
        CertCommand::Store { .. }
        | CertCommand::Admin(_)
        | CertCommand::Monitor(_)
        | CertCommand::Client(_) => return given.refuse(&["cluster_id"], why),
        CertCommand::Authority(_) => given.refuse(
            &["certs"],
            "is not used for a new authority; --replaces names the folder of an old one",
        )?,
        CertCommand::Show { folder: Some(_) } => {
            given.refuse(&["certs"], "and DIR both name the folder to show: give one")?;
        }
        CertCommand::Show { folder: None } | CertCommand::Trust { .. } => {}
    }
    given.refuse(&["connect", "cluster_id"], why)
}
