//! A pair of a file with its lifetime, and the titles of its columns or JSON fields.

use crate::options::file::{ExpiryUnit, FileArguments};
use anyhow::{Context as _, bail, ensure};
use pinion_console::text::excerpt;
use std::num::NonZeroU64;
use std::ops::Range;
use std::time::Duration;

/// Times of expiry that are plainly in another unit, with its name and its `--expiry-unit`. Read as
/// milliseconds, the first are before March 1973. The others are the years 2002 to 2200 in their
/// unit; times beyond these ranges stay valid, because programs write "for ever" as a huge number.
const OTHER_UNITS: [(Range<u64>, &str, &str); 3] = [
    (0..100_000_000_000, "seconds", "s"),
    (1_010_000_000_000_000..7_300_000_000_000_000, "microseconds", "us"),
    (1_010_000_000_000_000_000..7_300_000_000_000_000_000, "nanoseconds", "ns"),
];

/// A key with all that a file says about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    /// The time to live, which counts from the import.
    pub(crate) ttl: Option<Duration>,
    /// The time of expiry, in milliseconds since the Unix epoch.
    pub(crate) expires_ms: Option<u64>,
}

impl Record {
    /// A pair that does not expire.
    pub(crate) fn new(key: Vec<u8>, value: Vec<u8>) -> Self {
        Self { key, value, ttl: None, expires_ms: None }
    }

    /// Adds the texts of `ttl_ms` and `expires_unix_ms`. Without either, the key does not expire.
    pub(crate) fn with_times(
        self,
        ttl: &[u8],
        expiry: &[u8],
        options: &FileArguments,
    ) -> anyhow::Result<Self> {
        if options.drop_expiry {
            return Ok(self);
        }
        let ttl = number(Title::Ttl, ttl)?.map(Duration::from_millis);
        let expiry = number(Title::Expiry, expiry)?;
        let expires_ms = expiry.map(|time| unix_ms(time, options.expiry_unit)).transpose()?;
        ensure!(
            ttl.is_none() || expires_ms.is_none(),
            "the key has both ttl_ms and expires_unix_ms; remove one of them"
        );
        Ok(Self { ttl, expires_ms, ..self })
    }
}

/// A file's time of expiry in milliseconds.
fn unix_ms(time: u64, unit: Option<ExpiryUnit>) -> anyhow::Result<u64> {
    let millis = match unit {
        None => time,
        Some(ExpiryUnit::Ms) => return Ok(time),
        Some(ExpiryUnit::S) => time.saturating_mul(1000),
        Some(ExpiryUnit::Us) => time / 1000,
        Some(ExpiryUnit::Ns) => time / 1_000_000,
    };
    let Some((_, name, option)) = OTHER_UNITS.iter().find(|(range, ..)| range.contains(&millis))
    else {
        return Ok(millis);
    };
    ensure!(unit.is_none(), "expires_unix_ms is {time}, which is not in the unit of --expiry-unit");
    bail!(
        "expires_unix_ms is {time}, which looks like {name}; write milliseconds since 1970, or \
         name the unit of all lines with --expiry-unit {option} or --expiry-unit ms; a time to \
         live belongs in ttl_ms"
    )
}

fn number(title: Title, text: &[u8]) -> anyhow::Result<Option<u64>> {
    if text.trim_ascii().is_empty() {
        return Ok(None);
    }
    // pandas writes a column with empty cells as fractions.
    let digits = text.trim_ascii().strip_suffix(b".0").unwrap_or(text.trim_ascii());
    let number = str::from_utf8(digits).ok().and_then(|text| text.parse().ok());
    let number: NonZeroU64 = number.with_context(|| {
        format!(
            "{} is {}; write a whole number above 0, or nothing if the key does not expire",
            title.name(false),
            excerpt(text)
        )
    })?;
    Ok(Some(number.get()))
}

/// The title of a column, or the name of a JSON field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Title {
    Key,
    Value,
    Ttl,
    Expiry,
}

impl Title {
    pub(crate) fn name(self, is_hex: bool) -> &'static str {
        match (self, is_hex) {
            (Self::Key, false) => "key",
            (Self::Key, true) => "key_hex",
            (Self::Value, false) => "value",
            (Self::Value, true) => "value_hex",
            (Self::Ttl, _) => "ttl_ms",
            (Self::Expiry, _) => "expires_unix_ms",
        }
    }

    /// The title with this name in any letter case, and whether its text is hexadecimal.
    pub(crate) fn parse(name: &[u8]) -> Option<(Self, bool)> {
        const ALL: [(Title, bool); 6] = [
            (Title::Key, false),
            (Title::Key, true),
            (Title::Value, false),
            (Title::Value, true),
            (Title::Ttl, false),
            (Title::Expiry, false),
        ];
        let name = name.trim_ascii();
        ALL.iter()
            .copied()
            .find(|(title, is_hex)| name.eq_ignore_ascii_case(title.name(*is_hex).as_bytes()))
    }
}
