//! Draws lines with two axes and a legend, as SVG.

use anyhow::{Result, ensure};
use std::fmt::Write as _;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 360.0;
/// The edges of the area within the axes. The legend is to the right of it.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 530.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 308.0;
/// From the palette of Okabe and Ito, which colour-blind readers can tell apart.
const COLORS: [&str; 3] = ["#0072b2", "#d55e00", "#009e73"];
/// The most steps of a linear axis.
const STEPS_MAX: f64 = 7.0;

pub(super) struct Plot {
    pub(super) title: &'static str,
    pub(super) x_label: &'static str,
    pub(super) y_label: &'static str,
    pub(super) y_scale: Scale,
    pub(super) lines: Vec<Line>,
}

pub(super) struct Line {
    pub(super) name: String,
    /// Lines with the same number have the same colour.
    pub(super) color: usize,
    pub(super) is_dashed: bool,
    pub(super) points: Vec<(f64, f64)>,
}

#[derive(Clone, Copy)]
pub(super) enum Scale {
    /// It begins at 0.
    Linear,
    Logarithmic,
}

/// Round values with equal distances on the page, from one end of an axis to the other.
struct Axis {
    scale: Scale,
    ticks: Vec<f64>,
}

impl Plot {
    pub(super) fn svg(&self) -> Result<String> {
        let Self { title, x_label, y_label, .. } = self;
        let points = || self.lines.iter().flat_map(|line| &line.points);
        let x_axis = Axis::around(Scale::Linear, &points().map(|it| it.0).collect::<Vec<_>>())?;
        let y_axis = Axis::around(self.y_scale, &points().map(|it| it.1).collect::<Vec<_>>())?;
        let x_of = |value: f64| LEFT + x_axis.share(value) * (RIGHT - LEFT);
        let y_of = |value: f64| BOTTOM - y_axis.share(value) * (BOTTOM - TOP);
        let center: f64 = LEFT.midpoint(RIGHT);
        let middle: f64 = TOP.midpoint(BOTTOM);
        // The picture has its own background, so it reads on light and dark pages.
        let mut svg = format!(
            r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" role="img"
  width="{WIDTH}" height="{HEIGHT}" font-family="sans-serif" font-size="13" fill="#1f2328">
<title>{title}</title>
<rect width="{WIDTH}" height="{HEIGHT}" rx="5" fill="#f6f8fa"/>
<g text-anchor="middle">
<text x="{center}" y="24" font-weight="bold">{title}</text>
<text x="{center}" y="{}">{x_label}</text>
<text transform="translate(20 {middle}) rotate(-90)">{y_label}</text>
"##,
            HEIGHT - 12.0
        );
        let grid: &str = r##"stroke="#d0d7de""##;
        for &tick in &x_axis.ticks {
            let x: f64 = x_of(tick);
            writeln!(svg, r#"<path d="M{x:.1} {TOP}V{BOTTOM}" {grid}/>"#)?;
            writeln!(svg, r#"<text x="{x:.1}" y="{}">{}</text>"#, BOTTOM + 18.0, label(tick))?;
        }
        writeln!(svg, "</g>\n<g text-anchor=\"end\">")?;
        for &tick in &y_axis.ticks {
            let y: f64 = y_of(tick);
            writeln!(svg, r#"<path d="M{LEFT} {y:.1}H{RIGHT}" {grid}/>"#)?;
            writeln!(svg, r#"<text x="{}" y="{y:.1}" dy="4">{}</text>"#, LEFT - 6.0, label(tick))?;
        }
        writeln!(svg, "</g>")?;
        for (line, row) in self.lines.iter().zip(0_u8..) {
            let places: Vec<(f64, f64)> =
                line.points.iter().map(|(x, y)| (x_of(*x), y_of(*y))).collect();
            line.draw(&mut svg, &places, TOP + 8.0 + 22.0 * f64::from(row))?;
        }
        Ok(svg + "</svg>\n")
    }
}

impl Line {
    /// Draws the line through these places on the page, and its row of the legend.
    fn draw(&self, svg: &mut String, places: &[(f64, f64)], legend_y: f64) -> std::fmt::Result {
        let color: &str = COLORS[self.color % COLORS.len()];
        let dashes: &str = if self.is_dashed { "5 4" } else { "none" };
        let path: Vec<String> = places.iter().map(|(x, y)| format!("{x:.1} {y:.1}")).collect();
        write!(svg, r#"<path d="M{}M{} {legend_y}h24" "#, path.join("L"), RIGHT + 12.0)?;
        writeln!(
            svg,
            r#"fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>"#
        )?;
        for (x, y) in places.iter().filter(|_| !self.is_dashed) {
            writeln!(svg, r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{color}"/>"#)?;
        }
        writeln!(svg, r#"<text x="{}" y="{legend_y}" dy="4">{}</text>"#, RIGHT + 42.0, self.name)
    }
}

impl Axis {
    fn around(scale: Scale, values: &[f64]) -> Result<Self> {
        let least: f64 = values.iter().copied().fold(f64::INFINITY, f64::min);
        let most: f64 = values.iter().copied().fold(0.0, f64::max);
        let is_drawable: bool = most > 0.0 && (least > 0.0 || matches!(scale, Scale::Linear));
        ensure!(is_drawable && values.iter().all(|it| it.is_finite()), "cannot plot {values:?}");
        let decade = |value: f64| 10_f64.powf(value.log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|factor| factor * decade(most / STEPS_MAX));
        let step = steps.into_iter().find(|it| it * STEPS_MAX >= most).unwrap_or(10.0 * steps[0]);
        let tick = |index: u8| match scale {
            Scale::Linear => step * f64::from(index),
            Scale::Logarithmic => decade(least) * 10_f64.powi(index.into()),
        };
        let top: u8 = (1..u8::MAX).find(|index| tick(*index) >= most).unwrap_or(u8::MAX);
        Ok(Self { scale, ticks: (0..=top).map(tick).collect() })
    }

    /// Where a value is, from 0 at the first tick to 1 at the last.
    fn share(&self, value: f64) -> f64 {
        let last: f64 = self.ticks[self.ticks.len() - 1];
        match self.scale {
            Scale::Linear => value / last,
            Scale::Logarithmic => (value / self.ticks[0]).log(last / self.ticks[0]),
        }
    }
}

fn label(tick: f64) -> String {
    format!("{tick:.4}").trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_has_round_ticks_around_its_values() {
        let labels = |scale, values: &[f64]| {
            let axis = Axis::around(scale, values).unwrap();
            assert!(values.iter().all(|value| (0.0..=1.0).contains(&axis.share(*value))));
            axis.ticks.into_iter().map(label).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels(Scale::Linear, &[0.5, 2.9]), "0 0.5 1 1.5 2 2.5 3");
        assert_eq!(labels(Scale::Linear, &[93.0]), "0 20 40 60 80 100");
        assert_eq!(labels(Scale::Logarithmic, &[0.3, 16.0]), "0.1 1 10 100");
        assert!(Axis::around(Scale::Linear, &[1.0, f64::NAN]).is_err());
    }
}
