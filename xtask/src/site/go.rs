//! The reference of the Go client: the output of `go doc`, with a heading for each declaration.

use super::api;
use crate::{shell, workspace};
use anyhow::Result;
use std::fmt::Write as _;
use std::path::Path;

/// The page for the module's public packages.
pub(super) fn reference(go: &Path) -> Result<String> {
    let mut page = "# The API for Go\n".to_owned();
    for package in [".", "./tuple"] {
        let mut doc = api::command(go)?;
        doc.args(["doc", "-all", package]).current_dir(workspace::root().join("go"));
        page += &markdown(&shell::output(&mut doc)?)?;
    }
    Ok(page)
}

/// `go doc` begins a declaration in the first column, and indents its comment by four spaces.
fn markdown(printed: &str) -> Result<String> {
    let mut page = String::new();
    let mut has_declarations = false;
    let mut lines = printed.lines();
    while let Some(line) = lines.next() {
        if matches!(line, "CONSTANTS" | "VARIABLES" | "FUNCTIONS" | "TYPES") {
            has_declarations = true;
        } else if page.is_empty() || (has_declarations && line.starts_with(char::is_alphabetic)) {
            writeln!(page, "\n{}\n\n```go\n{line}", heading(line).unwrap_or_default())?;
            if line.ends_with(['{', '(']) {
                for member in lines.by_ref() {
                    writeln!(page, "{member}")?;
                    if member.starts_with(['}', ')']) && !member.ends_with(['{', '(']) {
                        break;
                    }
                }
            }
            page.push_str("```\n\n");
        } else {
            let text = line.strip_prefix("    ").filter(|_| has_declarations).unwrap_or(line);
            if text.starts_with("    ") {
                writeln!(page, "{text}")?;
            } else if let Some(title) = text.strip_prefix("# ") {
                writeln!(page, "**{title}**")?;
            } else {
                writeln!(page, "{}", crate::docs::escape(text))?;
            }
        }
    }
    Ok(page)
}

/// Constants and variables have no heading.
fn heading(declaration: &str) -> Option<String> {
    let (keyword, rest) = declaration.split_once(' ')?;
    let name = |text: &str| text.split([' ', '(', '[']).next().map(str::to_owned);
    match keyword {
        "package" => Some(format!("## package {}", name(rest)?)),
        "func" if rest.starts_with('(') => {
            let (receiver, method) = rest.split_once(") ")?;
            let owner = receiver.split('[').next()?.rsplit([' ', '*', '(']).next()?;
            Some(format!("#### {owner}.{}", name(method)?))
        }
        "func" | "type" => Some(format!("### {keyword} {}", name(rest)?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declarations_become_code_and_comments_become_text() {
        let printed = "package a // import \"a\"\n\ntype and value.\n\nTYPES\n\n\
                       type T struct {\n\tA int\n\n\tB int\n}\n    T is <b>.\n\n        x := *t\n\n\
                       func (t *T[K, V]) Get() int\n    Get reads.\n";
        let page = markdown(printed).unwrap();
        for part in [
            "## package a\n",
            "\n\ntype and value.\n\n",
            "### type T\n\n```go\ntype T struct {\n\tA int\n\n\tB int\n}\n```\n",
            "\nT is \\<b>.\n\n    x := *t\n",
            "#### T.Get\n\n```go\nfunc (t *T[K, V]) Get() int\n```\n\nGet reads.\n",
        ] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
    }
}
