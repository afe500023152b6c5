//! Pages that show the source files and folders to which the manual links.

use crate::docs::{is_page, read};
use anyhow::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// The page that lists them.
pub(super) const INDEX: &str = "generated/files.md";

/// The path in the book of the page for a file or a folder.
pub(super) fn page_path(source: &Path) -> PathBuf {
    format!("generated/files/{}.md", source.display()).into()
}

/// The text of [`INDEX`].
pub(super) fn index(linked: &BTreeSet<PathBuf>) -> Result<String> {
    let mut page =
        "# Source files\n\nThe manual links to these parts of the repository.\n\n".to_owned();
    for path in linked {
        writeln!(page, "- [`{0}`](files/{0}.md)", path.display())?;
    }
    Ok(page)
}

/// The page for each path in `linked`, and for the source files directly in its folders.
pub(super) fn pages(
    root: &Path,
    files: &[PathBuf],
    linked: &BTreeSet<PathBuf>,
) -> Result<BTreeMap<PathBuf, String>> {
    let mut pages = BTreeMap::new();
    for path in linked {
        if files.contains(path) {
            pages.insert(path.clone(), file_page(path, &read(root, path)?));
            continue;
        }
        let folder = path.file_name().unwrap_or_default().display();
        let mut listing = format!("# `{}/`\n\n", path.display());
        let names = files.iter().filter_map(|file| file.strip_prefix(path).ok()?.iter().next());
        for name in names.collect::<BTreeSet<_>>() {
            let child = path.join(name);
            let name = name.display();
            if !files.contains(&child) {
                writeln!(listing, "- `{name}/`")?;
            } else if let Ok(text) = String::from_utf8(std::fs::read(root.join(&child))?)
                && !is_page(&child)
            {
                writeln!(listing, "- [`{name}`]({folder}/{name}.md)")?;
                pages.insert(child.clone(), file_page(&child, &text));
            } else {
                writeln!(listing, "- `{name}`")?;
            }
        }
        pages.insert(path.clone(), listing);
    }
    Ok(pages)
}

fn file_page(path: &Path, text: &str) -> String {
    // The highlighter knows languages by their extensions too.
    let language = path.extension().map_or("text".into(), |it| it.to_string_lossy());
    let mut fence = "```".to_owned();
    while text.contains(&fence) {
        fence.push('`');
    }
    format!("# `{}`\n\n{fence}{language}\n{}\n{fence}\n", path.display(), text.trim_end())
}
