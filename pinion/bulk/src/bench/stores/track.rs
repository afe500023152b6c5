//! The history of one store, or of the client, in bounded memory.

use super::lowest;
use super::reading::{Metric, Metrics, Reading, Stage};
use pinion_types::cold_sort::ColdSort as _;
use serde_json::{Map, Value};
use std::sync::Arc;

/// Slices of a track. Beyond that, neighbours are merged.
pub(super) const SLICES_MAX: usize = 2400;
/// Outages of a track. Beyond that, the shortest one goes.
const OUTAGES_MAX: usize = 100;
/// A store that takes longer than these seconds for an answer was silent.
const ANSWER_MAX: f64 = 0.75;

/// A span of time, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeRange {
    pub(super) from: f64,
    pub(super) to: f64,
}

impl TimeRange {
    pub(super) fn length(self) -> f64 {
        self.to - self.from
    }

    pub(super) fn overlap(self, other: Self) -> f64 {
        (self.to.min(other.to) - self.from.max(other.from)).max(0.0)
    }
}

/// The time between two readings.
#[derive(Clone, Copy)]
pub(super) struct Slice {
    pub(super) window: TimeRange,
    pub(super) figures: Metrics,
}

/// Why a process gave no answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// It did not run, and then went on.
    Paused,
    /// It ran, but the network or a core held its answers up.
    Silent,
    /// It has not answered again.
    Gone,
    /// It came back with new counters.
    Restarted,
}

#[derive(Clone, Default)]
pub(super) struct Track {
    pub(super) slices: Vec<Slice>,
    /// A shorter slice is continued by the next reading.
    slice_seconds: f64,
    outages: Vec<(Outage, TimeRange)>,
    last: Option<(f64, Arc<Reading>)>,
    was_paused: bool,
    /// When the first question was sent that has failed since the last answer.
    pub(super) unanswered: Option<f64>,
    /// Why the store answers without counters.
    pub(super) refusal: Option<String>,
}

impl Track {
    /// Takes a reading that was made at some moment of `asked`.
    pub(super) fn note(&mut self, mut reading: Reading, asked: TimeRange) {
        let is_same = |last: &Reading| last.host.get("life") == reading.host.get("life");
        let silence =
            TimeRange { from: self.unanswered.take().unwrap_or(asked.from), to: asked.to };
        let mut at = asked.to;
        match self.last.clone() {
            Some((before, last)) if is_same(&last) => {
                // The store's clock tells the moment, even if the answer has waited in a socket.
                let elapsed = reading.host.since(&last.host, "clock_us");
                at = (before + elapsed).max(asked.from).min(asked.to);
                if elapsed <= 0.0 || at <= before {
                    return;
                }
                let mut figures = reading.since(&last);
                let paused = figures[Metric::Paused];
                if paused > 0.0 {
                    let ago = reading.host.get("clock_us").abs_diff(reading.host.get("resumed_us"));
                    let to = at - std::time::Duration::from_micros(ago).as_secs_f64();
                    self.add_outage(Outage::Paused, TimeRange { from: to - paused, to });
                }
                if at - silence.from - paused > ANSWER_MAX {
                    self.add_outage(Outage::Silent, TimeRange { to: at, ..silence });
                }
                // A write that was in flight during a pause seems slow, and the disk is not to
                // blame. It may end just after this reading.
                if std::mem::replace(&mut self.was_paused, paused > 0.0) || paused > 0.0 {
                    figures.forget_waits();
                }
                self.add_slice(Slice { window: TimeRange { from: before, to: at }, figures });
                // A core that has not answered reports this time with its next answer.
                for (core, counters) in &last.cores {
                    reading.cores.entry(*core).or_insert_with(|| counters.clone());
                }
            }
            Some((from, _)) => self.add_outage(Outage::Restarted, TimeRange { from, to: at }),
            None => {}
        }
        self.last = Some((at, Arc::new(reading)));
    }

    fn add_slice(&mut self, slice: Slice) {
        if self.slices.len() >= SLICES_MAX {
            let longer = 2.0 * lowest(2, self.slices.iter().map(|it| it.window.length()));
            self.slice_seconds = (0.9 * longer).max(1.5 * self.slice_seconds);
            for earlier in std::mem::take(&mut self.slices) {
                self.append(earlier);
            }
        }
        self.append(slice);
    }

    fn append(&mut self, slice: Slice) {
        match self.slices.last_mut() {
            Some(last) if slice.window.from - last.window.from < self.slice_seconds => {
                last.window.to = slice.window.to;
                last.figures.add(&slice.figures, 1.0);
            }
            _ => self.slices.push(slice),
        }
    }

    fn add_outage(&mut self, outage: Outage, window: TimeRange) {
        self.outages.push((outage, window));
        self.outages.cold_sort_by(|a, b| b.1.length().total_cmp(&a.1.length()));
        self.outages.truncate(OUTAGES_MAX);
    }

    /// The outages that reach into a window. One that has not ended lasts to the window's end.
    pub(super) fn outages(&self, window: TimeRange) -> impl Iterator<Item = (Outage, TimeRange)> {
        let gone = self.unanswered.map(|from| (Outage::Gone, TimeRange { from, to: window.to }));
        self.outages.iter().copied().chain(gone).filter(move |it| it.1.overlap(window) > 0.0)
    }

    /// The slices that reach into a window.
    pub(super) fn within(&self, window: TimeRange) -> impl Iterator<Item = &Slice> + Clone {
        let first = self.slices.partition_point(|slice| slice.window.to <= window.from);
        self.slices[first..].iter().take_while(move |slice| slice.window.from < window.to)
    }

    /// The figures of a window. A slice at its edge counts in proportion.
    pub(super) fn sum(&self, window: TimeRange) -> Option<Metrics> {
        let mut sum = None::<Metrics>;
        for slice in self.within(window) {
            let share = slice.window.overlap(window) / slice.window.length();
            sum.get_or_insert_default().add(&slice.figures, share);
        }
        sum
    }

    /// The share of a window that the host has stolen.
    pub(super) fn stolen_share(&self, window: TimeRange) -> f64 {
        self.sum(window).unwrap_or_default()[Metric::Stolen] / window.length().max(f64::EPSILON)
    }

    /// The figures of a window, for each of its seconds. Slices at its edges are left out where
    /// enough remains, because the load may be quite another one beyond them.
    pub(super) fn rates(&self, window: TimeRange) -> Option<Metrics> {
        let (first, last) =
            (self.within(window).next()?.window, self.within(window).last()?.window);
        let from = if first.from < window.from { first.to } else { window.from };
        let inner = TimeRange { from, to: if last.to > window.to { last.from } else { window.to } };
        let window = if inner.length() >= window.length() / 2.0 { inner } else { window };
        let mut rates = Metrics::default();
        rates.add(&self.sum(window).filter(|_| window.length() > 0.0)?, window.length().recip());
        Some(rates)
    }

    /// The mean wait of a stage in the best tenth of a window.
    pub(super) fn usual(&self, stage: Stage, window: TimeRange) -> f64 {
        lowest(10, self.within(window).filter_map(|slice| slice.figures.mean(stage)))
    }

    pub(super) fn process(&self) -> Option<u64> {
        self.last.as_ref().map(|(_, reading)| reading.host.get("process"))
    }

    pub(super) fn setup(&self) -> Option<&Map<String, Value>> {
        self.last.as_ref().map(|(_, reading)| &reading.setup)
    }
}
