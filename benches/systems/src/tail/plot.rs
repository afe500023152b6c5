//! Draws lines with a linear x axis, a logarithmic y axis and a legend, as SVG.

use anyhow::{Result, ensure};
use plotters::prelude::{
    ChartBuilder, Color as _, DashedLineSeries, IntoDrawingArea as _, IntoLogRange as _,
    LineSeries, PathElement, RGBColor, SVGBackend, SeriesLabelPosition,
};
use std::ops::Range;

const SIZE: (u32, u32) = (720, 400);
/// The picture has its own background, so it reads on light and dark pages.
const BACKGROUND: RGBColor = RGBColor(0xf6, 0xf8, 0xfa);
/// From the palette of Okabe and Ito, which colour-blind readers can tell apart.
const COLORS: [RGBColor; 3] =
    [RGBColor(0x00, 0x72, 0xb2), RGBColor(0xd5, 0x5e, 0x00), RGBColor(0x00, 0x9e, 0x73)];
const FONT: (&str, u32) = ("sans-serif", 16);

pub(super) struct Plot {
    pub(super) title: &'static str,
    pub(super) x_label: &'static str,
    pub(super) y_label: &'static str,
    pub(super) lines: Vec<Line>,
}

pub(super) struct Line {
    pub(super) name: String,
    /// Lines with the same number have the same colour.
    pub(super) color: usize,
    pub(super) is_dashed: bool,
    pub(super) points: Vec<(f64, f64)>,
}

impl Plot {
    pub(super) fn svg(&self) -> Result<String> {
        let (xs, ys): (Vec<_>, Vec<_>) =
            self.lines.iter().flat_map(|line| line.points.iter().copied()).unzip();
        let x_max = xs.iter().copied().fold(0.0, f64::max);
        let y_max = ys.iter().copied().fold(0.0, f64::max);
        let y_min = ys.iter().copied().fold(f64::INFINITY, f64::min);
        let is_finite = xs.iter().chain(&ys).all(|value| value.is_finite());
        ensure!(is_finite && y_min > 0.0 && x_max > 0.0, "cannot plot {xs:?} {ys:?}");
        let mut svg = String::new();
        // The legend stands in the free part at the right.
        self.draw(&mut svg, 1.45 * x_max, y_min / 2.0..2.0 * y_max)?;
        Ok(svg)
    }

    fn draw(&self, svg: &mut String, x_end: f64, y_range: Range<f64>) -> Result<()> {
        let area = SVGBackend::with_string(svg, SIZE).into_drawing_area();
        area.fill(&BACKGROUND)?;
        let mut chart = ChartBuilder::on(&area)
            .caption(self.title, ("sans-serif", 20))
            .margin(12)
            .x_label_area_size(44)
            .y_label_area_size(60)
            .build_cartesian_2d(0.0..x_end, y_range.log_scale())?;
        let mut mesh = chart.configure_mesh();
        mesh.x_desc(self.x_label).y_desc(self.y_label).label_style(FONT);
        mesh.max_light_lines(0).draw()?;
        for line in &self.lines {
            let style = COLORS[line.color % COLORS.len()].stroke_width(2);
            let points = line.points.iter().copied();
            let series = if line.is_dashed {
                chart.draw_series(DashedLineSeries::new(points, 5, 4, style))?
            } else {
                chart.draw_series(LineSeries::new(points, style.filled()).point_size(3))?
            };
            let length = if line.is_dashed { 8 } else { 20 };
            series.label(&line.name);
            series.legend(move |(x, y)| PathElement::new([(x, y), (x + length, y)], style));
        }
        let mut legend = chart.configure_series_labels();
        legend.position(SeriesLabelPosition::UpperRight).background_style(BACKGROUND);
        legend.label_font(FONT).draw()?;
        Ok(area.present()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plot_names_its_lines_and_refuses_points_that_its_scale_lacks() {
        let svg = |y| {
            let points = vec![(1.0, y), (2.0, 16.0)];
            let lines = vec![Line { name: "puts".to_owned(), color: 0, is_dashed: true, points }];
            Plot { title: "Latency", x_label: "rate", y_label: "ms", lines }.svg()
        };
        let drawn = svg(0.3).unwrap();
        assert!(["Latency", "rate", "puts"].iter().all(|text| drawn.contains(text)), "{drawn}");
        assert!(svg(0.0).is_err());
        assert!(svg(f64::NAN).is_err());
    }
}
