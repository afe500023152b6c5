//! The files of the page at `/`. They are part of the program.

use super::http::{OK, Response};
use bytes::Bytes;

/// The file for a path.
pub(super) fn at(path: &str) -> Option<Response> {
    let text = match path {
        "/" => include_str!("assets/index.html"),
        "/assets/charts.js" => include_str!("assets/charts.js"),
        "/assets/elements.js" => include_str!("assets/elements.js"),
        "/assets/format.js" => include_str!("assets/format.js"),
        "/assets/heat.js" => include_str!("assets/heat.js"),
        "/assets/icon.svg" => include_str!("assets/icon.svg"),
        "/assets/page.css" => include_str!("assets/page.css"),
        "/assets/page.js" => include_str!("assets/page.js"),
        "/assets/stores.js" => include_str!("assets/stores.js"),
        "/assets/tables.js" => include_str!("assets/tables.js"),
        "/assets/uplot.css" => pinion_console::assets::UPLOT_STYLE,
        "/assets/uplot.js" => pinion_console::assets::UPLOT_SCRIPT,
        _ => return None,
    };
    let content_type = match path.rsplit_once('.') {
        Some((_, "js")) => "text/javascript; charset=utf-8",
        Some((_, "css")) => "text/css; charset=utf-8",
        Some((_, "svg")) => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    Some(Response { status: OK, content_type, is_gzip: false, body: Bytes::from(text) })
}
