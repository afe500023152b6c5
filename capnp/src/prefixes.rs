//! Checks keys against the prefixes of a user. A store checks each call, and a client checks a
//! range before it sends the parts.
//!
//! An error says what the user may not do, as the rest of "… may not".

use pinion_security::{Access, Prefixes};
use pinion_types::key::Escaped;

/// Bytes of a key that a refusal repeats at most.
const SHOWN_BYTES_MAX: usize = 64;

/// Checks a range of keys. An empty end is no end.
pub fn check_range(
    keys: &Prefixes,
    access: Access,
    start: &[u8],
    end: &[u8],
) -> Result<(), String> {
    if keys.has_range(access, start, end) {
        return Ok(());
    }
    let end = if end.is_empty() { "the end".to_owned() } else { format!("{:?}", shown(end)) };
    let (verb, start) = (verb(access), shown(start));
    Err(format!("{verb} all keys from {start:?} to {end}: a range must lie within one prefix"))
}

/// The verb for an access.
pub fn verb(access: Access) -> &'static str {
    if access == Access::Write { "write" } else { "read" }
}

/// The beginning of a key, for a message.
pub fn shown(key: &[u8]) -> Escaped<'_> {
    Escaped(&key[..key.len().min(SHOWN_BYTES_MAX)])
}
