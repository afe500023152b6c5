//! A folder of benches/clients: its bench.toml, and its measuring program. The README there is the
//! contract.

use crate::server::output;
use crate::workspace::Tree;
use crate::{setup, shell, workspace};
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::figure;
use serde::Deserialize;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::process::Command;

const FOLDER: &str = "benches/clients";

/// The content of a bench.toml.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Language {
    /// The name of its folder.
    #[serde(skip)]
    pub(crate) name: String,
    #[serde(default)]
    debian: Vec<String>,
    requirements: Option<String>,
    build: Option<String>,
    run: String,
    #[serde(default, rename = "row")]
    pub(super) rows: Vec<Row>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Row {
    pub(super) name: String,
    pub(super) title: String,
    pub(super) ours: Side,
    pub(super) base: Side,
    pub(super) operations: Vec<Operation>,
    pub(super) in_flight: NonZeroU32,
    pub(super) floor: f64,
    pub(super) aim: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Side {
    #[expect(clippy::struct_field_names, reason = "it is the key in the file")]
    pub(super) side: String,
    pub(super) server: ServerKind,
    count: NonZeroU32,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum ServerKind {
    Pinion,
    Valkey,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Operation {
    Get,
    Put,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
        }
    }
}

impl Language {
    /// All languages, in the order of their names.
    pub(crate) fn all() -> Result<Vec<Self>> {
        let mut languages = Vec::new();
        for entry in std::fs::read_dir(workspace::root().join(FOLDER))? {
            let entry = entry?;
            let path = entry.path().join("bench.toml");
            if path.exists() {
                let parsed = Self::parse(&std::fs::read_to_string(&path)?);
                let name = entry.file_name().to_string_lossy().into_owned();
                languages
                    .push(Self { name, ..parsed.with_context(|| path.display().to_string())? });
            }
        }
        languages.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(languages)
    }

    fn parse(text: &str) -> Result<Self> {
        let language: Self = toml::from_str(text)?;
        for Row { name, ours, base, .. } in &language.rows {
            ensure!(ours.side != base.side, "the two sides of {name} have the same name");
        }
        Ok(language)
    }

    /// Installs what the program needs, and builds it.
    pub(super) fn build(&self) -> Result<Program> {
        self.build_in(&Tree::here())
    }

    /// The same with the client of a tree. That of an earlier commit gets today's program.
    pub(crate) fn build_in(&self, tree: &Tree) -> Result<Program> {
        setup::debian(&self.debian.iter().map(String::as_str).collect::<Vec<_>>())?;
        let folder = format!("{FOLDER}/{}", self.name);
        let out = std::path::absolute(tree.target().join("bench-clients").join(&self.name))?;
        std::fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
        let mut variables = vec![("ROOT", tree.root().to_owned()), ("OUT", out)];
        if let Some(requirements) = &self.requirements {
            let python = setup::python(&format!("{folder}/{requirements}"))?;
            variables.push(("PYTHON", std::path::absolute(python)?));
        }
        let ours = workspace::root().join(&folder);
        let folder = tree.root().join(folder);
        if folder != ours {
            shell::run(
                shell::command("cp", ["--recursive", "--no-target-directory"])
                    .args([&ours, &folder]),
            )?;
        }
        let program = Program { folder, variables, run: self.run.clone() };
        if let Some(build) = &self.build {
            shell::run(&mut program.script(Command::new("sh"), build))?;
        }
        Ok(program)
    }
}

/// A measuring program that is built.
pub(crate) struct Program {
    folder: PathBuf,
    variables: Vec<(&'static str, PathBuf)>,
    run: String,
}

impl Program {
    /// Runs the program once in `shell`, and returns its microseconds for a key.
    pub(super) fn measure(
        &self,
        shell: Command,
        (side, address): (&Side, &str),
        operation: Operation,
        in_flight: NonZeroU32,
    ) -> Result<f64> {
        let mut command = self.command(shell);
        command.args([&side.side, address, operation.name()]);
        command.args([in_flight, side.count].map(|number| number.to_string()));
        let time_us = figure(&output(&mut command)?, "/cpu_us_per_key")?;
        ensure!(time_us > 0.0, "{command:?} has measured no time");
        Ok(time_us)
    }

    /// The program in `shell`, without its five arguments.
    pub(crate) fn command(&self, shell: Command) -> Command {
        let mut command: Command = self.script(shell, &format!("{} \"$@\"", self.run));
        command.arg("sh");
        command
    }

    fn script(&self, mut shell: Command, script: &str) -> Command {
        shell.args(["-c", script]).current_dir(&self.folder).envs(self.variables.iter().cloned());
        shell
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of the contract.
    fn example() -> String {
        let readme = std::fs::read_to_string(workspace::root().join(FOLDER).join("README.md"));
        let readme = readme.unwrap();
        readme.split("```").find_map(|block| block.strip_prefix("toml")).unwrap().to_owned()
    }

    #[test]
    fn a_mistake_in_the_file_is_refused() {
        assert!(Language::parse(&example()).is_ok());
        let mistakes =
            [("floor", "flor"), ("\"valkey\"", "\"etcd\""), ("200_000", "0"), ("redigo", "pinion")];
        for (right, wrong) in mistakes {
            assert!(Language::parse(&example().replace(right, wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_program_gets_five_arguments_and_must_print_its_time() {
        let row = &Language::parse(&example()).unwrap().rows[0];
        let measure = |body: &str| {
            let run = format!("bench() {{ {body}; }}; bench");
            let program = Program { folder: ".".into(), variables: Vec::new(), run };
            program.measure(Command::new("sh"), (&row.ours, "a:1"), Operation::Put, row.in_flight)
        };
        let checking = r#"[ "$*" = "pinion a:1 put 64 200000" ] && echo '{"cpu_us_per_key": 1.5}'"#;
        assert_eq!(measure(checking).unwrap().to_string(), "1.5");
        assert!(measure("true").is_err());
        assert!(measure(&format!("{checking}; false")).is_err());
    }
}
