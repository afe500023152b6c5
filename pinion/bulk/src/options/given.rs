//! Tells the options that the user gave from those that have their defaults.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use pinion_console::exit;
use pinion_console::failure::Failure;

/// The options that the user gave to a command and its subcommands, each by the name of its field.
///
/// It must be the first field of its struct: each later one takes its option out of the matches.
#[derive(Clone, Debug, Default)]
pub struct Given(Vec<(clap::Id, ValueSource)>);

impl Given {
    /// Whether a flag or a variable has set the option.
    pub fn has(&self, field: &str) -> bool {
        self.0.iter().any(|(id, _)| id == field)
    }

    /// Whether the option is on the command line. A variable may be meant for other commands.
    pub fn has_flag(&self, field: &str) -> bool {
        self.0.iter().any(|(id, source)| id == field && *source == ValueSource::CommandLine)
    }

    /// Fails if one of these options is on the command line. `why` follows the flag's name.
    pub fn refuse(&self, fields: &[&str], why: &str) -> Result<(), Failure> {
        let Some(field) = fields.iter().find(|field| self.has_flag(field)) else { return Ok(()) };
        Err(Failure::new(exit::USAGE, format!("--{} {why}", field.replace('_', "-"))))
    }
}

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut given = Self::default();
        given.update_from_arg_matches(matches).map(|()| given)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let sourced = |id: &clap::Id| Some((id.clone(), matches.value_source(id.as_str())?));
        // The matches also have the global options of subcommands, which cannot be asked for here.
        let own = matches.ids().filter(|id| matches.try_contains_id(id.as_str()).is_ok());
        let all = own.filter_map(sourced);
        self.0.extend(all.filter(|(_, source)| *source != ValueSource::DefaultValue));
        matches.subcommand().map_or(Ok(()), |(_, inner)| self.update_from_arg_matches(inner))
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
