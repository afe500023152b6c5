//! Cores with their tiles, the heat map and the charts, made of characters.

use super::tables;
use pinion_store::view::model::{Point, Store, View, float};
use ratatui::style::{Color, Stylize as _};
use ratatui::text::{Line, Span};
use ratatui::widgets::Sparkline;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// From idle to hottest, among the 256 colours of xterm.
const COLORS: [u8; 12] = [237, 238, 54, 90, 126, 162, 168, 203, 209, 215, 221, 229];
/// The same without colours.
const SHADES: [&str; 5] = ["·", "░", "▒", "▓", "█"];
const METER_WIDTH: usize = 10;
const BUSY_HIGH: f64 = 0.85;

pub(super) static HAS_COLORS: LazyLock<bool> =
    LazyLock::new(|| std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty()));

/// A line for each store and each core. If a core leads more regions than fit, a tile stands for
/// the busiest of several neighbours.
pub(super) fn cores(view: &View, width: usize) -> Vec<Line<'static>> {
    let mut loads: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for region in &view.regions {
        let load = region.load.as_ref().map(|load| load.busy / view.region_busy_max);
        loads.entry((region.store, region.core)).or_default().push(load);
    }
    let mut lines = Vec::new();
    for store in &view.stores {
        lines.push(store_line(store, view.scheduler == Some(store.id)));
        for (core, number) in store.cores.iter().zip(0..) {
            let loads = loads.remove(&(Some(store.id), number)).unwrap_or_default();
            let filled = part(core.busy.unwrap_or(0.0), METER_WIDTH);
            let color = if core.busy > Some(BUSY_HIGH) { Color::Red } else { Color::Cyan };
            let mut line = Line::from(vec![
                format!(" core {number:<3}").into(),
                "━".repeat(filled).fg(color),
                "─".repeat(METER_WIDTH - filled).dark_gray(),
                format!("{:>5}", tables::percent(core.busy)).bold(),
                format!("{:>5} led ", loads.len()).dim(),
            ]);
            let width_left = width.saturating_sub(line.width()).max(1);
            let tiles = loads.chunks(loads.len().div_ceil(width_left).max(1));
            line.extend(tiles.map(|loads| tile(hottest(loads))));
            lines.push(line);
        }
    }
    lines
}

fn store_line(store: &Store, is_scheduler: bool) -> Line<'static> {
    let color = match store.state.as_str() {
        "up" => Color::Green,
        "down" => Color::Red,
        _ => Color::Yellow,
    };
    let role = if is_scheduler { "  scheduler" } else { "" };
    Line::from(vec![
        format!("store {} ", store.id).bold(),
        store.state.clone().fg(color),
        format!("  {} calls/s  ", tables::rate(store.rate)).into(),
        format!("{} forwarded/s  ", tables::rate(store.forwarded)).into(),
        format!("{}{role}  {}", store.address, store.labels.join(",")).dim(),
    ])
}

fn tile(load: Option<f64>) -> Span<'static> {
    match load {
        None => "?".dim(),
        Some(load) if *HAS_COLORS => "■".fg(Color::Indexed(shade(&COLORS, load))),
        Some(load) => shade(&SHADES, load).into(),
    }
}

/// The heat map, with the first key of each line. A character has an upper and a lower half.
pub(super) fn heat(view: &View, width: usize, height: usize) -> Vec<Line<'static>> {
    let heat = &view.heat;
    let labels: Vec<_> = heat.rows.iter().map(|row| row.start.as_deref().unwrap_or("")).collect();
    let Some(widest) = labels.iter().map(|label| label.len()).max() else { return Vec::new() };
    let margin = widest.min(width / 3);
    let columns = points(view, width.saturating_sub(margin + 1));
    let row_at = |half: usize| half * heat.rows.len() / (2 * height);
    let load = |column: Option<usize>, half: usize| {
        let rows = row_at(half)..row_at(half + 1).max(row_at(half) + 1);
        Some(hottest(&heat.columns[column?][rows])? / heat.max)
    };
    let line = |upper: usize| {
        let is_repeated = upper > 0 && row_at(upper - 2) == row_at(upper);
        let label = if is_repeated { "" } else { labels[row_at(upper)] };
        let mut line = Line::from(format!("{label:<margin$.margin$} ").dim());
        line.extend(columns.iter().map(|&at| halves(load(at, upper), load(at, upper + 1))));
        line
    };
    (0..2 * height).step_by(2).map(line).collect()
}

fn halves(upper: Option<f64>, lower: Option<f64>) -> Span<'static> {
    if !*HAS_COLORS {
        return hottest(&[upper, lower]).map_or(" ", |load| shade(&SHADES, load)).into();
    }
    match [upper, lower].map(|load| Some(Color::Indexed(shade(&COLORS, load?)))) {
        [None, None] => " ".into(),
        [None, Some(lower)] => "▄".fg(lower),
        [Some(upper), lower] => "▀".fg(upper).bg(lower.unwrap_or_default()),
    }
}

/// A figure over time, and its highest value.
pub(super) fn chart(
    view: &View,
    width: usize,
    figure: fn(&Point) -> Option<f64>,
) -> (Sparkline<'static>, Option<f64>) {
    const STEPS: usize = 1000;
    let values: Vec<_> = view.timeline.iter().map(figure).collect();
    let max = hottest(&values);
    let bar = |at: Option<usize>| Some(part(values[at?]? / max?, STEPS) as u64);
    (Sparkline::default().max(STEPS as u64).data(points(view, width).into_iter().map(bar)), max)
}

/// For each column of characters, the point of the timeline that covers its time.
fn points(view: &View, width: usize) -> Vec<Option<usize>> {
    let point_at = |column: usize| {
        let ago = view.span_seconds * (1.0 - (float(column) + 0.5) / float(width));
        view.timeline.iter().position(|point| (0.0..=point.seconds).contains(&(ago - point.ago)))
    };
    (0..width).map(point_at).collect()
}

fn hottest(loads: &[Option<f64>]) -> Option<f64> {
    loads.iter().flatten().copied().reduce(f64::max)
}

/// The square root keeps small loads visible.
fn shade<T: Copy>(scale: &[T], share: f64) -> T {
    scale[part(share.sqrt(), scale.len() - 1)]
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to `whole`")]
fn part(share: f64, whole: usize) -> usize {
    (share.clamp(0.0, 1.0) * float(whole)).round() as usize
}
