//! Reads what clap prints for `--help`. The result does not depend on where clap wraps lines.

use anyhow::{Context, Result};

/// The help of one command.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Help {
    /// The paragraphs before the usage.
    pub(super) about: Vec<String>,
    pub(super) usage: Vec<String>,
    pub(super) commands: Vec<Entry>,
    /// The positional arguments and the options, without `--help` and `--version`.
    pub(super) arguments: Vec<Entry>,
}

/// A subcommand, an argument or an option.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Entry {
    /// As in `-c, --connect <ADDRESS>`.
    pub(super) name: String,
    pub(super) text: String,
    /// The possible values, if they have descriptions: `json: One object a line`.
    pub(super) values: Vec<String>,
}

impl Help {
    pub(super) fn parse(printed: &str) -> Result<Self> {
        let (about, rest) = printed.split_once("Usage: ").context("the help has no usage")?;
        let (usage, lists) = rest.split_once("\n\n").unwrap_or((rest, ""));
        let mut help = Self {
            about: about.split_terminator("\n\n").map(unwrap_lines).collect(),
            usage: usage.lines().map(unwrap_lines).collect(),
            ..Self::default()
        };
        let mut entries = &mut help.arguments;
        let mut is_in_values = false;
        for line in lists.lines() {
            let text = line.trim_start();
            let indent = line.len() - text.len();
            if text.is_empty() || text == "Possible values:" {
                is_in_values = !text.is_empty();
            } else if line == "Commands:" {
                entries = &mut help.commands;
            } else if indent == 0 && text.ends_with(':') {
                entries = &mut help.arguments;
            } else if indent == 2 || (indent == 6 && text.starts_with("--")) {
                let (name, text) = text.split_once("  ").unwrap_or((text, ""));
                let text = unwrap_lines(text);
                entries.push(Entry { name: name.to_owned(), text, values: Vec::new() });
            } else {
                let entry = entries.last_mut().filter(|_| indent > 0);
                let entry = entry.with_context(|| format!("this line is in no list: {line}"))?;
                entry.add_line(text, is_in_values);
            }
        }
        help.commands.retain(|entry| entry.name != "help");
        help.arguments.retain(|entry| !matches!(&*entry.name, "-h, --help" | "-V, --version"));
        Ok(help)
    }
}

impl Entry {
    /// The long name, if this is an option.
    pub(super) fn flag(&self) -> Option<&str> {
        self.name.split([' ', '[', '=']).find(|word| word.starts_with("--"))
    }

    fn add_line(&mut self, line: &str, is_in_values: bool) {
        if is_in_values && let Some(value) = line.strip_prefix("- ") {
            self.values.push(unwrap_lines(value));
        } else {
            let text = self.values.last_mut().filter(|_| is_in_values).unwrap_or(&mut self.text);
            *text = unwrap_lines(&format!("{text} {line}"));
        }
    }
}

fn unwrap_lines(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::builder::PossibleValue;
    use clap::{Arg, Command};

    #[test]
    fn every_layout_of_clap_gives_the_same_words() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..200 {
            let words = ["key", "--limit", "Options:", "größer", "<N>", "`a b`"];
            let words = (0..random.usize(1..40)).map(|_| random.choice(words).unwrap());
            let text = words.collect::<Vec<_>>().join(" ");
            let mut command = Command::new("a")
                .term_width(random.usize(40..120))
                .about(&text)
                .subcommand(Command::new("get").about(&text))
                .arg(Arg::new("K").help(&text))
                .arg(Arg::new("N").long("limit").help(&text).help_heading("More"));
            let printed =
                if random.bool() { command.render_long_help() } else { command.render_help() };
            let entry =
                |name: &str| Entry { name: name.into(), text: text.clone(), values: vec![] };
            let expected = Help {
                about: vec![text.clone()],
                usage: vec!["a [OPTIONS] [K] [COMMAND]".to_owned()],
                commands: vec![entry("get")],
                arguments: vec![entry("[K]"), entry("--limit <N>")],
            };
            assert_eq!(Help::parse(&printed.to_string()).unwrap(), expected, "{printed}");
        }
    }

    #[test]
    fn possible_values_are_kept_apart_from_the_default() {
        let json = PossibleValue::new("json").help("One object for each line of the output");
        let output = Arg::new("F").help("Format").value_parser([json]).default_value("json");
        let printed = Command::new("a").term_width(40).arg(output).render_long_help();
        let help = Help::parse(&printed.to_string()).unwrap();
        assert_eq!(help.arguments[0].text, "Format [default: json]");
        assert_eq!(help.arguments[0].values, ["json: One object for each line of the output"]);
    }

    #[test]
    fn no_text_is_dropped_in_silence() {
        assert!(Help::parse("no help").is_err());
        assert!(Help::parse("Usage: a\n\nOptions:\n  -a  A\n\nAn epilogue.\n").is_err());
    }
}
