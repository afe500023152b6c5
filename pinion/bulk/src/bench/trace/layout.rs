//! Splits the lines of a trace into fields. The header and the first request decide the columns
//! and the separator, which then hold for every line.

use super::super::{shape::Kind, whole};
use super::header::TraceColumn::{self, Client, Key, KeySize, Operation, Size, Time, Ttl};
use super::header::{SEPARATORS, TraceHeader};
use super::time::{self, DATE_BYTES};
use crate::rows::FirstCell;
use anyhow::{Context as _, bail, ensure};
use pinion_console::text::{Notation, excerpt};
use std::borrow::Cow;
use std::time::Duration;

const PLAIN: &[TraceColumn] = &[Time, Operation, Key, Size, Ttl];
const TWITTER: &[TraceColumn] = &[Time, Key, KeySize, Size, Client, Operation, Ttl];

/// The cells of a line, in the order of [`TraceColumn`].
type TraceCells<'a> = [Cow<'a, [u8]>; 8];

pub(super) struct Layout {
    pub(super) columns: Vec<TraceColumn>,
    /// A space stands for any run of spaces and tabs.
    separator: u8,
    has_header: bool,
    /// The units in a second, of the time and of the time to live.
    units: (f64, f64),
}

/// The fields of a line.
pub(super) struct TraceFields<'a> {
    pub(super) time: Duration,
    /// Times of different forms cannot be compared.
    pub(super) time_form: &'static str,
    pub(super) has_fraction: bool,
    pub(super) kind: Kind,
    pub(super) key: Cow<'a, [u8]>,
    /// A shorter key is padded to this size, because Twitter's keys are anonymized.
    pub(super) key_size: u64,
    pub(super) size: u64,
    pub(super) ttl: Duration,
}

impl Layout {
    /// The first layout that can read the first request. If none can, the likeliest one will say
    /// why.
    pub(super) fn detect(header: &TraceHeader, line: &[u8]) -> anyhow::Result<Self> {
        let has_header = !header.columns.is_empty();
        let new = |columns: &[TraceColumn], separator| Self {
            columns: columns.to_vec(),
            separator,
            has_header,
            units: (header.in_second(Time), header.in_second(Ttl)),
        };
        let is_titled = header.check().is_ok();
        // In these forms, a column with an unknown title has the meaning of its position.
        let mut layouts = vec![new(TWITTER, b',')];
        if !(is_titled && header.has_results()) {
            // Below a header, a space between tabs belongs to its cell, and a cell may be empty.
            layouts.extend(has_header.then(|| new(PLAIN, b'\t')));
            layouts.push(new(PLAIN, b' '));
        }
        layouts.retain(|layout| !is_titled || header.agrees_with(&layout.columns));
        let mut formats = if is_titled { vec![&header.columns[..]] } else { vec![TWITTER, PLAIN] };
        formats.retain(|format| header.agrees_with(format));
        layouts.extend(formats.iter().flat_map(|it| SEPARATORS.map(|mark| new(it, mark))));
        if let Some(layout) = layouts.into_iter().find(|layout| layout.read(line).is_ok()) {
            return Ok(layout);
        }
        let is_text = !has_header && !line.iter().take(3).any(u8::is_ascii_digit);
        ensure!(!is_text, "{} is no request or header; a comment begins with #", excerpt(line));
        let count = |separator: &u8| line.split(|byte| byte == separator).count();
        let separator = SEPARATORS[..4].iter().copied().max_by_key(count);
        let separator = separator.filter(|it| count(it) > 2).unwrap_or(b' ');
        match if count(&separator) > PLAIN.len() + 1 { formats.first() } else { formats.last() } {
            Some(format) => Ok(new(format, separator)),
            None => header.check().map(|()| new(&header.columns, separator)),
        }
    }

    pub(super) fn read<'a>(&self, line: &'a [u8]) -> anyhow::Result<TraceFields<'a>> {
        self.fields(self.split(line)?)
    }

    /// Whether the line is split at spaces too, although its tabs alone give another key or size.
    pub(super) fn shifts(&self, line: &[u8]) -> bool {
        let mut from_key = line.trim_ascii_end().split(|byte| *byte == b'\t').skip(2);
        let is_split = |cell: &[u8]| !cell.starts_with(b"\"") && cell.trim_ascii().contains(&b' ');
        self.separator == b' ' && from_key.any(|cell| cell.is_empty() || is_split(cell))
    }

    fn is_separator(&self, byte: u8) -> bool {
        byte == self.separator || self.separator == b' ' && byte.is_ascii_whitespace()
    }

    fn split<'a>(&self, line: &'a [u8]) -> anyhow::Result<TraceCells<'a>> {
        let ends = |byte: &u8| self.is_separator(*byte);
        let mut cells = TraceCells::default();
        let mut rest = line;
        for &column in &self.columns {
            if self.separator != b'\t' {
                rest = rest.trim_ascii_start();
            }
            let (cell, end) = match FirstCell::of(rest, ends) {
                FirstCell::Bare(length) => {
                    let end = self.longer_end(column, rest).unwrap_or(length);
                    (rest[..end].trim_ascii().into(), end)
                }
                FirstCell::Quoted(cell, length) => {
                    let gap = rest[length..].split(ends).next().unwrap_or_default();
                    ensure!(gap.trim_ascii().is_empty(), "text follows a closing quote");
                    (cell.into(), length + gap.len())
                }
                FirstCell::Open(_) => bail!("a quote is never closed"),
            };
            cells[column as usize] = cell;
            rest = rest.get(end + 1..).unwrap_or_default();
        }
        // Twitter's lines have all of their cells.
        let (last, expected) = match (self.has_header, self.columns == TWITTER) {
            (true, _) => (Operation, "the header"),
            (false, true) => (Ttl, "`SECONDS,KEY,KEY SIZE,VALUE SIZE,CLIENT,OPERATION,TTL`"),
            (false, false) => (Operation, "`SECONDS OPERATION KEY [SIZE [TTL]]`"),
        };
        ensure!(
            rest.trim_ascii().iter().all(ends) && !cells[last as usize].is_empty(),
            "{} is cut, or has other cells than {expected}",
            excerpt(line)
        );
        Ok(cells)
    }

    /// The end of the first cell of `text`, if that cell may have separators without quotes.
    fn longer_end(&self, column: TraceColumn, text: &[u8]) -> Option<usize> {
        let mut separators = (0..text.len()).filter(|&at| self.is_separator(text[at]));
        match column {
            // A space may stand between a date and its time of day.
            Time if time::has_date(text) && text.get(DATE_BYTES) == Some(&b' ') => {
                separators.find(|&at| at > DATE_BYTES).or(Some(text.len()))
            }
            // Five cells follow the key, so they are counted from the end.
            Key if self.columns == TWITTER && self.separator != b' ' => separators.nth_back(4),
            _ => None,
        }
    }

    fn fields<'a>(&self, cells: TraceCells<'a>) -> anyhow::Result<TraceFields<'a>> {
        let [mut stamp, operation, mut key, size, mut ttl, key_size, ..] = cells;
        for cell in [&mut stamp, &mut ttl] {
            // Elsewhere, a comma may separate thousands.
            if (self.separator == b';' || time::has_date(cell))
                && let Some(comma) = cell.iter().position(|byte| *byte == b',')
            {
                cell.to_mut()[comma] = b'.';
            }
        }
        let (time, time_form) = if time::has_date(&stamp) || stamp.contains(&b':') {
            let refusal =
                || format!("the time {} is not like 2030-01-31T14:05:00Z", excerpt(&stamp));
            time::iso(&stamp).with_context(refusal)?
        } else {
            (time::number(&stamp, self.units.0, "time")?, "a number")
        };
        let has_fraction = stamp.contains(&b'.') || time.subsec_nanos() > 0 || self.units.0 > 1.0;
        let kind = kind(&operation).or_else(|| kind(&operation.to_ascii_lowercase()));
        let kind = kind.with_context(|| {
            format!(
                "{} is no known command of memcached or Redis, nor one of {}",
                excerpt(&operation),
                Kind::IN_FILES
            )
        })?;
        ensure!(!key.is_empty(), "the line is cut, or the key is empty");
        let has_size = !size.is_empty() || matches!(kind, Kind::Read | Kind::Delete);
        ensure!(has_size, "the line is cut: {} needs a size", excerpt(&operation));
        // Twitter's keys have no escapes.
        if !self.columns.contains(&KeySize) && key.contains(&b'\\') {
            key = Notation::Escaped.field(&key)?.into();
        }
        let (key_size, size) = (number(&key_size, "key size")?, number(&size, "size")?);
        ensure!(kind != Kind::Scan || size > 0, "a scan reads at least one pair");
        let ttl = time::number(or_zero(&ttl), self.units.1, "time to live")?;
        Ok(TraceFields { time, time_form, has_fraction, kind, key, key_size, size, ttl })
    }
}

/// The commands of memcached and Redis that treat one key's value as a whole.
fn kind(operation: &[u8]) -> Option<Kind> {
    match operation {
        b"gets" | b"gat" | b"gats" | b"getex" | b"exists" => Some(Kind::Read),
        b"add" | b"replace" | b"cas" | b"setex" | b"psetex" | b"setnx" | b"write" => {
            Some(Kind::Update)
        }
        b"append" | b"prepend" | b"incr" | b"decr" | b"incrby" | b"decrby" | b"incrbyfloat"
        | b"getset" => Some(Kind::ReadModifyWrite),
        b"del" | b"unlink" | b"getdel" | b"remove" => Some(Kind::Delete),
        _ => Kind::named(operation),
    }
}

fn or_zero(field: &[u8]) -> &[u8] {
    if field.is_empty() { b"0" } else { field }
}

fn number(field: &[u8], what: &str) -> anyhow::Result<u64> {
    let text = str::from_utf8(or_zero(field)).unwrap_or_default();
    // pandas and spreadsheets write `250.0` and `2.5E+02`. But `2.000` may be two thousand.
    let is_whole = |it: &f64| *it >= 0.0 && it.fract() == 0.0 && !text.ends_with(".000");
    let number = text.parse().ok().or_else(|| text.parse().ok().filter(is_whole).map(whole));
    number.with_context(|| format!("the {what} {} is no whole number", excerpt(field)))
}
