//! Finds the columns of a trace by their titles.

use anyhow::ensure;
use pinion_console::text::excerpt;

/// A space stands for any run of spaces and tabs.
pub(super) const SEPARATORS: [u8; 5] = *b",;\t| ";
/// The titles of each column, without case and punctuation. Messages use the first.
const TITLES: [(TraceColumn, &str); 7] = [
    (TraceColumn::Time, "time timestamp ts t second seconds sec secs datetime date when optime"),
    (TraceColumn::Operation, "operation op optype command cmd method action verb"),
    (TraceColumn::Key, "key anonymizedkey keyname objid objectid"),
    (TraceColumn::Size, "size valuesize valsize valuelength valuelen valuebytes bytes length len"),
    (TraceColumn::Ttl, "ttl timetolive"),
    (TraceColumn::KeySize, "keysize keylength keylen keybytes"),
    (TraceColumn::Client, "client clientid"),
];
/// The endings of a title, and how many such units a second has.
const UNITS: [(f64, &str); 5] = [
    (1.0 / 86_400.0, "days"),
    (1.0, " s sec secs seconds utc b bytes"),
    (1e3, "ms msec millis milliseconds"),
    (1e6, "us µs usec micros microseconds"),
    (1e9, "ns nsec nanos nanoseconds"),
];
/// Words of titles that mean neither a size nor a time to live.
const RESULTS: &str = "latency elapsed status result hit thread note comment";
/// With one of these words, such a title may mean one after all, as in `result_size`.
const AMOUNTS: &str = "size bytes len ttl expir count pairs rows results hits";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TraceColumn {
    Time,
    Operation,
    Key,
    Size,
    Ttl,
    KeySize,
    Client,
    Unknown,
}

/// The titles of a trace. Without a header there are none.
#[derive(Default)]
pub(super) struct TraceHeader {
    pub(super) line: Vec<u8>,
    pub(super) columns: Vec<TraceColumn>,
    units: Vec<f64>,
    pub(super) unknown: Vec<String>,
}

impl TraceHeader {
    /// Returns `None` if the line is no header.
    pub(super) fn parse(line: &[u8]) -> Option<Self> {
        let mut text = String::from_utf8_lossy(line).to_lowercase().replace('"', "");
        for title in ["value size", "client id", "time to live", "time stamp", " ("] {
            text = text.replace(title, &title.replace(' ', ""));
        }
        let headers = SEPARATORS.into_iter().rev().map(|it| Self::split(line, &text, it.into()));
        // A title may have spaces, so any other separator that gives three titles wins.
        let header = headers.max_by_key(|header| header.known().min(3)).unwrap_or_default();
        let text = text.trim_start();
        let is_time_first = text.starts_with("time") || text.starts_with("second");
        (is_time_first || header.known() > 1 && !text.starts_with(char::is_numeric))
            .then_some(header)
    }

    fn split(line: &[u8], text: &str, separator: char) -> Self {
        let mut header = Self { line: line.to_vec(), ..Self::default() };
        let titles = text.split(|c| c == separator || separator == ' ' && c == '\t');
        for title in titles.filter(|title| separator != ' ' || !title.is_empty()) {
            let word = title.replace(|c: char| !c.is_alphanumeric(), "");
            let known = TITLES.iter().find_map(|(column, names)| {
                let mut endings = names.split(' ').filter_map(|name| word.strip_prefix(name));
                Some((*column, endings.find_map(unit)?))
            });
            let suffix = title.rsplit(|c: char| !c.is_alphanumeric()).find(|it| !it.is_empty());
            let unknown = (TraceColumn::Unknown, suffix.and_then(unit).unwrap_or(1.0));
            let (column, unit) = known.unwrap_or(unknown);
            if column == TraceColumn::Unknown && !word.is_empty() {
                header.unknown.push(excerpt(title.trim().as_bytes()));
            }
            header.columns.push(column);
            header.units.push(unit);
        }
        header
    }

    fn known(&self) -> usize {
        self.columns.iter().filter(|column| **column != TraceColumn::Unknown).count()
    }

    /// Fails unless the titles alone tell how to read a line.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        for (column, names) in TITLES {
            let name = names.split(' ').next().unwrap_or_default();
            let count = self.columns.iter().filter(|it| **it == column).count();
            let is_needed =
                matches!(column, TraceColumn::Time | TraceColumn::Operation | TraceColumn::Key);
            ensure!(count > 0 || !is_needed, "the header has no column `{name}`");
            ensure!(count <= 1, "the header has {count} columns that mean `{name}`; rename one");
        }
        Ok(())
    }

    /// Whether each known title stands where a format has that column.
    pub(super) fn agrees_with(&self, format: &[TraceColumn]) -> bool {
        let mut columns = self.columns.iter().enumerate();
        columns.all(|(index, it)| *it == TraceColumn::Unknown || format.get(index) == Some(it))
    }

    /// Whether there are unknown titles, and all of them name results.
    pub(super) fn has_results(&self) -> bool {
        let has = |title: &str, words: &str| words.split(' ').any(|word| title.contains(word));
        !self.unknown.is_empty()
            && self.unknown.iter().all(|title| has(title, RESULTS) && !has(title, AMOUNTS))
    }

    /// Without a known title, the time is the first column.
    pub(super) fn in_second(&self, column: TraceColumn) -> f64 {
        let index = self.columns.iter().position(|it| *it == column);
        let index = index.or((column == TraceColumn::Time).then_some(0));
        index.and_then(|index| self.units.get(index).copied()).unwrap_or(1.0)
    }
}

fn unit(suffix: &str) -> Option<f64> {
    UNITS.iter().find(|(_, all)| all.split(' ').any(|it| it == suffix)).map(|it| it.0)
}
