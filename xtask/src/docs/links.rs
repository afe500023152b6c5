//! Finds relative links in Markdown that lead to no file or to no heading.

use super::{is_page, line_at};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::path::Path;

/// The line and the fault of each broken link in `text`, which is the content of the file `page`.
pub(crate) fn broken(page: &Path, text: &str) -> Vec<(usize, String)> {
    let mut faults = Vec::new();
    for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
        if let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event
            && !dest_url.contains("://")
            && let Err(fault) = follow(page, &dest_url)
        {
            faults.push((line_at(text, range.start), fault));
        }
    }
    faults
}

fn follow(page: &Path, link: &str) -> Result<(), String> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if !target.exists() {
        return Err(format!("no such file: {file}"));
    }
    if !anchor.is_empty() && is_page(&target) {
        let text = std::fs::read_to_string(target).map_err(|error| format!("{file}: {error}"))?;
        if !anchors(&text).iter().any(|known| known == anchor) {
            return Err(format!("no such heading: {link}"));
        }
    }
    Ok(())
}

/// The anchors of a page's headings, as GitHub makes them: a repeated heading gets a number.
fn anchors(text: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    let mut title = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(words) | Event::Code(words) => title.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = title.to_lowercase().replace(' ', "-");
                slug.retain(|letter| letter.is_alphanumeric() || matches!(letter, '-' | '_'));
                let (mut anchor, mut repeats) = (slug.clone(), 0);
                while anchors.contains(&anchor) {
                    repeats += 1;
                    anchor = format!("{slug}-{repeats}");
                }
                anchors.push(anchor);
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anchors_come_from_headings_alone() {
        let text = "# Portable I/O\nText.\n## `io_uring`\n```\n# comment\n```\n## Portable I/O\n";
        assert_eq!(anchors(text), ["portable-io", "io_uring", "portable-io-1"]);
    }

    #[test]
    fn a_link_needs_its_file_and_its_heading() {
        let root = tempfile::tempdir().unwrap();
        let page = root.path().join("a.md");
        let text = "# Here\n[a](#here) [b](b.md#there) `[&](int code)`\n\
                    [c](#there)\n[d](b.md#here)\n![e](gone.png)\n";
        std::fs::write(&page, text).unwrap();
        std::fs::write(root.path().join("b.md"), "# There\n").unwrap();
        let expected = [
            (3, "no such heading: #there"),
            (4, "no such heading: b.md#here"),
            (5, "no such file: gone.png"),
        ];
        assert_eq!(broken(&page, text), expected.map(|(line, fault)| (line, fault.to_owned())));
    }
}
