//! The calls with which a backup reads a region's raw keys as they were at one moment.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length, too_large};
use crate::interface::{Answer, Call};
use crate::limits::{BOUND_BYTES_MAX, RequestLimits};
use pinion_types::{ColumnFamily, CoreId, Oversized};

/// Opens a cursor over the raw keys of a range, as far as they are in the region of its start.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenRawCursor {
    /// The first caller's key.
    pub start: Vec<u8>,
    /// The first caller's key after the range. Empty for no end.
    pub end: Vec<u8>,
}

/// Names a cursor within its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RawCursorId {
    /// The core that has the cursor.
    pub core: CoreId,
    /// A random number.
    pub number: u64,
}

/// A cursor that is open.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenedRawCursor {
    /// The name for further calls.
    pub cursor: RawCursorId,
    /// The first caller's key after those of the cursor. Empty for no end.
    pub end: Vec<u8>,
}

/// Reads a cursor's next page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReadRawCursor {
    /// The cursor.
    pub cursor: RawCursorId,
    /// How many pages the caller has received.
    pub page: u64,
    /// Bytes of keys and values at most; one pair always fits. 0 leaves the bound to the store.
    pub bytes_max: u32,
}

/// Raw pairs of one family, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawCursorPage {
    /// The family of the pairs.
    pub family: ColumnFamily,
    /// Whether the cursor has no further page.
    pub is_last: bool,
    /// Each key and then its value.
    bytes: Vec<u8>,
    /// For each pair the lengths of key and value, and the expiry or 0.
    pairs: Vec<(u32, u32, u64)>,
}

impl OpenRawCursor {
    /// The call for the range `[start, end)`.
    pub fn new(start: &[u8], end: &[u8]) -> Self {
        Self { start: start.to_vec(), end: end.to_vec() }
    }
}

impl RawCursorId {
    /// The cursor with this number on a core.
    pub fn new(core: CoreId, number: u64) -> Self {
        Self { core, number }
    }

    fn write(self, mut there: schema::raw_cursor_id::Builder<'_>) {
        there.set_core(self.core.0);
        there.set_number(self.number);
    }

    fn read(there: schema::raw_cursor_id::Reader<'_>) -> Self {
        Self::new(CoreId(there.get_core()), there.get_number())
    }
}

impl OpenedRawCursor {
    /// The answer for a cursor that ends before `end`.
    pub fn new(cursor: RawCursorId, end: Vec<u8>) -> Self {
        Self { cursor, end }
    }
}

impl ReadRawCursor {
    /// The call for the page with this number, counted from 0.
    pub fn new(cursor: RawCursorId, page: u64, bytes_max: u32) -> Self {
        Self { cursor, page, bytes_max }
    }
}

impl RawCursorPage {
    /// An empty page with capacity for so many bytes of keys and values.
    pub fn with_capacity(family: ColumnFamily, bytes: usize) -> Self {
        Self { family, bytes: Vec::with_capacity(bytes), ..Self::default() }
    }

    /// Appends a pair that expires at so many milliseconds since the Unix epoch, or never.
    pub fn push(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<u64>) {
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        let expiry_ms = expiry_ms.map_or(0, |ms| ms.max(1));
        self.pairs.push((list_length(key.len()), list_length(value.len()), expiry_ms));
    }

    /// Bytes of all keys and values.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Key, value and expiry of each pair.
    pub fn pairs(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8], Option<u64>)> {
        let mut rest = self.bytes.as_slice();
        self.pairs.iter().map(move |&(key_len, value_len, expiry_ms)| {
            let (key, after) = rest.split_at(key_len as usize);
            let (value, after) = after.split_at(value_len as usize);
            rest = after;
            (key, value, (expiry_ms > 0).then_some(expiry_ms))
        })
    }
}

impl Call for OpenRawCursor {
    type Params = schema::open_raw_cursor_request::Owned;
    type Answer = OpenedRawCursor;

    fn write(&self, mut params: schema::open_raw_cursor_request::Builder<'_>) {
        params.set_start_key(&self.start);
        params.set_end_key(&self.end);
    }

    fn read(
        params: schema::open_raw_cursor_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let (start, end) = (params.get_start_key()?, params.get_end_key()?);
        let longest = start.len().max(end.len());
        if longest > BOUND_BYTES_MAX {
            return Err(
                too_large(Oversized::other("a bound's bytes"), BOUND_BYTES_MAX, longest).into()
            );
        }
        if !end.is_empty() && end <= start {
            return Err(Refusal::invalid("the range has no keys").into());
        }
        Ok(Self::new(start, end))
    }

    fn words(&self) -> usize {
        (self.start.len() + self.end.len()) / 8 + 2
    }
}

impl Answer for OpenedRawCursor {
    type Results = schema::open_raw_cursor_answer::Owned;

    fn write(&self, results: schema::open_raw_cursor_answer::Builder<'_>) {
        let mut opened = results.init_opened();
        opened.set_end_key(&self.end);
        self.cursor.write(opened.init_cursor());
    }

    fn write_refusal(
        refusal: &Refusal,
        results: schema::open_raw_cursor_answer::Builder<'_>,
    ) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::open_raw_cursor_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            schema::open_raw_cursor_answer::Opened(opened) => {
                let cursor = RawCursorId::read(opened.get_cursor()?);
                Ok(Self::new(cursor, opened.get_end_key()?.to_vec()))
            }
            schema::open_raw_cursor_answer::Error(error) => Err(read_error(error?)?),
        })
    }

    fn words(&self) -> usize {
        self.end.len() / 8 + 1
    }
}

impl Call for ReadRawCursor {
    type Params = schema::read_raw_cursor_request::Owned;
    type Answer = RawCursorPage;

    fn write(&self, mut params: schema::read_raw_cursor_request::Builder<'_>) {
        params.set_page(self.page);
        params.set_bytes_max(self.bytes_max);
        self.cursor.write(params.init_cursor());
    }

    fn read(
        params: schema::read_raw_cursor_request::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let cursor = RawCursorId::read(params.get_cursor()?);
        Ok(Self::new(cursor, params.get_page(), params.get_bytes_max()))
    }
}

impl Answer for RawCursorPage {
    type Results = schema::read_raw_cursor_answer::Owned;

    fn write(&self, results: schema::read_raw_cursor_answer::Builder<'_>) {
        let mut page = results.init_page();
        page.set_family(self.family.as_byte());
        page.set_is_last(self.is_last);
        page.set_pairs(&self.bytes);
        let count = list_length(self.pairs.len());
        let mut lengths = page.reborrow().init_lengths(2 * count);
        for (index, (key_len, value_len, _)) in (0..).zip(&self.pairs) {
            lengths.set(2 * index, *key_len);
            lengths.set(2 * index + 1, *value_len);
        }
        let mut expiries = page.init_expiries_ms(count);
        for (index, (_, _, expiry_ms)) in (0..).zip(&self.pairs) {
            expiries.set(index, *expiry_ms);
        }
    }

    fn write_refusal(
        refusal: &Refusal,
        results: schema::read_raw_cursor_answer::Builder<'_>,
    ) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::read_raw_cursor_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let page = match results.which()? {
            schema::read_raw_cursor_answer::Page(page) => page,
            schema::read_raw_cursor_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let malformed = |what: &str| capnp::Error::failed(format!("a cursor's page has {what}"));
        let family = ColumnFamily::from_byte(page.get_family());
        let family = family.ok_or_else(|| malformed("an unknown family"))?;
        let (bytes, lengths) = (page.get_pairs()?, page.get_lengths()?);
        let expiries = page.get_expiries_ms()?;
        if u64::from(lengths.len()) != 2 * u64::from(expiries.len())
            || lengths.iter().map(u64::from).sum::<u64>() != bytes.len() as u64
        {
            return Err(malformed("wrong lengths").into());
        }
        let pair = |at| (lengths.get(2 * at), lengths.get(2 * at + 1), expiries.get(at));
        let pairs = (0..expiries.len()).map(pair).collect();
        Ok(Ok(Self { family, is_last: page.get_is_last(), bytes: bytes.to_vec(), pairs }))
    }

    fn words(&self) -> usize {
        self.bytes.len() / 8 + 2 * self.pairs.len() + 1
    }
}
