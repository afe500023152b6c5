//! Counts what the client logs.

use log::{LevelFilter, Log, Metadata, Record};
use std::sync::atomic::{AtomicUsize, Ordering};

const BEGINNINGS: [&str; 3] = ["failover", "lost lease", "unknown outcome"];

static COUNTS: [AtomicUsize; 3] = [const { AtomicUsize::new(0) }; 3];

struct Counter;

impl Log for Counter {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "pinion_client::notices"
    }

    fn log(&self, record: &Record<'_>) {
        let text = record.args().to_string();
        let index = BEGINNINGS.iter().position(|beginning| text.starts_with(beginning));
        if let Some(index) = index.filter(|_| self.enabled(record.metadata())) {
            COUNTS[index].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn flush(&self) {}
}

pub(crate) fn listen() {
    log::set_logger(&Counter).expect("there is no other logger");
    log::set_max_level(LevelFilter::Info);
}

pub(crate) fn forget() {
    for count in &COUNTS {
        count.store(0, Ordering::Relaxed);
    }
}

pub(crate) fn counts() -> Vec<String> {
    COUNTS.iter().map(|count| count.load(Ordering::Relaxed).to_string()).collect()
}
