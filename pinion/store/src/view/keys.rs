//! Keys as a view shows them.

use pinion_console::text::bound;
use pinion_types::key::Zone;

/// Characters of a key that are shown. A view has two keys for each region.
const LENGTH_MAX: usize = 96;

/// Whether a view may hold keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// It leaves them out.
    Hidden,
    /// It has them.
    Shown,
}

impl Keys {
    /// A stored key as printable ASCII. `open` stands for the empty bound.
    pub(super) fn show(self, stored: &[u8], open: &str) -> Option<String> {
        (self == Self::Shown).then(|| {
            let text = bound(stored, open);
            match text.split_at_checked(LENGTH_MAX) {
                Some((head, rest)) if !rest.is_empty() => format!("{head}..."),
                _ => text,
            }
        })
    }
}

/// The zone of the range that begins at this stored key.
pub(super) fn zone(start: &[u8]) -> &'static str {
    match start.first() {
        Some(&first) if first >= Zone::Transactional.prefix() => "txn",
        Some(&first) if first >= Zone::Raw.prefix() => "raw",
        _ => "system",
    }
}
