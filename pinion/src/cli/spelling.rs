//! Spellings that every option accepts.

use clap::builder::BoolishValueParser;
use clap::{ArgAction, Command};

/// Lets all options of a command and its subcommands take their choices in any letter case, and
/// lets the environment switch flags with `1`, `yes` or `on`.
pub(crate) fn lenient(command: Command) -> Command {
    command.mut_subcommands(lenient).mut_args(|option| match option.get_action() {
        ArgAction::SetTrue => option.value_parser(BoolishValueParser::new()),
        ArgAction::Set | ArgAction::Append => option.ignore_case(true),
        _ => option,
    })
}
