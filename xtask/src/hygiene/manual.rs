//! Bounds the length of the manual: the pages in docs, without design, decisions and references.

use super::Fault;
use crate::docs;
use anyhow::Result;
use std::path::{Path, PathBuf};

/// Words are separated by white space, as for `wc -w`.
const WORDS_MAX: usize = 58_000;
const NOT_COUNTED: [&str; 6] = [
    "docs/commands.md",
    "docs/decisions",
    "docs/design",
    "docs/formats.md",
    "docs/metrics.md",
    "docs/settings.md",
];

/// A fault if the manual among `files` is too long.
pub(super) fn check(root: &Path, files: &[PathBuf]) -> Result<Option<Fault>> {
    let mut words = 0;
    for page in files.iter().filter(|file| file.starts_with("docs") && docs::is_page(file)) {
        if !NOT_COUNTED.iter().any(|path| page.starts_with(path)) {
            words += docs::read(root, page)?.split_whitespace().count();
        }
    }
    Ok((words > WORDS_MAX).then(|| Fault {
        path: "docs/SUMMARY.md".into(),
        line: 1,
        what: format!("{words} words: the manual has at most {WORDS_MAX}"),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn only_written_pages_count_towards_the_bound() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            "docs/a.md",
            "docs/b/c.md",
            "docs/commands.md",
            "docs/decisions/1.md",
            "docs/design/a.md",
            "a.md",
        ]
        .map(PathBuf::from);
        let half = "two\n words ".repeat(WORDS_MAX / 4);
        for file in &files {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, &half).unwrap();
        }
        assert_eq!(check(root.path(), &files).unwrap(), None);
        fs::write(root.path().join("docs/a.md"), half + "more").unwrap();
        assert!(check(root.path(), &files).unwrap().unwrap().what.starts_with("58001 words"));
    }
}
