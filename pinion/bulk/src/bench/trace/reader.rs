//! Reads the requests of a trace. docs/workloads.md describes the formats.

use super::super::plan::Largest;
use super::super::shape::Kind;
use super::super::{length, say};
use super::TraceEntry;
use super::header::{TraceColumn, TraceHeader};
use super::layout::{Layout, TraceFields};
use crate::compression::Decompressed;
use anyhow::{Context as _, ensure};
use pinion_console::lines::Lines;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// A spreadsheet saves the dates of this century as these numbers of days.
const SPREADSHEET_DATES: Range<u64> = 36_526..73_051;
/// How far a time may lie before an earlier line's. The threads of a server write their log
/// slightly out of order, and in whole seconds that shows as one second.
const DISORDER_MAX: Duration = Duration::from_secs(1);

pub(super) struct TraceReader {
    pub(super) lines: Lines,
    prefix: Vec<u8>,
    header: TraceHeader,
    layout: Option<Layout>,
    /// Only the first reading of a file prints notices, each once.
    tells: bool,
    tells_disorder: bool,
    time_form: Option<&'static str>,
    /// The times of the first and the latest request.
    times: Option<(Duration, Duration)>,
    /// A second while all times were whole numbers, and then zero.
    pub(super) resolution: Duration,
    pub(super) largest: Largest,
}

impl TraceReader {
    pub(super) fn open(path: &Path, prefix: &[u8], is_first: bool) -> anyhow::Result<Self> {
        let name = if path == "-" { "standard input".into() } else { path.to_string_lossy() };
        let name = pinion_console::text::name(&name);
        let input = content(path).with_context(|| format!("cannot read {name}"))?;
        Ok(Self {
            lines: Lines::new(input, &name)?,
            prefix: prefix.to_vec(),
            header: TraceHeader::default(),
            layout: None,
            tells: is_first,
            tells_disorder: is_first,
            time_form: None,
            times: None,
            resolution: Duration::from_secs(1),
            largest: Largest::default(),
        })
    }

    pub(super) fn next(&mut self) -> anyhow::Result<Option<TraceEntry>> {
        while let Some(line) = self.lines.read()? {
            if !self.skips(&line) {
                return self.parse(&line).map(Some).with_context(|| self.location());
            }
        }
        ensure!(self.times.is_some(), "{}: the trace ends without a request", self.location());
        Ok(None)
    }

    fn location(&self) -> String {
        self.lines.location(self.lines.number.max(1))
    }

    /// Whether the line has no request. It takes note of a header, which joined files repeat.
    fn skips(&mut self, line: &[u8]) -> bool {
        // Below a header, the first cell may be a key that looks like a comment or a title.
        let is_time_first = self.header.columns.iter().skip(1).all(|it| *it != TraceColumn::Time);
        let is_comment =
            is_comment(line.trim_ascii()) && (is_time_first || line.starts_with(b"# "));
        let is_blank = line.iter().all(|byte| b",;\t\x0c ".contains(byte));
        if is_comment || is_blank || line == self.header.line {
            return true;
        }
        if self.layout.is_some() || !is_time_first {
            return false;
        }
        let Some(header) = TraceHeader::parse(line) else { return line.starts_with(b"sep=") };
        if self.header.check().is_err() {
            self.header = header;
        }
        true
    }

    fn parse(&mut self, line: &[u8]) -> anyhow::Result<TraceEntry> {
        let layout = match &mut self.layout {
            Some(layout) => layout,
            none => none.insert(Layout::detect(&self.header, line)?),
        };
        let TraceFields { time, time_form, has_fraction, kind, key, key_size, size, ttl } =
            layout.read(line)?;
        if self.tells && self.times.is_none() {
            tell_guesses(&self.header, layout, time);
        }
        if self.tells && layout.shifts(line) {
            let notice =
                "spaces and repeated tabs count as one separator; use commas to avoid that";
            say(format!("pinion: {}: {notice}", self.location()));
            self.tells = false;
        }
        if has_fraction {
            self.resolution = Duration::ZERO;
        }
        let form = *self.time_form.get_or_insert(time_form);
        ensure!(time_form == form, "the time is {time_form}, but the first one is {form}");
        let time = self.since_first(time)?;
        let key_size = key_size.max((self.prefix.len() + key.len()) as u64);
        let value_size = if matches!(kind, Kind::Scan | Kind::Delete) { 0 } else { size };
        self.largest.note(key_size, value_size, || self.lines.location(self.lines.number))?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&key);
        let mut full = Vec::with_capacity(length(key_size));
        full.extend_from_slice(&self.prefix);
        full.extend_from_slice(&key);
        // No key of memcached has a space, so padded keys stay distinct.
        full.resize(length(key_size), b' ');
        Ok(TraceEntry { time, kind, hash: hasher.finish(), key: full, size, ttl })
    }

    /// The time of the next request, from the first one. It never goes back.
    fn since_first(&mut self, time: Duration) -> anyhow::Result<Duration> {
        let (first, latest) = self.times.unwrap_or((time, time));
        ensure!(
            time + DISORDER_MAX >= latest,
            "the trace is not sorted by time: {time:?} follows {latest:?}, and a request may be at \
             most {DISORDER_MAX:?} out of order"
        );
        if time < latest && std::mem::take(&mut self.tells_disorder) {
            let notice = "the time goes back; such a request gets the time of the one before it";
            say(format!("pinion: {}: {notice}", self.location()));
        }
        let latest = latest.max(time);
        self.times = Some((first, latest));
        Ok(latest.saturating_sub(first))
    }
}

/// Says what the header and the first time leave open.
fn tell_guesses(header: &TraceHeader, layout: &Layout, time: Duration) {
    if header.in_second(TraceColumn::Time) <= 1.0 && SPREADSHEET_DATES.contains(&time.as_secs()) {
        say("pinion: times count as seconds; give a spreadsheet's dates the title `time_days`");
    }
    if !header.unknown.is_empty() {
        let by_position = format!("read by position, as in {:?}", layout.columns);
        let fate = if layout.columns == header.columns { "ignored" } else { &by_position };
        say(format!("pinion: unknown columns are {fate}: {}", header.unknown.join(", ")));
    }
}

/// A row that begins with the error of a spreadsheet, such as `#N/A` or `#REF!`, is no comment.
fn is_comment(line: &[u8]) -> bool {
    let first = line.split(|byte| b",;|\t ".contains(byte)).next().unwrap_or_default();
    line.starts_with(b"#") && !matches!(first, b"#N/A" | [_, b'A'..=b'Z', .., b'!' | b'?'])
}

/// Opens a file or standard input.
#[expect(clippy::disallowed_types, reason = "no core runs on the thread that reads a trace")]
fn content(path: &Path) -> std::io::Result<Box<dyn Read>> {
    let input: Box<dyn Read> =
        if path == "-" { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    Ok(Box::new(Decompressed::new(input)?))
}
