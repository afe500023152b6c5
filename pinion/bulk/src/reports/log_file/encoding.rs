//! Decodes the histogram of a log's line: base64 of a cookie, a length and a zlib stream.
//!
//! The library reads only version 2 with an index offset of 0. Older tools write versions 0 and 1,
//! and the Go library writes an offset of 1, which does not affect the encoded counts. So each
//! histogram is rewritten to the form that the library reads. Numbers are big-endian.
//!
//! | version | header after the cookie, with sizes in bytes | counts |
//! | --- | --- | --- |
//! | 0 | digits 4, lowest 8, highest 8, total 8 | words of the size that the cookie gives |
//! | 1 | length 4, offset 4, digits 4, lowest 8, highest 8, ratio 8 | the same |
//! | 2 | the same | zigzag LEB128 |

use super::Unit;
use crate::reports::histogram;
use anyhow::{Context as _, ensure};
use base64::Engine as _;
use flate2::read::ZlibDecoder;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use std::io::Read as _;

/// Bytes of an inflated histogram at most. Five digits over 64 bits take 50 MB.
const INFLATED_BYTES_MAX: u64 = 64 << 20;
/// Calls in one histogram at most, so that sums do not overflow.
const CALLS_MAX: u64 = 1 << 40;
const V2_COOKIE: [u8; 4] = [0x1c, 0x84, 0x93, 0x13];

/// Returns the histogram in nanoseconds, with the bounds that all our histograms have.
pub(super) fn decode(text: &str, unit: Unit) -> anyhow::Result<Histogram<u64>> {
    ensure!(!text.starts_with("DHIST"), "histograms of floating-point values are not supported");
    let theirs: Histogram<u64> = inflate(text)
        .and_then(|bytes| to_version_2(&bytes))
        .and_then(|bytes| Deserializer::new().deserialize(&mut bytes.as_slice()).ok())
        .filter(|theirs| theirs.len() <= CALLS_MAX)
        .context("the histogram is damaged")?;
    let mut ours = histogram();
    for step in theirs.iter_recorded() {
        let nanos = step.value_iterated_to().saturating_mul(unit.nanos());
        ours.record_n(nanos, step.count_at_value()).ok().with_context(|| {
            format!("a latency of {} s is too long; is the unit right?", nanos / 1_000_000_000)
        })?;
    }
    Ok(ours)
}

fn inflate(text: &str) -> Option<Vec<u8>> {
    let base64 = base64::engine::general_purpose::STANDARD_NO_PAD;
    let bytes = base64.decode(text.trim_end_matches('=')).ok()?;
    // The Rust library can log a histogram without compression.
    if bytes.starts_with(&V2_COOKIE) {
        return Some(bytes);
    }
    let mut inflated = Vec::new();
    ZlibDecoder::new(bytes.get(8..)?).take(INFLATED_BYTES_MAX).read_to_end(&mut inflated).ok()?;
    Some(inflated)
}

fn to_version_2(bytes: &[u8]) -> Option<Vec<u8>> {
    let [0x1c, 0x84, 0x93, format, rest @ ..] = bytes else { return None };
    let word_bytes = usize::from(format >> 4);
    let length = u32::from_be_bytes(*rest.first_chunk()?) as usize;
    let (bounds, counts) = match format & 0x0f {
        8 => (rest.get(..20)?, to_varints(rest.get(28..)?, word_bytes)?),
        // The C library counted the header in the length.
        1 => {
            (rest.get(8..28)?, to_varints(rest.get(36..rest.len().min(36 + length))?, word_bytes)?)
        }
        3 => (rest.get(8..28)?, rest.get(36..36 + length)?.to_vec()),
        _ => return None,
    };
    let length = u32::try_from(counts.len()).ok()?.to_be_bytes();
    Some([&V2_COOKIE[..], &length, &[0; 4], bounds, &1_f64.to_be_bytes(), &counts].concat())
}

fn to_varints(words: &[u8], word_bytes: usize) -> Option<Vec<u8>> {
    if !matches!(word_bytes, 2 | 4 | 8) {
        return None;
    }
    let mut varints = Vec::new();
    for word in words.chunks_exact(word_bytes) {
        let count = word.iter().fold(0, |count, byte| (count << 8) | u64::from(*byte));
        let mut zigzag = (count <= CALLS_MAX).then_some(count << 1)?;
        while zigzag >= 0x80 {
            varints.push(zigzag.to_le_bytes()[0] | 0x80);
            zigzag >>= 7;
        }
        varints.push(zigzag.to_le_bytes()[0]);
    }
    Some(varints)
}
