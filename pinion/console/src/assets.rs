//! The chart library of the live view and of the reports.

/// The script of uPlot.
pub const UPLOT_SCRIPT: &str = include_str!("assets/uplot/uPlot.iife.min.js");
/// The style sheet of uPlot.
pub const UPLOT_STYLE: &str = include_str!("assets/uplot/uPlot.min.css");
