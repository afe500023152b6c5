//! Turns the configuration template into the reference of settings.
//!
//! The comment right above a setting describes it. A setting that is commented out, as in
//! `#join = "…"`, is unset by default, and its value is an example.

use anyhow::{Context, Result, ensure};
use std::fmt::Write as _;

const TABLE_HEAD: &str = "| setting | default | meaning |\n| --- | --- | --- |\n";

/// One Markdown table for each section of `template`.
pub(super) fn tables(template: &str) -> Result<String> {
    let mut page = format!("\n## General\n\n{TABLE_HEAD}");
    let mut prefix = String::new();
    let mut comment = Vec::new();
    for line in template.lines() {
        if line == "#" || line.starts_with("# ") {
            comment.extend(line.split_whitespace().skip(1));
            continue;
        }
        let meaning = std::mem::take(&mut comment).join(" ").replace('|', "\\|");
        if line.starts_with('[') {
            prefix = format!("{}.", line.trim_matches(['[', ']']));
            write!(page, "\n## `{line}`\n\n{TABLE_HEAD}")?;
        } else if !line.is_empty() {
            let (name, value) =
                line.split_once(" = ").with_context(|| format!("not a setting: {line}"))?;
            ensure!(!meaning.is_empty(), "no comment describes {prefix}{name}");
            if let Some(name) = name.strip_prefix('#') {
                writeln!(page, "| `{prefix}{name}` | unset | {meaning} Example: `{value}`. |")?;
            } else {
                writeln!(page, "| `{prefix}{name}` | `{value}` | {meaning} |")?;
            }
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_setting_gets_a_row_in_its_section() {
        let template = "# Title.\n\n# Other\n# stores.\n#join = \"a\"\n[log]\n# 1|2.\ngroups = 2\n";
        let expected = format!(
            "\n## General\n\n{TABLE_HEAD}| `join` | unset | Other stores. Example: `\"a\"`. |\n\
             \n## `[log]`\n\n{TABLE_HEAD}| `log.groups` | `2` | 1\\|2. |\n"
        );
        assert_eq!(tables(template).unwrap(), expected);
    }

    #[test]
    fn a_line_that_gives_no_row_is_an_error() {
        let error = |template| tables(template).unwrap_err().to_string();
        assert_eq!(error("[log]\n# A.\na = 1\nb = 2\n"), "no comment describes log.b");
        assert_eq!(error("# A.\na\n"), "not a setting: a");
    }
}
