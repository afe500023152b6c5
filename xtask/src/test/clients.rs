//! `cargo xtask clients`: the suite of tests/clients, and the lints of the clients.
//!
//! A language is a folder of tests/clients with an adapter.toml. This module sets up what the
//! language needs, and pytest builds its adapter and runs the tests.

use super::long::LongTests;
use super::released::{REQUIREMENTS, python_with_store};
use super::results::Results;
use super::{needs, output};
use crate::{setup, shell, workspace};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;
use toml::Value;

const FOLDER: &str = "tests/clients";
const COMMAND: &str = "cargo xtask clients";

/// Which clients `cargo xtask clients` examines, and how.
#[derive(Args)]
pub(crate) struct ClientsArguments {
    /// Folders of tests/clients, such as go; by default all that the machine allows
    languages: Vec<String>,
    /// Do not test: build the clients and run their linters
    #[arg(long)]
    lint: bool,
    /// With --lint: use what an earlier run of the tests has built
    #[arg(long, requires = "lint")]
    tested: bool,
    /// Use this store, and not the one that the tests build
    #[arg(long, value_name = "FILE", conflicts_with = "lint")]
    program: Option<PathBuf>,
}

pub(crate) fn run(arguments: &ClientsArguments) -> Result<()> {
    let languages = Language::load(&arguments.languages)?;
    if arguments.lint {
        let python = setup::python(REQUIREMENTS)?;
        return languages.iter().try_for_each(|language| language.lint(&python, arguments.tested));
    }
    let program = match &arguments.program {
        Some(program) => std::path::absolute(program)?,
        None => workspace::build_tested("pinion")?,
    };
    let mut results = Results::default();
    run_allowed(&program, &arguments.languages, &LongTests::default(), &mut results)?;
    println!("{results}");
    ensure!(results.failed() == 0, "tests failed");
    ensure!(results.passed > 0, "no test ran");
    ensure!(arguments.languages.is_empty() || results.is_complete(), "a language was left out");
    Ok(())
}

/// Tests the named languages, or else all, as far as the machine allows.
pub(super) fn run_allowed(
    program: &Path,
    names: &[String],
    skipped: &LongTests,
    results: &mut Results,
) -> Result<()> {
    // The scenarios of every language use the Python client as their witness.
    let witness = Language::read("python")?;
    let python = setup::python(REQUIREMENTS).context("no Python");
    let python = match python.and_then(|it| witness.set_up("needs", &it).map(|()| it)) {
        Ok(python) => python,
        Err(error) => {
            results.leave_out(FOLDER, format!("{error:#}"));
            return Ok(());
        }
    };
    list_tests_without_pycapnp(&python, names, results)?;
    let mut allowed = Vec::new();
    for language in Language::load(names)? {
        match language.set_up("needs", &python) {
            Ok(()) => allowed.push(language.name),
            Err(why) => {
                results.leave_out(&format!("{FOLDER}/{}", language.name), format!("{why:#}"));
            }
        }
    }
    if allowed.is_empty() {
        return Ok(());
    }
    let mut pytest = python_with_store(&python, program)?;
    add_conda_programs(&mut pytest)?;
    pytest.args(["-m", "pytest", "-rfE", "--color=no", "-p", "no:cacheprovider", FOLDER]);
    pytest.args(skipped.pytest_arguments());
    pytest.env("PINION_CLIENTS", allowed.join(" ")).env("PROFILE", workspace::TESTED_PROFILE);
    let failed = results.failed();
    let each = |line: &str| results.add_pytest(line, COMMAND);
    let has_passed = output::watch("clients", pytest, each)?;
    results.end_step(has_passed, failed, COMMAND);
    Ok(())
}

/// Sets up what the language in this folder of tests/clients needs, or says why it cannot.
pub(crate) fn set_up_language(name: &str) -> Result<()> {
    Language::read(name)?.set_up("needs", Path::new("python3"))
}

/// Puts the programs that languages have got from conda-forge first on the path of `command`.
/// Call it after the languages are set up.
pub(crate) fn add_conda_programs(command: &mut Command) -> Result<()> {
    let mut folders = Vec::new();
    for language in Language::load(&[])? {
        let needs = list(&language.settings, "needs");
        for package in needs.iter().filter_map(|need| need.get("conda").and_then(Value::as_str)) {
            folders.push(setup::conda_prefix(package)?.join("bin"));
        }
    }
    folders.dedup();
    folders.retain(|folder| folder.exists());
    if !folders.is_empty() {
        let path = std::env::var_os("PATH").unwrap_or_default();
        folders.extend(std::env::split_paths(&path));
        command.env("PATH", std::env::join_paths(folders)?);
    }
    Ok(())
}

/// Lists the tests that conftest.py leaves out if `python` has no pycapnp.
fn list_tests_without_pycapnp(
    python: &Path,
    names: &[String],
    results: &mut Results,
) -> Result<()> {
    let Err(why) = needs::pycapnp(python) else { return Ok(()) };
    // A run of named languages is incomplete only if it lacks one of them.
    let add = if names.is_empty() { Results::leave_out } else { Results::excuse };
    let path = workspace::root().join(FOLDER).join("needs_pycapnp.txt");
    for tests in std::fs::read_to_string(path)?.lines() {
        add(results, &format!("{FOLDER}/{tests}*"), format!("no pycapnp: {why}"));
    }
    Ok(())
}

/// A folder of tests/clients with its adapter.toml, which tests/clients/README.md describes.
struct Language {
    name: String,
    settings: Value,
}

impl Language {
    /// The named languages, or else all.
    fn load(names: &[String]) -> Result<Vec<Self>> {
        let mut known = Vec::new();
        for entry in std::fs::read_dir(workspace::root().join(FOLDER))? {
            let entry = entry?;
            if entry.path().join("adapter.toml").exists() {
                known.push(entry.file_name().to_string_lossy().into_owned());
            }
        }
        known.sort();
        for name in names {
            ensure!(known.contains(name), "{name} is none of the languages: {}", known.join(", "));
        }
        known.retain(|name| names.is_empty() || names.contains(name));
        known.iter().map(|name| Self::read(name)).collect()
    }

    fn read(name: &str) -> Result<Self> {
        let path = workspace::root().join(FOLDER).join(name).join("adapter.toml");
        let read = || anyhow::Ok(toml::from_str(&std::fs::read_to_string(&path)?)?);
        let settings = read().with_context(|| path.display().to_string())?;
        Ok(Self { name: name.to_owned(), settings })
    }

    /// Installs the needs under `key` that the machine lacks, or says why it cannot.
    fn set_up(&self, key: &str, python: &Path) -> Result<()> {
        for need in list(&self.settings, key) {
            let text = |field: &str| {
                let text = need.get(field).and_then(Value::as_str);
                text.with_context(|| format!("a need of {} has no `{field}`", self.name))
            };
            let (what, probe) = (text("what")?, text("probe")?);
            let check = || {
                let output = self.shell(probe, python)?.output()?;
                ensure!(output.status.success(), "no {what}: `{probe}` fails");
                let Ok(oldest) = text("version") else { return Ok(()) };
                setup::check_version(&String::from_utf8_lossy(&output.stdout), oldest)
                    .with_context(|| format!("{what} is too old"))
            };
            if let Err(why) = check() {
                if let Ok(package) = text("conda") {
                    let advice = format!("install {package} by hand, or install micromamba");
                    setup::conda(package).with_context(|| format!("{why:#}; {advice}"))?;
                } else {
                    setup::debian(&texts(need, "debian")).with_context(|| format!("{why:#}"))?;
                }
                check()?;
            }
        }
        Ok(())
    }

    fn lint(&self, python: &Path, is_built: bool) -> Result<()> {
        let mut lines = texts(&self.settings, "lint");
        if lines.is_empty() {
            return Ok(());
        }
        self.set_up("needs", python)?;
        self.set_up("lint_needs", python)?;
        if !is_built {
            lines.splice(..0, texts(&self.settings, "build"));
        }
        lines.into_iter().try_for_each(|line| shell::run(&mut self.shell(line, python)?))
    }

    fn shell(&self, line: &str, python: &Path) -> Result<Command> {
        let out = std::path::absolute(workspace::target().join("clients").join(&self.name))?;
        std::fs::create_dir_all(&out)?;
        let mut command = shell::command("sh", ["-c", line]);
        command.current_dir(workspace::root());
        command.env("OUT", out).env("PYTHON", python).env("PROFILE", workspace::TESTED_PROFILE);
        add_conda_programs(&mut command)?;
        Ok(command)
    }
}

fn list<'a>(table: &'a Value, key: &str) -> &'a [Value] {
    table.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn texts<'a>(table: &'a Value, key: &str) -> Vec<&'a str> {
    list(table, key).iter().filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_need_that_is_not_met_is_named() {
        let with_probe = |probe: &str| {
            let text = format!("needs = [{{ what = 'compiler', probe = '{probe}' }}]");
            let settings = toml::from_str(&text).unwrap();
            Language { name: "python".to_owned(), settings }.set_up("needs", Path::new("true"))
        };
        with_probe("$PYTHON").unwrap();
        assert_eq!(with_probe("false").unwrap_err().to_string(), "no compiler: `false` fails");
    }

    #[test]
    fn every_need_refuses_an_old_version() {
        for language in Language::load(&[]).unwrap() {
            for need in ["needs", "lint_needs"].iter().flat_map(|it| list(&language.settings, it)) {
                let oldest = need["version"].as_str().unwrap();
                let text = format!(
                    "needs = [{{ what = 'it', probe = 'echo 0.1', version = '{oldest}' }}]"
                );
                let settings = toml::from_str(&text).unwrap();
                let old = Language { name: language.name.clone(), settings };
                let error = old.set_up("needs", Path::new("true")).unwrap_err();
                let expected = format!("it is too old: version 0.1 is older than {oldest}");
                assert_eq!(format!("{error:#}"), expected);
            }
        }
    }

    #[test]
    fn an_unknown_language_is_refused_with_the_known_ones() {
        let error = Language::load(&["cobol".to_owned()]).err().unwrap().to_string();
        assert!(error.starts_with("cobol is none of") && error.contains("python"), "{error}");
    }
}
