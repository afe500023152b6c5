//! A folder of benches/clients: its bench.toml, and its measuring program. The README there is the
//! contract.

use super::Values;
use crate::cost::Cost;
use crate::server::{Server, output, pinned};
use crate::usage::{Usage, processor_time};
use crate::workspace::Tree;
use crate::{setup, shell, workspace};
use anyhow::{Context, Result, ensure};
use pinion_harness::figures::figure;
use serde::Deserialize;
use std::io::{BufRead as _, BufReader};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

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
    /// The side that `bench features` measures.
    pub(crate) side: String,
    /// The operations that this side cannot make.
    #[serde(default)]
    pub(crate) lacks: Vec<String>,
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
    pub(super) in_flight: NonZeroUsize,
    pub(super) floor: f64,
    pub(super) aim: f64,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Side {
    #[expect(clippy::struct_field_names, reason = "it is the key in the file")]
    pub(super) side: String,
    pub(super) server: ServerKind,
    pub(super) count: NonZeroUsize,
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

/// One run of a measuring program.
#[derive(Clone, Copy)]
pub(crate) struct Job<'a> {
    pub(crate) side: &'a str,
    pub(crate) address: &'a str,
    pub(crate) operation: &'a str,
    pub(crate) in_flight: usize,
    pub(crate) count: usize,
    pub(crate) values: &'a Values,
    /// A further figure that the program prints. It becomes the count of the cost.
    pub(crate) counted: Option<&'a str>,
}

impl Program {
    /// Puts all keys of a job.
    pub(crate) fn fill(&self, job: &Job<'_>) -> Result<()> {
        let job = Job { operation: "put", in_flight: 64, count: job.values.count(), ..*job };
        output(&mut self.command(Command::new("sh"), &job)).map(drop)
    }

    /// Runs the program on one processor, and returns the cost of an operation.
    pub(crate) fn measure(&self, cpu: usize, job: &Job<'_>, server: &Server) -> Result<Cost> {
        self.measure_in(pinned(cpu, Path::new("sh")), job, server)
    }

    fn measure_in(&self, shell: Command, job: &Job<'_>, server: &Server) -> Result<Cost> {
        let mut command = self.command(shell, job);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut printed = BufReader::new(child.stdout.take().context("it has no output")?);
        printed.read_line(&mut String::new())?;
        // The program waits for the end of its input, so the server's time excludes the warm-up.
        server.wait_until_idle()?;
        let before = processor_time(server.id())?;
        drop(child.stdin.take());
        let mut figures = String::new();
        printed.read_line(&mut figures)?;
        let spent = processor_time(server.id())?.saturating_sub(before);
        ensure!(child.wait()?.success(), "{command:?} failed");
        let usage = Usage {
            server_us: spent.as_secs_f64() * 1e6 / f64::from(u32::try_from(job.count)?),
            client_us: figure(&figures, "/cpu_us")?,
            ..Usage::default()
        };
        ensure!(usage.client_us > 0.0, "{command:?} has measured no time");
        let counted = job.counted.map(|name| figure(&figures, &format!("/{name}")));
        let count = counted.transpose()?.unwrap_or(f64::NAN);
        Ok(Cost { rate: figure(&figures, "/per_second")?, usage, count, ..Cost::default() })
    }

    fn command(&self, shell: Command, job: &Job<'_>) -> Command {
        let mut command = self.script(shell, &format!("{} \"$@\"", self.run));
        command.args(["sh", job.side, job.address, job.operation]);
        command.args([job.in_flight, job.count].map(|number| number.to_string()));
        command.arg(&job.values.path).arg(job.values.shape.value_bytes().to_string());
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
    fn a_program_gets_its_arguments_and_must_print_its_time() {
        let folder = tempfile::tempdir().unwrap();
        let values = &Values::compared(folder.path()).unwrap();
        let server = Server::spawn(Command::new("sleep").arg("600")).unwrap();
        let job = Job {
            side: "pinion",
            address: "a:1",
            operation: "put",
            in_flight: 64,
            count: 2000,
            values,
            counted: None,
        };
        let measure = |body: &str| {
            let run = format!("bench() {{ {body}; }}; bench");
            let program = Program { folder: ".".into(), variables: Vec::new(), run };
            program.measure_in(Command::new("sh"), &job, &server)
        };
        let checking = r#"[ "$1 $2 $3 $4 $5 $7" = "pinion a:1 put 64 2000 100" -a -s "$6" ] &&
            echo warm && cat && echo '{"cpu_us": 1.5, "per_second": 9}'"#;
        assert_eq!(measure(checking).unwrap().usage.client_us.to_string(), "1.5");
        assert!(measure("true").is_err());
        assert!(measure(&format!("{checking}; false")).is_err());
    }
}
