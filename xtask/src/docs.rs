//! The generated parts of the manual. A comment on a line of its own asks for one:
//!
//! - `<!-- include: PATH -->`: the fenced block that follows holds the text of the file.
//! - `<!-- settings: PATH -->`: the rest of the page lists the settings of the template.
//!
//! Paths start at the root of the repository.

pub(crate) mod commands;
pub(crate) mod links;
mod settings;

use crate::workspace;
use anyhow::{Context, Result, bail, ensure};
use pulldown_cmark::{Event, Parser};
use std::path::Path;

const FENCE: &str = "```";

/// Brings all pages under `root` up to date. With `check`, it fails for stale pages instead.
pub(crate) fn refresh(root: &Path, check: bool) -> Result<()> {
    let mut stale = Vec::new();
    for page in workspace::files(root)?.iter().filter(|path| is_page(path)) {
        let text = read(root, page)?;
        let fresh = refreshed(root, &text).with_context(|| page.display().to_string())?;
        if fresh == text {
            continue;
        }
        if check {
            stale.push(page.display().to_string());
        } else {
            std::fs::write(root.join(page), fresh)?;
            println!("wrote {}", page.display());
        }
    }
    ensure!(stale.is_empty(), "out of date: {}; run `cargo xtask codegen`", stale.join(", "));
    println!("the manual is fresh");
    Ok(())
}

/// The text of a page with its generated parts made anew.
fn refreshed(root: &Path, text: &str) -> Result<String> {
    let mut fresh = String::new();
    let mut copied = 0;
    for (event, range) in Parser::new(text).into_offset_iter() {
        let Event::Html(comment) = event else { continue };
        if let Some(path) = argument(&comment, "include:") {
            let (opening, body) = fenced_block(&text[range.end..])
                .with_context(|| format!("line {}", line_at(text, range.start)))?;
            let example = read(root, path)?;
            ensure!(!example.lines().any(is_fence), "{} has a line of {FENCE}", path.display());
            let body_start = range.end + opening.len();
            fresh.extend([&text[copied..body_start], example.trim_end(), "\n"]);
            copied = body_start + body.len();
        } else if let Some(path) = argument(&comment, "settings:") {
            let tables =
                settings::tables(&read(root, path)?).with_context(|| path.display().to_string())?;
            return Ok([&fresh, text[copied..range.end].trim_end(), "\n", &tables].concat());
        }
    }
    Ok(fresh + &text[copied..])
}

/// The path in `<!-- KEYWORD PATH -->`.
fn argument<'a>(comment: &'a str, keyword: &str) -> Option<&'a Path> {
    let inner = comment.trim().strip_prefix("<!--")?.strip_suffix("-->")?;
    Some(Path::new(inner.trim().strip_prefix(keyword)?.trim()))
}

/// The opening line and the body of the fenced block with which `text` begins.
fn fenced_block(text: &str) -> Result<(&str, &str)> {
    let mut lines = text.split_inclusive('\n');
    let opening = lines.next().unwrap_or_default();
    ensure!(opening.starts_with(FENCE), "a fenced block must begin on the next line");
    let mut end = opening.len();
    for line in lines {
        if line.trim() == FENCE {
            return Ok((opening, &text[opening.len()..end]));
        }
        if is_fence(line) {
            break;
        }
        end += line.len();
    }
    bail!("the fenced block is not closed")
}

fn is_fence(line: &str) -> bool {
    line.trim_start().starts_with(FENCE)
}

/// Makes plain text safe for Markdown. Text between backticks stays code.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for (offset, character) in text.char_indices() {
        if character == '`' && (is_code || text[offset + 1..].contains('`')) {
            is_code = !is_code;
        } else if !is_code && "\\`*<[&~".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

pub(crate) fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

pub(crate) fn read(root: &Path, path: &Path) -> Result<String> {
    std::fs::read_to_string(root.join(path)).with_context(|| path.display().to_string())
}

/// The number of the line that has the byte at `offset`, counted from 1.
pub(crate) fn line_at(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell;

    fn repository(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        shell::quietly(shell::command("git", ["init"]).current_dir(&root)).unwrap();
        for (name, text) in files {
            std::fs::write(root.path().join(name), text).unwrap();
        }
        root
    }

    #[test]
    fn a_stale_page_fails_the_check_until_it_is_refreshed() {
        let block = |body| format!("<!-- include: a.py -->\n```python\n{body}```\nText.\n");
        let stale = block("old\n") + &block("");
        let root = repository(&[("a.py", "new\n"), ("page.md", &stale)]);
        let page = || read(root.path(), Path::new("page.md")).unwrap();
        assert!(refresh(root.path(), true).unwrap_err().to_string().contains("page.md"));
        assert_eq!(page(), stale);
        refresh(root.path(), false).unwrap();
        assert_eq!(page(), block("new\n").repeat(2));
        refresh(root.path(), true).unwrap();
    }

    #[test]
    fn settings_replace_the_rest_of_the_page() {
        let template = "# Threads.\ncores = 0\n";
        let root = repository(&[("a.toml", template)]);
        let head = "# Settings\n<!-- settings: a.toml -->\n";
        let fresh = refreshed(root.path(), &format!("{head}old\n")).unwrap();
        assert_eq!(fresh, format!("{head}{}", settings::tables(template).unwrap()));
    }

    #[test]
    fn a_comment_in_code_is_left_alone() {
        let text = "`<!-- include: a.py -->`\n```\n<!-- include: a.py -->\n```\n";
        assert_eq!(refreshed(Path::new("."), text).unwrap(), text);
    }

    #[test]
    fn a_wrong_include_says_what_is_wrong() {
        let root = repository(&[("a.py", "new\n"), ("fence.py", "```\n")]);
        for (text, expected) in [
            ("\n<!-- include: a.py -->\nText.\n", "line 2: a fenced block must begin"),
            ("<!-- include: a.py -->\n```\nold\n", "not closed"),
            ("<!-- include: a.py -->\n```\nText.\n```rust\n```\n", "not closed"),
            ("<!-- include: gone.py -->\n```\n```\n", "gone.py"),
            ("<!-- include: fence.py -->\n```\n```\n", "fence.py has a line of"),
        ] {
            let error = format!("{:#}", refreshed(root.path(), text).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}
