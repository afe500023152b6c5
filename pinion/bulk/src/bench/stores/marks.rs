//! The events of a store or of the client, whether or not they have delayed a call.

use super::reading::{Metric, Stage};
use super::track::{Outage, Slice, TimeRange, Track};
use super::{STOLEN_SHARE_MIN, THROTTLED_SHARE_MIN, subject, time};

/// The share of stolen time that gets a mark even if the whole run has too little for its p99. A
/// quiet host takes less than this now and then.
const STOLEN_BURST_MIN: f64 = 0.1;
/// A disk gets a mark if its syncs take so many seconds, and so many times as long as usual.
pub(super) const SLOW_SYNC_MIN: f64 = 0.01;
const SLOW_SYNC_FACTOR: f64 = 10.0;

pub(super) struct StoreEvent {
    pub(super) kind: &'static str,
    /// `None` for the client.
    pub(super) store: Option<u64>,
    pub(super) window: TimeRange,
    pub(super) text: String,
}

impl StoreEvent {
    pub(super) fn of_outage(store: Option<u64>, outage: Outage, window: TimeRange) -> Self {
        let (who, length) = (subject(store), time(window.length()));
        let (kind, text) = match outage {
            _ if store.is_none() => ("client-paused", format!("{who} stood still for {length}")),
            Outage::Paused => ("paused", format!("{who} was paused for {length}")),
            Outage::Silent => {
                let why = "the network held it up, or a core was blocked";
                ("silent", format!("{who} ran but did not answer for {length} ({why})"))
            }
            Outage::Gone => ("gone", format!("{who} was gone")),
            Outage::Restarted => ("gone", format!("{who} was gone for {length}, and restarted")),
        };
        Self { kind, store, window, text }
    }
}

/// The marks of a track within a window.
pub(super) fn of(store: Option<u64>, track: &Track, run: TimeRange) -> Vec<StoreEvent> {
    let mut marks: Vec<_> = track
        .outages(run)
        .map(|(outage, window)| StoreEvent::of_outage(store, outage, window))
        .collect();
    let is_in_p99 = track.stolen_share(run) >= STOLEN_SHARE_MIN;
    for (kind, figure, share_min) in [
        ("election", Metric::Elections, 0.0),
        ("split", Metric::Splits, 0.0),
        ("slowed", Metric::Slowed, 0.0),
        ("throttled", Metric::Throttled, THROTTLED_SHARE_MIN),
        ("stolen", Metric::Stolen, if is_in_p99 { STOLEN_SHARE_MIN } else { STOLEN_BURST_MIN }),
    ] {
        let is_marked = |slice: &Slice| slice.figures[figure] > share_min * slice.window.length();
        for window in stretches(track, run, is_marked) {
            let amount = track.sum(window).unwrap_or_default()[figure];
            marks.push(StoreEvent { kind, store, window, text: sentence(store, figure, amount) });
        }
    }
    let usual = track.usual(Stage::Sync, run);
    let is_slow = |slice: &Slice| {
        let is_long = |mean| mean >= SLOW_SYNC_MIN.max(usual * SLOW_SYNC_FACTOR);
        slice.figures.mean(Stage::Sync).is_none_or(is_long)
            && lost_to_syncs(slice, usual) > slice.window.length() / 4.0
    };
    for window in stretches(track, run, is_slow) {
        let text = slow_disk(store, track, window, usual);
        marks.push(StoreEvent { kind: "disk", store, window, text });
    }
    marks
}

/// Says that a store had so much of a figure.
pub(super) fn sentence(store: Option<u64>, figure: Metric, amount: f64) -> String {
    let (who, length) = (subject(store), time(amount));
    let regions = if amount < 1.5 { "a region".to_owned() } else { format!("{amount:.0} regions") };
    match figure {
        Metric::Elections => format!("{who} was elected leader of {regions}"),
        Metric::Splits => format!("{who} split {regions}"),
        Metric::Slowed => {
            format!("{who} slowed writers for {length}, because flushes or compactions were behind")
        }
        Metric::Throttled => format!("a processor quota throttled {who} for {length}"),
        Metric::Stolen => format!("the host stole {length} from each processor of {who}"),
        _ => format!("{who} waited {length} for a processor that other threads had"),
    }
}

pub(super) fn slow_disk(
    store: Option<u64>,
    track: &Track,
    window: TimeRange,
    usual: f64,
) -> String {
    let means = track.within(window).filter_map(|slice| slice.figures.mean(Stage::Sync));
    let how = match means.reduce(f64::max).filter(|worst| *worst > 2.0 * usual) {
        Some(worst) => format!("took {}, usually {}", time(worst), time(usual)),
        None => "did not end".to_owned(),
    };
    format!("the disk of {} was slow: a sync of its log {how}", subject(store))
}

/// The seconds by which syncs were slower than usual. A core sees the end of a sync late if it is
/// busy or has no processor, so those times are taken off.
pub(super) fn lost_to_syncs(Slice { figures, .. }: &Slice, usual: f64) -> f64 {
    let usual_share = figures.mean(Stage::Sync).map_or(0.0, |mean| usual / mean);
    let elsewhere = figures[Metric::Running] + figures[Metric::Runnable] + figures[Metric::Stolen];
    let lost =
        figures[Metric::Syncing] * (1.0 - usual_share) - elsewhere - figures[Metric::Throttled];
    if usual_share < 0.5 { lost.max(0.0) } else { 0.0 }
}

/// The windows of neighbouring slices of which something holds.
fn stretches(track: &Track, run: TimeRange, holds: impl Fn(&Slice) -> bool) -> Vec<TimeRange> {
    let mut windows = Vec::<TimeRange>::new();
    for slice in track.within(run).filter(|slice| holds(slice)) {
        match windows.last_mut() {
            Some(last) if last.to >= slice.window.from => last.to = slice.window.to,
            _ => windows.push(slice.window),
        }
    }
    windows
}
