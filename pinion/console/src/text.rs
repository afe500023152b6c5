//! Names, keys and placements as text for people. The commands and the live view share it.

mod escape;
mod notation;
mod search;
mod unescape;
pub mod words;

pub use escape::{Syntax, append_readable};
pub use notation::{Notation, after, excerpt, is_terminal, printable};
pub use search::has_byte;
pub use unescape::unescape_in_json;

use pinion_client::{Placement, RegionInfo, uncovered_ranges};
use pinion_types::key::{Escaped, Zone};
use pinion_types::memcomparable;

/// A name that a user chose, made safe for a terminal. Backslashes, control characters and
/// invisible ones, such as bidirectional overrides, are escaped as they are in keys.
pub fn name(name: &str) -> String {
    readable(name.as_bytes())
}

/// Escapes like `Escaped`, but keeps printable characters beyond ASCII.
pub fn readable(bytes: &[u8]) -> String {
    let mut text = Vec::with_capacity(bytes.len());
    append_readable(bytes, Syntax::Bare, &mut text);
    String::from_utf8(text).expect("invalid bytes are escaped")
}

/// A bound for people: the zone's letter, a colon, the caller's key. `open` stands for a bound that
/// is none.
pub fn bound(stored: &[u8], open: &str) -> String {
    bound_with(stored, open, |key| Escaped(key).to_string())
}

/// The same with the key as `show` writes it.
pub fn bound_with(stored: &[u8], open: &str, show: impl Fn(&[u8]) -> String) -> String {
    for (zone, name) in [(Zone::System, "system"), (Zone::Raw, "raw"), (Zone::Transactional, "txn")]
    {
        if let Some(key) = zone.caller_key(stored) {
            let decoded = (zone == Zone::Transactional).then(|| memcomparable::decode(key));
            let key = decoded.flatten().unwrap_or_else(|| key.to_vec());
            return format!("{name}:{}", show(&key));
        }
    }
    if stored.is_empty() { open.into() } else { show(stored) }
}

/// The bounds, for people, of the ranges that none of these regions has.
pub fn missing_ranges(regions: &[RegionInfo]) -> Vec<(String, String)> {
    let ranges = uncovered_ranges(regions).into_iter();
    ranges.map(|(start, end)| (bound(&start, "-"), bound(&end, "+"))).collect()
}

/// A placement such as `1* 2 3(learner)`: the star marks the leader.
pub fn placement(placement: &Placement) -> String {
    let voters = placement.voters().map(|store| match placement.leader() == Some(store) {
        true => format!("{store}*"),
        false => store.to_string(),
    });
    let learners = placement.learners().map(|store| format!("{store}(learner)"));
    voters.chain(learners).collect::<Vec<_>>().join(",")
}

/// `, 2 down: 3, 4`, or nothing when there are none.
pub fn named(what: &str, ids: &[u64]) -> String {
    if ids.is_empty() {
        return String::new();
    }
    let listed: Vec<_> = ids.iter().map(u64::to_string).collect();
    format!(", {} {what}: {}", ids.len(), listed.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_letters_and_cannot_steer_a_terminal() {
        for kept in ["it's \"Köln\"", "東京 🦀", "e\u{301}", "👩\u{200d}🔧"] {
            assert_eq!(name(kept), kept);
        }
        assert_eq!(name("\x1b[2J\n\\\u{9b}\u{202e}"), r"\x1b[2J\x0a\\\xc2\x9b\xe2\x80\xae");
    }

    #[test]
    fn bounds_show_the_zone_and_the_callers_key() {
        assert_eq!(bound(b"", "+"), "+");
        assert_eq!(bound(b"ruser\x00", "+"), "raw:user\\x00");
        assert_eq!(bound(b"s", "+"), "s");
        assert_eq!(bound(b"x", "+"), "txn:");
    }
}
