//! The repository's own rules, as far as a program can see them.
//!
//! - A Rust file begins with documentation of its module, and is no longer than [`LINES_MAX`]
//!   lines.
//! - Code and comments have at most [`COLUMNS_MAX`] columns; only a row of a table may be longer.
//! - No test is ignored, except for a need that `cargo xtask test` knows, and then meets.
//! - Cargo runs every test: see [`targets`].
//! - No trailing blanks, no tabs in Rust, every file ends with one newline.
//! - Links in Markdown lead to a file, and to a heading if they name one.

mod targets;

use crate::test::needs;
use crate::{docs, workspace};
use anyhow::{Context, Result};
use std::fmt;
use std::path::{Path, PathBuf};

/// Lines that a Rust file may have. What is longer has more than one subject.
const LINES_MAX: usize = 800;

/// Columns that a line of code or of a comment may have: two files fit beside each other.
const COLUMNS_MAX: usize = 100;

/// The kinds of files that are checked.
const EXTENSIONS: [&str; 14] =
    ["rs", "md", "toml", "capnp", "py", "c", "sh", "js", "css", "go", "ts", "mts", "h", "cpp"];

/// One place where the tree breaks a rule.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    path: PathBuf,
    line: usize,
    what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path.display(), self.line, self.what)
    }
}

/// Every fault in the files that git knows under `root`.
pub(crate) fn check(root: &Path) -> Result<Vec<Violation>> {
    let files = workspace::files(root)?;
    let mut faults = targets::check(root, &files)?;
    for path in &files {
        let Some(extension) = path.extension().and_then(|extension| extension.to_str()) else {
            continue;
        };
        if path.components().any(|part| part.as_os_str() == "generated") {
            continue;
        }
        let is_minified = path.to_string_lossy().contains(".min.");
        if !EXTENSIONS.contains(&extension) || is_minified {
            continue;
        }
        let text =
            std::fs::read_to_string(root.join(path)).with_context(|| path.display().to_string())?;
        check_text(path, &text, &mut faults);
        if !matches!(extension, "md" | "toml") {
            check_width(path, &text, &mut faults);
        }
        match extension {
            "rs" => check_rust(path, &text, &mut faults),
            "md" => check_links(root, path, &text, &mut faults),
            _ => {}
        }
    }
    Ok(faults)
}

fn check_text(path: &Path, text: &str, faults: &mut Vec<Violation>) {
    let mut fault = |line: usize, what: &str| {
        faults.push(Violation { path: path.to_owned(), line, what: what.to_owned() });
    };
    for (index, line) in text.lines().enumerate() {
        if line.ends_with([' ', '\t']) {
            fault(index + 1, "a blank at the end of the line");
        }
    }
    if !text.is_empty() && (!text.ends_with('\n') || text.ends_with("\n\n")) {
        fault(text.lines().count(), "a file ends with one newline");
    }
}

fn check_width(path: &Path, text: &str, faults: &mut Vec<Violation>) {
    for (index, line) in text.lines().enumerate() {
        let columns = line.chars().count();
        let is_table_row = line.trim_start_matches([' ', '/', '!', '#', '*']).starts_with('|');
        if columns > COLUMNS_MAX && !is_table_row {
            faults.push(Violation {
                path: path.to_owned(),
                line: index + 1,
                what: format!("{columns} columns: a line has at most {COLUMNS_MAX}"),
            });
        }
    }
}

fn check_rust(path: &Path, text: &str, faults: &mut Vec<Violation>) {
    let mut fault =
        |line: usize, what: String| faults.push(Violation { path: path.to_owned(), line, what });
    if !text.starts_with("//!") && !path.ends_with("build.rs") {
        fault(1, "a file begins with documentation of its module (//!)".to_owned());
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        fault(
            lines,
            format!("{lines} lines: a file has one subject and at most {LINES_MAX} lines"),
        );
    }
    for (index, line) in text.lines().enumerate() {
        let code = line.trim_start();
        if line.contains('\t') {
            fault(index + 1, "a tab".to_owned());
        }
        if code.starts_with("#[ignore") && !needs::are_named_by(code) {
            fault(index + 1, "an ignored test tests nothing: make it run, or remove it".to_owned());
        }
    }
}

/// Relative links of a Markdown file must name something that exists.
fn check_links(root: &Path, path: &Path, text: &str, faults: &mut Vec<Violation>) {
    for (line, what) in docs::links::broken(&root.join(path), text) {
        faults.push(Violation { path: path.to_owned(), line, what });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults_of_rust(text: &str) -> Vec<usize> {
        let mut faults = Vec::new();
        check_text(Path::new("a.rs"), text, &mut faults);
        check_width(Path::new("a.rs"), text, &mut faults);
        check_rust(Path::new("a.rs"), text, &mut faults);
        faults.into_iter().map(|fault| fault.line).collect()
    }

    #[test]
    fn a_clean_file_has_no_fault() {
        assert_eq!(faults_of_rust("//! What it is.\n\nfn f() {}\n"), [] as [usize; 0]);
    }

    #[test]
    fn faults_name_their_line() {
        assert_eq!(faults_of_rust("fn f() {}\n"), [1]);
        assert_eq!(faults_of_rust("//! Doc.\nfn f() {} \n"), [2]);
        assert_eq!(faults_of_rust("//! Doc.\n\n"), [2]);
        assert_eq!(faults_of_rust("//! Doc.\n#[ignore]\n"), [2]);
        let reasons = "//! Doc.\n#[ignore = \"needs root\"]\n#[ignore = \"needs time\"]\n";
        assert_eq!(faults_of_rust(reasons), [3]);
    }

    #[test]
    fn a_file_that_is_too_long_is_a_fault() {
        let text = format!("//! Doc.\n{}", "// More.\n".repeat(LINES_MAX));
        assert_eq!(faults_of_rust(&text), [LINES_MAX + 1]);
    }

    #[test]
    fn a_line_that_is_too_wide_is_a_fault() {
        let word = "ä".repeat(COLUMNS_MAX - 4);
        assert_eq!(faults_of_rust(&format!("//! {word}\n//! {word}ä\n")), [2]);
        assert_eq!(faults_of_rust(&format!("//! | {word} | a row |\n")), [] as [usize; 0]);
    }

    #[test]
    fn links_must_lead_somewhere() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("there.md"), "# Part\n").unwrap();
        let text = "[a](there.md) [b](there.md#part)\n[c](nowhere.md) [d](https://example.org/x)\n";
        let mut faults = Vec::new();
        check_links(root.path(), Path::new("README.md"), text, &mut faults);
        assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [2]);
    }
}
