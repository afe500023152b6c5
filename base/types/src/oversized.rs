//! The subject of a refusal for size, and the refusal's message.

use crate::ErrorCode;
use std::borrow::Cow;

/// The thing that is over its limit, in a `TooLarge` refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Oversized {
    /// A key.
    Key,
    /// A key with a lease, which has a lower limit than other keys.
    LeasedKey,
    /// A raw value.
    Value,
    /// A transactional value that a store has received.
    TxnValue,
    /// A value that a transaction was asked to buffer.
    BufferedValue,
    /// The result of a computed change.
    ComputedValue,
    /// The values that a write's keys have now, together. Change fewer keys at once.
    PresentValues,
    /// The answer to a call that has set a limit for its answer.
    Answer,
    /// An answer for which a forwarding store has not reserved enough memory. The store reserves
    /// more and repeats the operation, so a client never sees this.
    ForwardedAnswer,
    /// Anything else, such as the length of a list.
    Other {
        /// A phrase for people, with its unit: `the number of keys`.
        description: Cow<'static, str>,
        /// The code that a store of another release has sent with the phrase.
        code: Option<ErrorCode>,
    },
}

impl Oversized {
    /// A subject that no program needs to tell from others.
    #[inline]
    pub fn other(description: impl Into<Cow<'static, str>>) -> Self {
        Self::Other { description: description.into(), code: None }
    }

    /// The code of a refusal with this subject.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Key | Self::LeasedKey => Some(ErrorCode::KeyTooLarge),
            Self::Value | Self::TxnValue | Self::BufferedValue | Self::ComputedValue => {
                Some(ErrorCode::ValueTooLarge)
            }
            Self::PresentValues => Some(ErrorCode::PresentValuesTooLarge),
            Self::Answer | Self::ForwardedAnswer => None,
            Self::Other { code, .. } => *code,
        }
    }

    /// `the key has 4097 bytes; the limit is 4096`.
    pub(crate) fn message(&self, got: u64, limit: u64) -> String {
        let subject = match self {
            Self::Key => "the key has",
            Self::LeasedKey => "the size of a key with a lease is",
            Self::Value => "the value has",
            Self::TxnValue => "the size of a transactional value is",
            Self::BufferedValue => "the transactional value has",
            Self::ComputedValue => "the size of a computed value is",
            Self::PresentValues => "the size of the present values of a call's keys is",
            Self::Answer => "the size of the answer is",
            Self::ForwardedAnswer => "the size of a forwarded answer is",
            Self::Other { description, .. } => return sentence(description, got, limit),
        };
        format!("{subject} {got} bytes; the limit is {limit}")
    }
}

/// Makes a sentence of a description. A remark in parentheses moves to the end.
fn sentence(description: &str, got: u64, limit: u64) -> String {
    let remark_at = description.find(" (").unwrap_or(description.len());
    let (subject, remark) = description.split_at(remark_at);
    let size = if let Some(owner) = subject.strip_suffix("'s bytes") {
        format!("the {} has {got} bytes", owner.strip_prefix("a ").unwrap_or(owner))
    } else if let Some(owner) = subject.strip_prefix("the bytes of ") {
        format!("the size of {owner} is {got} bytes")
    } else {
        format!("{subject} is {got}")
    };
    format!("{size}; the limit is {limit}{remark}")
}

#[cfg(test)]
mod tests {
    use crate::{Oversized, Refusal, TxnRefusal};

    #[test]
    fn a_refusal_for_size_is_a_sentence() {
        for (what, expected) in [
            (Oversized::Key, "the key has 9 bytes; the limit is 8"),
            (Oversized::BufferedValue, "the transactional value has 9 bytes; the limit is 8"),
            (Oversized::LeasedKey, "the size of a key with a lease is 9 bytes; the limit is 8"),
            (Oversized::other("a chunk's bytes"), "the chunk has 9 bytes; the limit is 8"),
            (Oversized::other("the number of keys"), "the number of keys is 9; the limit is 8"),
            (
                Oversized::other("the bytes of all locks (change fewer keys)"),
                "the size of all locks is 9 bytes; the limit is 8 (change fewer keys)",
            ),
        ] {
            let raw = Refusal::TooLarge { what: what.clone(), limit: 8, got: 9 };
            let txn = TxnRefusal::TooLarge { what, limit: 8, got: 9 };
            assert_eq!([raw.to_string(), txn.to_string()], [expected; 2]);
        }
    }
}
