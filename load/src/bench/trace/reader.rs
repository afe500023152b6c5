//! Reads the lines of a trace. The separator after the first time tells the format.
//!
//! | format | line |
//! | --- | --- |
//! | Twitter's | `SECONDS,KEY,KEY SIZE,VALUE SIZE,CLIENT,OPERATION,TTL` |
//! | plain | `SECONDS OPERATION KEY [SIZE [TTL]]` |

use super::super::length;
use super::super::plan::Largest;
use super::super::shape::Kind;
use super::Entry;
use anyhow::{Context as _, bail, ensure};
use pinion_common::lines::Lines;
use pinion_common::text::{Notation, excerpt};
use std::borrow::Cow;
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{Cursor, Read};
use std::path::Path;
use std::time::Duration;

/// Seconds of a time at most. Larger times are milliseconds since 1970, or a finer unit.
const SECONDS_MAX: u64 = 100_000_000_000;

pub(super) struct Reader {
    pub(super) lines: Lines,
    prefix: Vec<u8>,
    is_twitter: Option<bool>,
    /// The times of the first and the latest request.
    times: Option<(Duration, Duration)>,
    /// A second while all times were whole numbers, and then zero.
    pub(super) resolution: Duration,
    pub(super) largest: Largest,
}

/// The fields of a line.
struct Fields<'a> {
    time: &'a [u8],
    kind: Kind,
    key: Cow<'a, [u8]>,
    /// A shorter key is padded to this size, because Twitter's keys are anonymized.
    key_size: u64,
    size: u64,
    ttl: &'a [u8],
}

impl Reader {
    pub(super) fn open(path: &Path, prefix: &[u8]) -> anyhow::Result<Self> {
        let name = if path == "-" { "standard input".into() } else { path.to_string_lossy() };
        let name = pinion_common::text::name(&name);
        let input = unpacked(path).with_context(|| format!("cannot read {name}"))?;
        Ok(Self {
            lines: Lines::new(input, &name)?,
            prefix: prefix.to_vec(),
            is_twitter: None,
            times: None,
            resolution: Duration::from_secs(1),
            largest: Largest::default(),
        })
    }

    pub(super) fn next(&mut self) -> anyhow::Result<Option<Entry>> {
        while let Some(line) = self.lines.read()? {
            let line = line.trim_ascii();
            let is_blank = line.iter().all(|byte| *byte == b',') || is_comment(line);
            if !(is_blank || self.times.is_none() && has_titles(line)) {
                return self.parse(line).map(Some).with_context(|| self.place());
            }
        }
        ensure!(self.times.is_some(), "{}: the trace ends without a request", self.place());
        Ok(None)
    }

    fn place(&self) -> String {
        self.lines.place(self.lines.number.max(1))
    }

    fn parse(&mut self, line: &[u8]) -> anyhow::Result<Entry> {
        let is_twitter = *self.is_twitter.get_or_insert_with(|| {
            line.iter().find(|byte| !b"0123456789.\" ".contains(byte)) == Some(&b',')
        });
        let Fields { time, kind, key, key_size, size, ttl } =
            if is_twitter { twitter(line) } else { plain(line) }?;
        if time.contains(&b'.') {
            self.resolution = Duration::ZERO;
        }
        let (time, ttl) = (seconds(time, "time")?, seconds(ttl, "time to live")?);
        let (first, latest) = self.times.unwrap_or((time, time));
        ensure!(time >= latest, "the trace is not sorted by time: {time:?} follows {latest:?}");
        self.times = Some((first, time));
        ensure!(!key.is_empty(), "the key is empty");
        let key_size = key_size.max((self.prefix.len() + key.len()) as u64);
        let value_size = if matches!(kind, Kind::Scan | Kind::Delete) { 0 } else { size };
        self.largest.note(key_size, value_size, || self.lines.place(self.lines.number))?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&key);
        let mut full = Vec::with_capacity(length(key_size));
        full.extend_from_slice(&self.prefix);
        full.extend_from_slice(&key);
        // No key of memcached has a space, so padded keys stay distinct.
        full.resize(length(key_size), b' ');
        let time = time.saturating_sub(first);
        Ok(Entry { time, kind, hash: hasher.finish(), key: full, size, ttl })
    }
}

/// A row that begins with the error of a spreadsheet, such as `#N/A` or `#REF!`, is no comment.
fn is_comment(line: &[u8]) -> bool {
    let first = line.split(|byte| b",\t ".contains(byte)).next().unwrap_or_default();
    line.starts_with(b"#") && !matches!(first, b"#N/A" | [_, b'A'..=b'Z', .., b'!' | b'?'])
}

fn has_titles(line: &[u8]) -> bool {
    let line = line.strip_prefix(b"\"").unwrap_or(line).to_ascii_lowercase();
    line.starts_with(b"time") || line.starts_with(b"second")
}

fn twitter(line: &[u8]) -> anyhow::Result<Fields<'_>> {
    const CUT: &str = "the line is cut: it needs seconds, key, key size, value size, client, \
                       operation and time to live";
    // A key may have commas, so the fields after it are counted from the end.
    let (time, rest) = line.split_at(line.iter().position(|byte| *byte == b',').context(CUT)?);
    let mut fields = rest[1..].rsplitn(6, |byte| *byte == b',').map(cell);
    let [Some(ttl @ [_, ..]), Some(operation), _, Some(size), Some(key_size), Some(key)] =
        std::array::from_fn(|_| fields.next())
    else {
        bail!(CUT)
    };
    let kind = match &operation.to_ascii_lowercase()[..] {
        b"get" | b"gets" => Kind::Read,
        b"set" | b"add" | b"replace" | b"cas" => Kind::Update,
        b"append" | b"prepend" | b"incr" | b"decr" => Kind::ReadModifyWrite,
        b"delete" => Kind::Delete,
        _ => bail!("{} is no operation of memcached", excerpt(operation)),
    };
    let (key_size, size) = (number(key_size, "key size")?, number(size, "value size")?);
    Ok(Fields { time: cell(time), kind, key: key.into(), key_size, size, ttl })
}

/// A field without the spaces and quotes that a spreadsheet puts around it.
fn cell(field: &[u8]) -> &[u8] {
    match field.trim_ascii() {
        [b'"', quoted @ .., b'"'] => quoted,
        bare => bare,
    }
}

fn plain(line: &[u8]) -> anyhow::Result<Fields<'_>> {
    let mut fields = line.split(u8::is_ascii_whitespace).filter(|field| !field.is_empty());
    let [Some(time), Some(operation), Some(key), size, ttl, None] =
        std::array::from_fn(|_| fields.next())
    else {
        bail!(
            "{} is cut, or is neither `SECONDS OPERATION KEY [SIZE [TTL]]` nor Twitter's seven \
             fields with commas",
            excerpt(line)
        )
    };
    let kind = Kind::named(&operation.to_ascii_lowercase()).with_context(|| {
        format!("{} is no operation; there are {}", excerpt(operation), Kind::IN_FILES)
    })?;
    let size = match size {
        Some(size) => number(size, "size")?,
        None if matches!(kind, Kind::Read | Kind::Delete) => 0,
        None => bail!("the line is cut: {} needs a size", excerpt(operation)),
    };
    ensure!(kind != Kind::Scan || size > 0, "a scan reads at least one pair");
    let key = Notation::Escaped.field(key)?.into();
    Ok(Fields { time, kind, key, key_size: 0, size, ttl: ttl.unwrap_or(b"0") })
}

fn number(field: &[u8], what: &str) -> anyhow::Result<u64> {
    let number = str::from_utf8(field).ok().and_then(|text| text.parse().ok());
    number.with_context(|| format!("the {what} {} is no whole number", excerpt(field)))
}

fn seconds(field: &[u8], what: &str) -> anyhow::Result<Duration> {
    let number = str::from_utf8(field).ok().and_then(|text| text.parse().ok());
    (number.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()))
        .filter(|time| time.as_secs() < SECONDS_MAX)
        .with_context(|| format!("the {what} {} is no number of seconds", excerpt(field)))
}

/// Opens a file or standard input, and unpacks it if its first bytes ask for that.
#[expect(clippy::disallowed_types, reason = "no core runs on the thread that reads a trace")]
fn unpacked(path: &Path) -> std::io::Result<Box<dyn Read>> {
    let mut input: Box<dyn Read> =
        if path == "-" { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
    let mut head = Vec::new();
    input.by_ref().take(4).read_to_end(&mut head)?;
    let input = Cursor::new(head.clone()).chain(input);
    Ok(match head[..] {
        // pzstd begins with a frame to skip.
        [0x28, 0xb5, 0x2f, 0xfd] | [0x50..=0x5f, 0x2a, 0x4d, 0x18] => {
            Box::new(Unpacking(zstd::Decoder::new(input)?))
        }
        [0x1f, 0x8b, ..] => Box::new(Unpacking(flate2::read::MultiGzDecoder::new(input))),
        _ => Box::new(input),
    })
}

/// Explains the errors of a decoder.
struct Unpacking<R>(R);

impl<R: Read> Read for Unpacking<R> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            std::io::Error::other(format!("the compressed trace is cut or damaged: {error}"))
        })
    }
}
