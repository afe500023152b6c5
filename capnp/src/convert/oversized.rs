//! The subject of a `tooLarge` on the wire: a phrase, and perhaps a code.

use pinion_types::{ErrorCode, Oversized};

/// The subjects that have a phrase of their own.
const NAMED: [Oversized; 9] = [
    Oversized::Key,
    Oversized::LeasedKey,
    Oversized::Value,
    Oversized::TxnValue,
    Oversized::BufferedValue,
    Oversized::ComputedValue,
    Oversized::PresentValues,
    Oversized::Answer,
    Oversized::ForwardedAnswer,
];

const CODES: [ErrorCode; 3] =
    [ErrorCode::KeyTooLarge, ErrorCode::ValueTooLarge, ErrorCode::PresentValuesTooLarge];

/// The phrase that stands for a subject. Stores of other releases read it, so it must not change.
pub(crate) fn phrase(what: &Oversized) -> &str {
    match what {
        Oversized::Key => "a key's bytes",
        Oversized::LeasedKey => "the bytes of a key with a lease",
        Oversized::Value => "a value's bytes",
        Oversized::TxnValue => "the bytes of a transactional value",
        Oversized::BufferedValue => "a transactional value's bytes",
        Oversized::ComputedValue => "the bytes of a computed value",
        Oversized::PresentValues => "the bytes of the present values of a call's keys",
        Oversized::Answer => "the bytes of the answer",
        Oversized::ForwardedAnswer => "the bytes of a forwarded answer",
        Oversized::Other { description, .. } => description,
    }
}

/// The code decides if it disagrees with the phrase. An unknown code counts as none.
pub(crate) fn read_oversized(text: String, code: &str) -> Oversized {
    let code = CODES.into_iter().find(|known| known.name() == code);
    let named = NAMED.into_iter().find(|what| phrase(what) == text && what.code() == code);
    named.unwrap_or(Oversized::Other { description: text.into(), code })
}
