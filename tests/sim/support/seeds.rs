//! The seeds of a campaign, shared out to threads: one for each processor.
//!
//! A seed that fails is named at once, with the command that plays it again, and the others go on.
//! Every few seconds it is said how far the campaign is and how it goes on from there, so that one
//! that was interrupted need not begin anew.

use std::fmt;
use std::io::Write as _;
use std::ops::{AddAssign, Range};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often a long campaign says how far it is.
const PRINT_EVERY: Duration = Duration::from_secs(10);
/// The first numbers of a campaign, which are played however long that takes.
const ALWAYS: u64 = 12;
/// Failures after which a campaign is given up.
const FAILURES_MAX: u64 = 10;

/// A number from the environment.
pub(crate) fn from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// What a campaign plays, and how one says so on a command line.
pub(crate) enum CampaignName<'a> {
    /// Seeds, of the campaign that this test is.
    Seeds(&'a str),
    /// The steps of a test that is always played whole.
    Steps(&'a str),
}

impl CampaignName<'_> {
    /// The command that plays these numbers.
    fn command(&self, numbers: Range<u64>) -> String {
        match self {
            Self::Seeds(name) => format!(
                "cargo xtask sim --campaign {name} --seeds {} --from {}",
                numbers.end - numbers.start,
                numbers.start
            ),
            Self::Steps(name) => format!("cargo xtask sim --campaign {name}"),
        }
    }
}

impl fmt::Display for CampaignName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seeds(name) => write!(f, "{name}, seed"),
            Self::Steps(name) => write!(f, "{name}, step"),
        }
    }
}

/// Plays every seed of the campaign that is called `name` and adds up what they reached. As a plain
/// test it plays `few`, and in a long campaign `many` at most.
pub(crate) fn play<T: Default + AddAssign + Send>(
    name: &str,
    few: u64,
    many: u64,
    seed: impl Fn(u64) -> T + Sync,
) -> T {
    let from = from_environment("PINION_SIM_FROM").unwrap_or(1);
    over(&CampaignName::Seeds(name), from..from + count(few, many), seed)
}

/// How many seeds a campaign plays: `PINION_SIM_SEEDS`, or else `PINION_SIM_PERCENT` of `few`.
pub(crate) fn count(few: u64, many: u64) -> u64 {
    let asked = from_environment("PINION_SIM_SEEDS").map(|count| count.min(many));
    asked.unwrap_or_else(|| scaled(few).min(many.max(few)))
}

/// The fixed seeds of a test, or the first ones if `PINION_SIM_PERCENT` is below 100.
pub(crate) fn fixed(seeds: impl IntoIterator<Item = u64>) -> Vec<u64> {
    let mut seeds: Vec<_> = seeds.into_iter().collect();
    seeds.truncate(usize::try_from(scaled(seeds.len() as u64)).unwrap());
    seeds
}

fn scaled(usual: u64) -> u64 {
    let percent = from_environment("PINION_SIM_PERCENT").unwrap_or(100);
    usual.saturating_mul(percent).div_ceil(100).max(1)
}

/// Plays each of `numbers` and adds up what they reached.
///
/// # Panics
/// When one of them did.
pub(crate) fn over<T: Default + AddAssign + Send>(
    name: &CampaignName<'_>,
    numbers: Range<u64>,
    play: impl Fn(u64) -> T + Sync,
) -> T {
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let progress = Progress::new(name, numbers, threads);
    let work = |thread: usize| {
        let mut sum = T::default();
        while let Some(number) = progress.next(thread) {
            // What a panic leaves behind is not looked at again: a seed's world is its own.
            match catch_unwind(AssertUnwindSafe(|| play(number))) {
                Ok(reached) => sum += reached,
                Err(_) => progress.failed(number),
            }
            progress.done(thread);
        }
        sum
    };
    let mut sum = T::default();
    std::thread::scope(|scope| {
        let work = &work;
        let threads: Vec<_> =
            (0..threads).map(|thread| scope.spawn(move || work(thread))).collect();
        for thread in threads {
            sum += thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
    progress.end();
    sum
}

/// How far a campaign is.
struct Progress<'a> {
    name: &'a CampaignName<'a>,
    numbers: Range<u64>,
    /// The next number that nobody plays yet.
    next: AtomicU64,
    /// By thread, the number that it plays, or one that is not above it.
    playing: Vec<AtomicU64>,
    done: AtomicU64,
    failures: AtomicU64,
    /// After this time no number is begun but the first [`ALWAYS`].
    time_max: Option<Duration>,
    began: Instant,
    /// Milliseconds from the beginning to the last word.
    printed: AtomicU64,
}

impl<'a> Progress<'a> {
    #[expect(clippy::disallowed_methods, reason = "a campaign's own time is real")]
    fn new(name: &'a CampaignName<'a>, numbers: Range<u64>, threads: usize) -> Self {
        Self {
            name,
            next: AtomicU64::new(numbers.start),
            playing: (0..threads).map(|_| AtomicU64::new(numbers.start)).collect(),
            numbers,
            done: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            time_max: match name {
                CampaignName::Seeds(_) => {
                    from_environment("PINION_SIM_SECONDS").map(Duration::from_secs)
                }
                CampaignName::Steps(_) => None,
            },
            began: Instant::now(),
            printed: AtomicU64::new(0),
        }
    }

    /// The number that a thread is to play.
    fn next(&self, thread: usize) -> Option<u64> {
        // Before it is taken: whoever looks meanwhile must not miss it.
        self.playing[thread].store(self.next.load(Ordering::SeqCst), Ordering::SeqCst);
        let given_up =
            self.failures.load(Ordering::SeqCst) >= FAILURES_MAX || self.is_out_of_time();
        let number =
            if given_up { self.numbers.end } else { self.next.fetch_add(1, Ordering::SeqCst) };
        self.playing[thread].store(number.min(self.numbers.end), Ordering::SeqCst);
        (number < self.numbers.end).then_some(number)
    }

    fn is_out_of_time(&self) -> bool {
        self.next.load(Ordering::SeqCst) >= self.numbers.start + ALWAYS
            && self.time_max.is_some_and(|max| self.began.elapsed() > max)
    }

    fn failed(&self, number: u64) {
        self.failures.fetch_add(1, Ordering::SeqCst);
        eprintln!(
            "FAILED: {} {number}; again: {}",
            self.name,
            self.name.command(number..number + 1)
        );
    }

    /// A number is done; says so now and then.
    fn done(&self, thread: usize) {
        self.done.fetch_add(1, Ordering::SeqCst);
        self.playing[thread].store(self.next.load(Ordering::SeqCst), Ordering::SeqCst);
        let now = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let printed = self.printed.load(Ordering::SeqCst);
        let is_due = u128::from(now - printed.min(now)) >= PRINT_EVERY.as_millis();
        if is_due
            && self
                .printed
                .compare_exchange(printed, now, Ordering::SeqCst, Ordering::SeqCst)
                .is_ok()
        {
            self.print();
        }
    }

    fn print(&self) {
        // Of the numbers below this one none is left.
        let open = self.playing.iter().map(|number| number.load(Ordering::SeqCst)).min();
        let open = open.unwrap_or(self.numbers.start).clamp(self.numbers.start, self.numbers.end);
        let line = self.line();
        match open < self.numbers.end {
            true => {
                eprintln!("{line}; goes on with: {}", self.name.command(open..self.numbers.end));
            }
            false => eprintln!("{line}"),
        }
    }

    fn line(&self) -> String {
        format!(
            "{}s {} to {}: {} of {} done, {} failed, {} s",
            self.name,
            self.numbers.start,
            self.numbers.end.saturating_sub(1),
            self.done.load(Ordering::SeqCst),
            self.numbers.end - self.numbers.start,
            self.failures.load(Ordering::SeqCst),
            self.began.elapsed().as_secs()
        )
    }

    fn end(&self) {
        let failures = self.failures.load(Ordering::SeqCst);
        match failures < FAILURES_MAX {
            true => eprintln!("{}", self.line()),
            false => self.print(),
        }
        if failures == 0 && self.next.load(Ordering::SeqCst) < self.numbers.end {
            // A test that passes shows nothing of what it prints.
            let said = writeln!(std::io::stderr(), "out of time: {}", self.line());
            said.expect("stderr is there");
        }
        assert_eq!(failures, 0, "{}: see FAILED above", self.line());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_number_is_played_once_and_what_is_open_is_never_passed() {
        let numbers = 5..9;
        let name = CampaignName::Seeds("x");
        let progress = Progress::new(&name, numbers, 2);
        assert_eq!((progress.next(0), progress.next(1)), (Some(5), Some(6)));
        progress.done(1);
        assert_eq!(progress.next(1), Some(7));
        let open = |progress: &Progress<'_>| {
            progress.playing.iter().map(|n| n.load(Ordering::SeqCst)).min()
        };
        assert_eq!(open(&progress), Some(5));
        progress.done(0);
        assert_eq!(open(&progress), Some(7));
        assert_eq!((progress.next(0), progress.next(0)), (Some(8), None));
        assert_eq!(open(&progress), Some(7));
    }

    #[test]
    fn a_seed_that_fails_fails_the_campaign_and_the_others_are_played() {
        let played = AtomicU64::new(0);
        let ended = catch_unwind(AssertUnwindSafe(|| {
            over(&CampaignName::Steps("x"), 0..6, |number| {
                played.fetch_add(1, Ordering::SeqCst);
                assert_ne!(number, 1, "on purpose");
                number
            })
        }));
        assert!(ended.is_err());
        assert_eq!(played.load(Ordering::SeqCst), 6);
        assert_eq!(over(&CampaignName::Steps("x"), 0..6, |number| number), 15);
    }
}
