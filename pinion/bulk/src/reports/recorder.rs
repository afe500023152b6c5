//! Takes the histograms of each interval from a run, and writes them to its log.
//!
//! A thread merges, compresses and writes, so that the measured calls do not wait for it.

use super::histogram;
use super::interval_log::{Interval, write};
use super::merger::Merger;
use super::progress::Progress;
use super::run::LOG_RESOLUTION;
use anyhow::Context as _;
use hdrhistogram::Histogram;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

/// Intervals that wait to be written. A run that is so far ahead of its disk waits.
const QUEUE_INTERVALS_MAX: usize = 256;

/// The whole run's histograms, by tag.
pub(crate) type Latencies = BTreeMap<String, Histogram<u64>>;

/// Merges a histogram with those of its tag.
pub(crate) fn add(latencies: &mut Latencies, tag: &str, part: &Histogram<u64>) {
    let total = match latencies.get_mut(tag) {
        Some(total) => total,
        None => latencies.entry(tag.to_owned()).or_insert_with(histogram),
    };
    total.add(part).expect("it holds all that the parts hold");
}

/// The tag with this name, which may be in lower case as in a condition.
pub(super) fn tag_of<'a>(latencies: &'a Latencies, kind: &str) -> Option<&'a str> {
    let exact = latencies.get_key_value(kind).map(|(tag, _)| tag);
    exact.or_else(|| latencies.keys().find(|tag| tag.to_lowercase() == kind)).map(String::as_str)
}

/// A run's log, of which the heading is written.
pub(crate) struct Log(pub(super) File);

impl Log {
    /// Another handle of the log, for one of several measurements that follow each other in it.
    pub(crate) fn try_clone(&self) -> std::io::Result<Self> {
        self.0.try_clone().map(Self)
    }
}

/// The way to the thread that writes.
pub(crate) struct Recorder {
    /// The feeds that no thread has taken yet.
    feeds: Vec<Feed>,
    thread: JoinHandle<anyhow::Result<Vec<Latencies>>>,
}

impl Recorder {
    /// Starts the thread, for a run with so many threads. Without a log it only adds up.
    /// `starts` has the time in the log at which each step begins, and is not empty.
    pub(crate) fn start(
        log: Option<Log>,
        progress: Progress,
        threads: usize,
        starts: Vec<Duration>,
    ) -> anyhow::Result<Self> {
        let (sender, queue) = sync_channel(QUEUE_INTERVALS_MAX);
        let thread = std::thread::Builder::new()
            .name("recorder".to_owned())
            .spawn(move || record(merged(queue, threads), log, &progress, &starts))?;
        let feeds = (0..threads).map(|thread| Feed { thread, sender: sender.clone() }).collect();
        Ok(Self { feeds, thread })
    }

    /// The feed for one of the run's threads.
    pub(crate) fn feed(&mut self) -> Feed {
        self.feeds.pop().expect("each thread takes one feed")
    }

    /// Waits until all feeds are dropped, and all is written. Returns the latencies of each step.
    pub(crate) fn finish(self) -> anyhow::Result<Vec<Latencies>> {
        drop(self.feeds);
        let ended = self.thread.join();
        ended.unwrap_or_else(|_| Err(anyhow::anyhow!("the recorder panicked")))
    }
}

/// Takes the intervals of one thread of the run.
pub(crate) struct Feed {
    thread: usize,
    sender: SyncSender<Message>,
}

/// A thread's number with its next interval, or with `None` at its end.
type Message = (usize, Option<Interval>);

impl Feed {
    /// Hands over an interval that is complete.
    pub(crate) fn note(&self, interval: Interval) {
        // A recorder that has failed says why at the end.
        let _ = self.sender.send((self.thread, Some(interval)));
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let _ = self.sender.send((self.thread, None));
    }
}

/// The intervals of all threads together.
fn merged(queue: Receiver<Message>, threads: usize) -> impl Iterator<Item = Interval> {
    let mut merger = Merger::new(threads);
    queue.into_iter().flat_map(move |(thread, interval)| {
        match interval {
            Some(interval) => merger.add(thread, interval),
            None => merger.end(thread),
        }
        std::iter::from_fn(|| merger.take()).collect::<Vec<_>>()
    })
}

fn record(
    intervals: impl Iterator<Item = Interval>,
    log: Option<Log>,
    progress: &Progress,
    starts: &[Duration],
) -> anyhow::Result<Vec<Latencies>> {
    let mut file = log.map(|log| BufWriter::new(log.0));
    let mut totals = vec![Latencies::new(); starts.len()];
    for mut interval in intervals {
        progress.show(&interval);
        interval.start += starts[0];
        if let Some(file) = &mut file {
            // The log of a run that is killed ends with its last whole second.
            write(file, &interval)
                .and_then(|()| Ok(file.flush()?))
                .context("cannot write the log of latencies")?;
        }
        let step = starts.iter().rposition(|start| *start <= interval.start + LOG_RESOLUTION);
        for (tag, histogram) in &interval.histograms {
            add(&mut totals[step.unwrap_or(0)], tag, histogram);
        }
    }
    progress.end();
    Ok(totals)
}
