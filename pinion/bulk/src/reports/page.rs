//! The page: one HTML file with its data, its style, its script and the chart library in it.

use serde_json::Value;

/// The page's frame; what stands between `{{` and `}}` is replaced.
const FRAME: &str = include_str!("assets/page.html");
/// What fills the frame, except for the title and the data.
const PARTS: [(&str, &str); 4] = [
    ("{{uplot-style}}", pinion_console::assets::UPLOT_STYLE),
    ("{{style}}", include_str!("assets/page.css")),
    ("{{uplot}}", pinion_console::assets::UPLOT_SCRIPT),
    ("{{script}}", SCRIPT),
];
/// The scripts share one scope. The last one draws the page.
const SCRIPT: &str = concat!(
    include_str!("assets/format.js"),
    include_str!("assets/elements.js"),
    include_str!("assets/plots.js"),
    include_str!("assets/settings.js"),
    include_str!("assets/rates.js"),
    include_str!("assets/stores.js"),
    include_str!("assets/transactions.js"),
    include_str!("assets/run.js"),
    include_str!("assets/comparison.js"),
    include_str!("assets/rounds.js"),
    include_str!("assets/page.js"),
);

/// A page that shows these runs.
pub(super) fn page(title: &str, data: &Value) -> String {
    let title = title.replace('&', "&amp;").replace('<', "&lt;").replace('{', "&#123;");
    // A string of the data could otherwise end the element that the data stand in.
    let data = data.to_string().replace('<', "\\u003c");
    let mut page = FRAME.to_owned();
    for (placeholder, part) in PARTS {
        page = page.replace(placeholder, part);
    }
    // Last, so that nothing in a run's name is taken for a placeholder.
    page.replace("{{title}}", &title).replace("{{data}}", &data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_page_asks_nobody_for_anything() {
        let page = page("a run", &json!({}));
        assert!(!page.contains("{{"), "a part is missing");
        // The library names its home in a comment.
        let page = page.replace("https://github.com/leeoniya/uPlot", "");
        for link in ["http://", "https://", "src=", "href=", "@import", "url("] {
            assert!(!page.contains(link), "{link}");
        }
    }

    #[test]
    fn a_title_is_not_taken_for_a_placeholder() {
        assert_eq!(page("{{data}}", &json!("the data")).matches("\"the data\"").count(), 1);
    }

    #[test]
    fn data_cannot_end_its_element() {
        let page = page("<b>", &json!({ "name": "</script><script>alert(1)</script>" }));
        assert!(!page.contains("<script>alert") && !page.contains("<b>"));
        assert!(page.contains("\\u003c/script>"));
    }
}
