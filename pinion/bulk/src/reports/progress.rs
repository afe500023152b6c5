//! The progress bar of a run, on a terminal; elsewhere nothing is shown.

use super::interval_log::Interval;
use super::{FAILED, SERVICE, micros};
use indicatif::{ProgressBar, ProgressStyle};
use std::time::Duration;

/// A bar that a run moves with each interval.
pub(crate) struct Progress {
    bar: ProgressBar,
    goal: Goal,
}

/// When a run is complete.
#[derive(Clone, Copy)]
enum Goal {
    Milliseconds,
    Calls,
}

impl Progress {
    /// Of a run that ends after a time.
    pub(crate) fn of_time(duration: Duration) -> Self {
        let length = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self { bar: bar(length, "measuring"), goal: Goal::Milliseconds }
    }

    /// Of a run that ends after so many calls.
    pub(crate) fn of_calls(calls: u64, what: &'static str) -> Self {
        Self { bar: bar(calls, what), goal: Goal::Calls }
    }

    pub(super) fn show(&self, interval: &Interval) {
        let answered = interval.histograms.iter().filter(|(tag, _)| !tag.ends_with(SERVICE));
        let calls = answered.clone().map(|(_, histogram)| histogram.len()).sum::<u64>();
        match self.goal {
            Goal::Calls => self.bar.inc(calls),
            Goal::Milliseconds => {
                let end = interval.start + interval.length;
                self.bar.set_position(u64::try_from(end.as_millis()).unwrap_or(u64::MAX));
            }
        }
        let slowest = answered.filter(|(tag, _)| tag != FAILED);
        let p99 = slowest.map(|(_, histogram)| histogram.value_at_quantile(0.99)).max();
        #[expect(clippy::cast_precision_loss, reason = "for people")]
        let rate = calls as f64 / interval.length.as_secs_f64();
        self.bar.set_message(format!(
            "{rate:.0} calls/s, p99 {:.2} ms",
            micros(p99.unwrap_or_default()) / 1000.0
        ));
    }

    pub(super) fn end(&self) {
        self.bar.finish_and_clear();
    }
}

fn bar(length: u64, what: &'static str) -> ProgressBar {
    let template = "{prefix} [{elapsed}] {wide_bar} {percent}% {msg}";
    let style = ProgressStyle::with_template(template).unwrap_or_else(|_| {
        // The template is a constant; a bar in another style is no reason to end a run.
        ProgressStyle::default_bar()
    });
    ProgressBar::new(length).with_style(style).with_prefix(what)
}
