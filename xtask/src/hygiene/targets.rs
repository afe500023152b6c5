//! Finds tests that Cargo would silently skip.
//!
//! To save build time, a target without tests has `test = false` or `doctest = false`, and a crate
//! has one test program, `tests/main.rs`, which must declare the files beside it as modules.

use super::Violation;
use crate::shell;
use anyhow::Result;
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Checks `files`, which are relative to `root`, against the targets of the workspace there.
pub(super) fn check(root: &Path, files: &[PathBuf]) -> Result<Vec<Violation>> {
    let root = root.canonicalize()?;
    let mut cargo = shell::command("cargo", ["metadata", "--no-deps", "--format-version=1"]);
    let metadata: Value = serde_json::from_str(&shell::output(cargo.current_dir(&root))?)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let targets = packages.filter_map(|package| package["targets"].as_array()).flatten();
    let targets: Vec<_> =
        targets.filter_map(|it| Some((Path::new(it["src_path"].as_str()?), it))).collect();
    let mut faults = Vec::new();
    for path in files.iter().filter(|path| path.extension().is_some_and(|it| it == "rs")) {
        let file = root.join(path);
        let own = targets.iter().find(|(main, _)| *main == file);
        // A library owns the modules in a folder that it shares with a program.
        let owner = ["src/lib.rs", "src/main.rs", "tests/main.rs"].iter().find_map(|name| {
            targets.iter().find(|(main, _)| main.ends_with(name) && below(main, &file).is_some())
        });
        if let Some((main, target)) = own.or(owner)
            && let Some(what) = skipped(target, main, &file)?
        {
            faults.push(Violation { path: path.clone(), line: 1, what });
        }
    }
    Ok(faults)
}

/// The module of the crate root `main` that holds `file`, judged by their paths.
fn below<'a>(main: &Path, file: &'a Path) -> Option<&'a str> {
    let first = file.strip_prefix(main.parent()?).ok()?.iter().next()?;
    Path::new(first).file_stem()?.to_str()
}

/// Says why the tests in a file of `target` do not run, if that is so.
fn skipped(target: &Value, main: &Path, file: &Path) -> Result<Option<String>> {
    let text = std::fs::read_to_string(file)?;
    if target["test"] == false && text.lines().any(|line| line.trim() == "#[test]") {
        return Ok(Some("a test in a target with `test = false`".to_owned()));
    }
    if main.ends_with("lib.rs") && target["doctest"] == false && has_example(&text) {
        return Ok(Some("an example in a library with `doctest = false`".to_owned()));
    }
    // The file `NAME.rs` answers for the folder `NAME`.
    if main.ends_with("tests/main.rs")
        && file != main
        && let Some(module) = below(main, file)
        && (file.parent() == main.parent()
            || !main.with_file_name(module).with_extension("rs").exists())
        && !std::fs::read_to_string(main)?.lines().any(|line| line == format!("mod {module};"))
    {
        return Ok(Some(format!("tests/main.rs lacks `mod {module};`")));
    }
    Ok(None)
}

/// Whether the doc comments have a block of code that is not marked as `text`.
fn has_example(text: &str) -> bool {
    let lines = text.lines().map(str::trim_start);
    let lines = lines.map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")));
    let docs = lines.map(Option::unwrap_or_default).collect::<Vec<_>>().join("\n");
    Parser::new(&docs).any(|event| match event {
        Event::Start(Tag::CodeBlock(kind)) => kind != CodeBlockKind::Fenced("text".into()),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_tests_are_found() {
        let manifest = "workspace = {}\n\
            package = { name = 'a', edition = '2024', autotests = false }\n\
            lib = { doctest = false }\n\
            bin = [{ name = 'a', test = false }]\n\
            test = [{ name = 'a', path = 'tests/main.rs' }]\n";
        let files = [
            ("src/main.rs", "#[test]"),
            ("src/example.rs", "/// ```\n/// f();\n/// ```"),
            ("tests/forgotten.rs", ""),
            ("tests/folder/main.rs", ""),
            ("Cargo.toml", manifest),
            ("src/lib.rs", "//! ```text\n//! a table\n//! ```"),
            ("src/tested.rs", "#[test]"),
            ("tests/main.rs", "mod declared;"),
            ("tests/declared.rs", "#[test]"),
        ];
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files.map(|(path, text)| (root.path().join(path), text)) {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let paths = files.map(|(path, _)| PathBuf::from(path));
        let faults = check(root.path(), &paths).unwrap();
        assert_eq!(faults.into_iter().map(|fault| fault.path).collect::<Vec<_>>(), paths[..4]);
    }
}
