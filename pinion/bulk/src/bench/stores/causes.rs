//! Names the likely causes of a slow span.
//!
//! Each candidate has the seconds that it has cost. It counts if they explain a good part of the
//! calls' delay. Origins rank above the waits that follow from them: a follower's slow disk shows
//! on the leader as slow replication.

use super::marks::{SLOW_SYNC_MIN, StoreEvent, lost_to_syncs, sentence, slow_disk};
use super::reading::{Metric, Stage};
use super::spans::Span;
use super::track::{Outage, Slice, TimeRange, Track};
use super::{Observed, STOLEN_SHARE_MIN, THROTTLED_SHARE_MIN, lowest, subject, time};
use crate::reports::SATURATED;
use pinion_types::cold_sort::ColdSort as _;
use pinion_types::small_map::SmallSet;

/// The part of a span's delay that a cause has to explain.
const EXPLAINED_MIN: f64 = 0.25;
/// A further cause is named if it has cost this part of the first one.
const FURTHER_MIN: f64 = 0.5;
const CAUSES_MAX: usize = 3;
/// A thread that runs for this share never waits for an answer.
const OVERLOADED: f64 = 0.95;
/// Waiting for a greater share of the time is a fault, even if it lasts for the whole run.
const USUAL_SHARE_MAX: f64 = 0.25;
/// A wait is unusual from so many times the usual one.
const UNUSUAL: f64 = 3.0;
/// A store that went away more seconds than these before a span has been replaced as a leader.
const FAILOVER_MAX: f64 = 2.0;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Origin,
    /// Something that happened, at an unknown cost.
    Event,
    Wait,
    /// A fault of a store for which no call is known to have waited.
    Bystander,
}

pub(super) struct Cause {
    pub(super) kind: &'static str,
    /// `None` for the client.
    pub(super) store: Option<u64>,
    pub(super) text: String,
    rank: Rank,
    cost: f64,
}

/// The causes of a span, the likeliest first.
pub(super) fn of(observed: &Observed, span: &Span, run: TimeRange) -> Vec<Cause> {
    let window = observed.window(span.earliest, span.window.to);
    let mut causes = Vec::new();
    for (store, track) in observed.tracks() {
        let mut inquiry = Inquiry { store, track, span, window, run, causes: &mut causes };
        inquiry.outages();
        inquiry.processors();
        inquiry.storage();
        inquiry.waits();
    }
    let involves_followers = |it: &Cause| matches!(it.kind, "election" | "replication");
    if !span.is_outage && !causes.iter().any(involves_followers) {
        let lately = TimeRange { from: window.from - FAILOVER_MAX, ..window };
        for cause in &mut causes {
            let sum = cause.store.and_then(|id| observed.stores[&id].sum(lately));
            if sum.is_some_and(|sum| sum[Metric::Calls] < 1.0) {
                cause.rank = Rank::Bystander;
            }
        }
    }
    causes.cold_sort_by(|a, b| a.rank.cmp(&b.rank).then(b.cost.total_cmp(&a.cost)));
    let Some(&Cause { rank, cost, .. }) = causes.first() else { return causes };
    let is_event = |it: &Cause| matches!(it.kind, "paused" | "client-paused" | "gone" | "election");
    causes.retain(|it| is_event(it) || (it.rank == rank && it.cost >= cost * FURTHER_MIN));
    // Stores on one machine all report the same shortage of processors.
    let mut named = SmallSet::new();
    causes.retain(|it| !matches!(it.kind, "stolen" | "processor") || named.insert(it.kind));
    causes[1..].cold_sort_by_key(|it| !is_event(it));
    causes.truncate(CAUSES_MAX);
    causes
}

/// Sentences about troubles that lasted for most of the run, so that no span stands out for them.
/// Each names the store that had it worst.
pub(super) fn throughout(observed: &Observed, run: TimeRange) -> Vec<String> {
    let worst = |of: &dyn Fn(&Slice) -> Option<f64>, least: f64| {
        let median = |track: &Track| lowest(2, track.within(run).filter_map(of));
        let all = observed.tracks().map(|(store, track)| (store, track, median(track)));
        all.filter(|it| it.2 >= least).max_by(|a, b| a.2.total_cmp(&b.2))
    };
    let mut sentences = Vec::new();
    for (figure, least) in [
        (Metric::Throttled, THROTTLED_SHARE_MIN),
        (Metric::Stolen, STOLEN_SHARE_MIN),
        (Metric::Runnable, USUAL_SHARE_MAX),
        (Metric::Slowed, USUAL_SHARE_MAX),
    ] {
        let share = |slice: &Slice| Some(slice.figures[figure] / slice.window.length());
        if let Some((store, track, _)) = worst(&share, least) {
            sentences.push(sentence(store, figure, track.sum(run).unwrap_or_default()[figure]));
        }
    }
    for (stage, what) in [(Stage::Sync, "a sync of the log"), (Stage::DiskRead, "a read from disk")]
    {
        if let Some((store, _, took)) = worst(&|slice| slice.figures.mean(stage), SLOW_SYNC_MIN) {
            sentences.push(format!("{what} took {} on {}", time(took), subject(store)));
        }
    }
    sentences
}

/// The search for causes in one track.
struct Inquiry<'a> {
    store: Option<u64>,
    track: &'a Track,
    span: &'a Span,
    window: TimeRange,
    run: TimeRange,
    causes: &'a mut Vec<Cause>,
}

impl Inquiry<'_> {
    fn offer(&mut self, rank: Rank, kind: &'static str, cost: f64, text: String) {
        if cost > 0.0 && cost >= self.span.delay * EXPLAINED_MIN {
            self.causes.push(Cause { kind, store: self.store, text, rank, cost });
        }
    }

    fn total(&self, of: impl Fn(&Slice) -> f64) -> f64 {
        self.track.within(self.window).map(of).sum()
    }

    /// The seconds of a figure beyond twice its usual share of the time.
    fn excess(&self, figure: Metric) -> f64 {
        let share = |slice: &Slice| slice.figures[figure] / slice.window.length();
        let usual = lowest(4, self.track.within(self.run).map(share));
        let usual =
            if matches!(figure, Metric::Running) { usual } else { usual.min(USUAL_SHARE_MAX) };
        self.total(|slice| (share(slice) - 2.0 * usual).clamp(0.0, 1.0) * slice.window.length())
    }

    fn outages(&mut self) {
        for (outage, window) in self.track.outages(self.window) {
            let is_over = window.from < self.window.from - FAILOVER_MAX && !self.span.is_outage;
            if is_over && window.to >= self.window.to {
                continue;
            }
            // A disk that blocks a core also makes its store silent.
            let weight = if outage == Outage::Silent { 0.5 } else { 2.0 };
            let StoreEvent { kind, text, .. } = StoreEvent::of_outage(self.store, outage, window);
            self.offer(Rank::Origin, kind, weight * window.overlap(self.window), text);
        }
    }

    fn processors(&mut self) {
        let throttled = self.total(|slice| slice.figures[Metric::Throttled]);
        let text = sentence(self.store, Metric::Throttled, throttled);
        self.offer(Rank::Origin, "throttled", throttled, text);
        for (kind, figure) in [("stolen", Metric::Stolen), ("processor", Metric::Runnable)] {
            let text = sentence(self.store, figure, self.total(|slice| slice.figures[figure]));
            self.offer(Rank::Origin, kind, self.excess(figure), text);
        }
        let busy = self.total(|Slice { window, figures }| {
            let wanted = figures[Metric::Running] + figures[Metric::Runnable];
            if wanted >= SATURATED * window.length() { figures[Metric::Running] } else { 0.0 }
        });
        let (kind, part) =
            if self.store.is_some() { ("busy", "core") } else { ("client", "thread") };
        let text = format!("a {part} of {} had no time to spare", subject(self.store));
        // A closed loop keeps a core busy in its fast seconds too, so that explains little.
        let rank = if self.excess(Metric::Running) > 0.0 { Rank::Origin } else { Rank::Wait };
        match self.client_overload() {
            Some(cost) if rank == Rank::Wait => self.offer(Rank::Origin, kind, cost, text),
            _ => self.offer(rank, kind, busy, text),
        }
    }

    /// The seconds in which a client that usually has some time to spare had none, if that is most
    /// of the span. An open loop is rather busy long before its limit, so it shows no excess.
    fn client_overload(&self) -> Option<f64> {
        let share = |slice: &Slice| slice.figures[Metric::Running] / slice.window.length();
        let usual = lowest(4, self.track.within(self.run).map(share));
        let full = self.total(|it| if share(it) >= OVERLOADED { it.window.length() } else { 0.0 });
        (self.store.is_none() && usual < OVERLOADED && 2.0 * full > self.window.length())
            .then_some(full)
    }

    fn storage(&mut self) {
        let (store, track) = (self.store, self.track);
        let usual = track.usual(Stage::Sync, self.run);
        let lost = self.total(|slice| lost_to_syncs(slice, usual));
        self.offer(Rank::Origin, "disk", lost, slow_disk(store, track, self.window, usual));
        let slowed = self.total(|slice| slice.figures[Metric::Slowed]);
        self.offer(Rank::Origin, "slowed", slowed, sentence(store, Metric::Slowed, slowed));
        if let Some(worst) = self.worst(Stage::DiskRead) {
            let text =
                format!("{} waited for reads from disk, {} each", subject(store), time(worst));
            let awake = self.total(|it| it.figures[Metric::Running] + it.figures[Metric::Runnable]);
            self.offer(Rank::Origin, "disk-reads", self.excess(Metric::Reading) - awake, text);
        }
        // The regions that a split makes elect their leaders, so a split stands for both.
        for (kind, figure) in [("split", Metric::Splits), ("election", Metric::Elections)] {
            let count = self.total(|slice| slice.figures[figure]);
            if count > 0.0 {
                self.offer(Rank::Event, kind, self.span.delay, sentence(store, figure, count));
                break;
            }
        }
    }

    fn waits(&mut self) {
        for (stage, kind, what) in [
            (Stage::Lock, "locks", "for the locks of other transactions"),
            (Stage::Replication, "replication", "for replication"),
            (Stage::Confirm, "replication", "for other stores to confirm the leader"),
            (Stage::Sync, "sync", "for the log's sync"),
            (Stage::Queue, "queue", "in the queue"),
            (Stage::Apply, "apply", "to be applied"),
        ] {
            let usual = self.track.usual(stage, self.run);
            let Some(worst) = self.worst(stage).filter(|worst| *worst >= UNUSUAL * usual) else {
                continue;
            };
            let text = format!("calls on {} waited {} {what}", subject(self.store), time(worst));
            // This is a mean, and the delay is that of the slowest calls.
            self.offer(Rank::Wait, kind, UNUSUAL * (worst - usual), text);
        }
    }

    /// The mean wait of the slice in which it was longest.
    fn worst(&self, stage: Stage) -> Option<f64> {
        self.track.within(self.window).filter_map(|it| it.figures.mean(stage)).reduce(f64::max)
    }
}
