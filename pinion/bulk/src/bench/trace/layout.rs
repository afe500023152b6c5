//! Splits the lines of a trace into fields. The header and the first request tell how.

use super::super::{shape::Kind, whole};
use super::header::Column::{self, Client, Key, KeySize, Operation, Size, Time, Ttl};
use super::header::{Header, SEPARATORS};
use super::time::{self, DATE_BYTES};
use crate::rows::unquote;
use anyhow::{Context as _, bail, ensure};
use pinion_console::text::{Notation, excerpt};
use std::borrow::Cow;
use std::time::Duration;

const PLAIN: &[Column] = &[Time, Operation, Key, Size, Ttl];
const TWITTER: &[Column] = &[Time, Key, KeySize, Size, Client, Operation, Ttl];

/// The cells of a line, in the order of [`Column`].
type Cells<'a> = [Cow<'a, [u8]>; 8];

pub(super) struct Layout {
    pub(super) columns: Vec<Column>,
    separator: u8,
    /// Whether a line is first read as words, in which quotes are ordinary characters.
    has_words: bool,
    has_header: bool,
    /// The units in a second, of the time and of the time to live.
    units: (f64, f64),
}

/// The fields of a line.
pub(super) struct Fields<'a> {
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
    /// The first layout that can read the line. If none can, the likeliest one will say why.
    pub(super) fn detect(header: &Header, line: &[u8]) -> anyhow::Result<Self> {
        let new = |columns: &[Column], separator, has_words| Self {
            columns: columns.to_vec(),
            separator,
            has_words,
            has_header: !header.columns.is_empty(),
            units: (header.in_second(Time), header.in_second(Ttl)),
        };
        let count = |separator: &u8| line.split(|byte| byte == separator).count();
        let is_titled = header.check().is_ok();
        let space = if line.contains(&b'\t') { b'\t' } else { b' ' };
        // In these two forms, a column with an unknown title has the meaning of its position.
        let mut layouts = vec![new(TWITTER, b',', false), new(PLAIN, space, true)];
        layouts.retain(|layout| !is_titled || header.agrees_with(&layout.columns));
        layouts.retain(|layout| !(is_titled && layout.has_words && header.has_results()));
        let mut formats = if is_titled { vec![&header.columns[..]] } else { vec![TWITTER, PLAIN] };
        formats.retain(|format| header.agrees_with(format));
        layouts.extend(formats.iter().flat_map(|it| SEPARATORS.map(|mark| new(it, mark, false))));
        if let Some(layout) = layouts.into_iter().find(|layout| layout.first_try(line).is_ok()) {
            return Ok(layout);
        }
        let is_text = header.columns.is_empty() && !line.iter().take(3).any(u8::is_ascii_digit);
        ensure!(!is_text, "{} is no request or header; a comment begins with #", excerpt(line));
        let separator = SEPARATORS[..4].iter().copied().max_by_key(count);
        let separator = separator.filter(|it| count(it) > 2).unwrap_or(b' ');
        match if count(&separator) > PLAIN.len() + 1 { formats.first() } else { formats.last() } {
            Some(format) => Ok(new(format, separator, false)),
            None => header.check().map(|()| new(&header.columns, separator, false)),
        }
    }

    pub(super) fn read<'a>(&self, line: &'a [u8]) -> anyhow::Result<Fields<'a>> {
        let cells = || self.fields(self.split(line, self.separator, true)?);
        // Below a header, a space between tabs belongs to its cell, and a cell may be empty.
        if self.has_header && self.has_two_readings(line) {
            return cells().or_else(|_| self.first_try(line));
        }
        let may_retry = self.has_words || self.has_header;
        self.first_try(line).or_else(|error| if may_retry { cells() } else { Err(error) })
    }

    fn has_two_readings(&self, line: &[u8]) -> bool {
        let has_cells = || line.contains(&b' ') || line.windows(2).any(|two| two == b"\t\t");
        self.has_words && self.separator == b'\t' && has_cells()
    }

    /// Whether the line is read as words, although its tabs alone give another key or size.
    pub(super) fn shifts(&self, line: &[u8]) -> bool {
        let cells = self.has_two_readings(line).then(|| self.split(line, b'\t', false));
        let Some(Ok(cells)) = cells else { return false };
        let differs = |words: Cells<'_>| words[..2] == cells[..2] && words != cells;
        self.split(line, b' ', false).is_ok_and(differs)
            && self.first_try(line).is_ok()
            && !(self.has_header && self.fields(cells).is_ok())
    }

    fn first_try<'a>(&self, line: &'a [u8]) -> anyhow::Result<Fields<'a>> {
        self.fields(if self.has_words {
            self.split(line, b' ', false)?
        } else if self.columns == TWITTER && self.separator != b' ' {
            self.split_twitter(line)?
        } else {
            self.split(line, self.separator, true)?
        })
    }

    /// A key may have separators without quotes, so the fields after it are counted from the end.
    fn split_twitter<'a>(&self, line: &'a [u8]) -> anyhow::Result<Cells<'a>> {
        const CUT: &str = "the line is cut: it needs seconds, key, key size, value size, client, \
                           operation and time to live";
        let is_separator = |byte: &u8| *byte == self.separator;
        let cell = |field: &'a [u8]| match field.trim_ascii() {
            [b'"', quoted @ .., b'"'] => quoted,
            bare => bare,
        };
        let (time, rest) = line.split_at(line.iter().position(is_separator).context(CUT)?);
        let mut fields = rest[1..].rsplitn(6, is_separator).map(cell);
        let [Some(ttl @ [_, ..]), Some(operation), _, Some(size), Some(key_size), Some(key)] =
            std::array::from_fn(|_| fields.next())
        else {
            bail!(CUT)
        };
        Ok([cell(time), operation, key, size, ttl, key_size, b"", b""].map(Cow::Borrowed))
    }

    fn split<'a>(&self, line: &'a [u8], separator: u8, quotes: bool) -> anyhow::Result<Cells<'a>> {
        let ends =
            |byte: &u8| *byte == separator || separator == b' ' && byte.is_ascii_whitespace();
        let mut cells = Cells::default();
        let mut rest = line;
        for &column in &self.columns {
            if separator != b'\t' {
                rest = rest.trim_ascii_start();
            }
            let cell = &mut cells[column as usize];
            let is_quoted = quotes && rest.starts_with(b"\"");
            if is_quoted {
                let length =
                    unquote(&rest[1..], cell.to_mut()).context("a quote is never closed")?;
                rest = &rest[1 + length..];
            }
            let has_date = column == Time && time::has_date(rest);
            let from =
                if has_date && rest.get(DATE_BYTES) == Some(&b' ') { DATE_BYTES + 1 } else { 0 };
            let end = rest[from..].iter().position(ends).map_or(rest.len(), |end| from + end);
            if is_quoted {
                ensure!(rest[..end].trim_ascii().is_empty(), "text follows a closing quote");
            } else {
                *cell = rest[..end].trim_ascii().into();
            }
            rest = rest.get(end + 1..).unwrap_or_default();
        }
        ensure!(
            rest.trim_ascii().iter().all(ends) && !cells[Operation as usize].is_empty(),
            "{} is cut, or has other cells than {}",
            excerpt(line),
            if self.has_header { "the header" } else { "`SECONDS OPERATION KEY [SIZE [TTL]]`" }
        );
        Ok(cells)
    }

    fn fields<'a>(&self, cells: Cells<'a>) -> anyhow::Result<Fields<'a>> {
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
        Ok(Fields { time, time_form, has_fraction, kind, key, key_size, size, ttl })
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
