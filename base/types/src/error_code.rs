//! The codes that tell errors of one kind apart (decision 0083).
//!
//! On the wire a code is a field of the schema's `Error`. The released variants of [`Refusal`]
//! cannot get a field, so within a process the first words of a refusal's text stand for its code.
//! Stores of 0.3.0 and earlier send the same words, and no field. Only this module reads the words.
//!
//! `ServerBusy` has no text. The wire has its pause in whole milliseconds, so one nanosecond more
//! stands for its code. The code of `NotLeader` is the region 0, which does not exist.

use crate::{Refusal, RegionId, TxnRefusal};
use std::fmt;
use std::time::Duration;

/// Says which case of its kind an error is. Most errors have no code, and later releases add codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorCode {
    /// One key is over its limit.
    KeyTooLarge,
    /// One value is over its limit.
    ValueTooLarge,
    /// The values that a write's keys have now are too large together. Change fewer keys at once.
    PresentValuesTooLarge,
    /// A cluster's first lease needs all stores, and one is too old or does not answer. A later try
    /// may succeed.
    LeasesNotReady,
    /// The store cannot sign the certificate of a new store. Another store may be able to.
    NoAuthorityKey,
    /// The connection takes no more calls, because its rights have changed. Nothing was done.
    RightsChanged,
    /// The store stopped during the call. A write may be done.
    StoppedDuringCall,
    /// A write was refused, because the keys with a prefix take more space than their quota allows.
    /// See [`Refusal::quota`].
    QuotaExceeded,
    /// The user is over its limit of calls or bytes a second. The store is healthy, and has done no
    /// part of the call.
    RateLimited,
    /// The store has reached no majority of the stores for some seconds. Use another one.
    CutOff,
}

/// The words with which the text of a refusal with a code begins. Released clients match them, so
/// they never change.
#[doc(hidden)]
pub mod words {
    pub const KEY: &str = "a key's bytes";
    pub const LEASED_KEY: &str = "the bytes of a key with a lease";
    pub const VALUE: &str = "a value's bytes";
    pub const TXN_VALUE: &str = "the bytes of a transactional value";
    pub const BUFFERED_VALUE: &str = "a transactional value's bytes";
    pub const COMPUTED_VALUE: &str = "the bytes of a computed value";
    pub const PRESENT_VALUES: &str = "the bytes of the present values of a call's keys";
    pub const FIRST_LEASE: &str = "the first lease needs all stores";
}

/// Begins the text of a refusal by a quota. The quota's name and a space follow.
const QUOTA: &str = "quota exceeded: ";

/// The nanoseconds beyond whole milliseconds in the pause of a refusal by a user's limit.
const LIMITED_NANOS: u32 = 1;

/// The codes of one kind of error, with their words.
type Cases = &'static [(ErrorCode, &'static str)];

const INVALID_ARGUMENT: Cases = &[(ErrorCode::LeasesNotReady, words::FIRST_LEASE)];
const TOO_LARGE: Cases = &[
    (ErrorCode::KeyTooLarge, words::KEY),
    (ErrorCode::KeyTooLarge, words::LEASED_KEY),
    (ErrorCode::ValueTooLarge, words::VALUE),
    (ErrorCode::ValueTooLarge, words::TXN_VALUE),
    (ErrorCode::ValueTooLarge, words::BUFFERED_VALUE),
    (ErrorCode::ValueTooLarge, words::COMPUTED_VALUE),
    (ErrorCode::PresentValuesTooLarge, words::PRESENT_VALUES),
];

impl ErrorCode {
    /// The code as the schemas and the Python package write it, such as `keyTooLarge`.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyTooLarge => "keyTooLarge",
            Self::ValueTooLarge => "valueTooLarge",
            Self::PresentValuesTooLarge => "presentValuesTooLarge",
            Self::LeasesNotReady => "leasesNotReady",
            Self::NoAuthorityKey => "noAuthorityKey",
            Self::RightsChanged => "rightsChanged",
            Self::StoppedDuringCall => "stoppedDuringCall",
            Self::QuotaExceeded => "quotaExceeded",
            Self::RateLimited => "rateLimited",
            Self::CutOff => "cutOff",
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Refusal {
    /// The refusal of a store that reaches no majority of the stores.
    #[doc(hidden)]
    pub const CUT_OFF: Self = Self::NotLeader { region: RegionId(0), leader: None };

    /// Which case of its variant this refusal is, if that case has a code.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            _ if self.quota().is_some() => Some(ErrorCode::QuotaExceeded),
            Self::InvalidArgument(why) => code_of(INVALID_ARGUMENT, why),
            Self::TooLarge { what, .. } => code_of(TOO_LARGE, what),
            _ if self.is_over_limit() => Some(ErrorCode::RateLimited),
            _ if *self == Self::CUT_OFF => Some(ErrorCode::CutOff),
            _ => None,
        }
    }

    /// The refusal of a call by its user's limit.
    #[doc(hidden)]
    pub fn over_limit(retry_after: Duration) -> Self {
        let nanos = retry_after.subsec_millis() * 1_000_000 + LIMITED_NANOS;
        Self::ServerBusy { retry_after: Duration::new(retry_after.as_secs(), nanos) }
    }

    /// Whether the user's limit has refused the call.
    #[doc(hidden)]
    pub fn is_over_limit(&self) -> bool {
        matches!(self, Self::ServerBusy { retry_after } if is_of_limit(*retry_after))
    }

    /// The refusal of a write by the quota of this name.
    #[doc(hidden)]
    pub fn over_quota(name: &str) -> Self {
        Self::InvalidArgument(format!(
            "{QUOTA}{name} allows no more data under its prefix; raise the quota, or delete keys \
             (transactional ones count until their retention ends)"
        ))
    }

    /// The name of the exceeded quota, if one has refused the write.
    ///
    /// On the wire such a refusal is `diskFull`. Here it is an `InvalidArgument`, because
    /// [`DiskFull`](Self::DiskFull) has no place for the name.
    pub fn quota(&self) -> Option<&str> {
        let Self::InvalidArgument(why) = self else { return None };
        Some(why.strip_prefix(QUOTA)?.split_once(' ')?.0)
    }

    /// Gives a refusal the code that came with it on the wire. A name that is empty, unknown or of
    /// another kind changes nothing.
    #[doc(hidden)]
    #[must_use]
    pub fn with_code_named(mut self, name: &str) -> Self {
        match &mut self {
            Self::InvalidArgument(why) => mark(INVALID_ARGUMENT, why, name),
            Self::TooLarge { what, .. } => mark(TOO_LARGE, what, name),
            Self::ServerBusy { retry_after } if name == ErrorCode::RateLimited.name() => {
                return Self::over_limit(*retry_after);
            }
            _ => {}
        }
        self
    }
}

impl TxnRefusal {
    /// Which case of its variant this refusal is, if that case has a code.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Store(refusal) => refusal.code(),
            Self::TooLarge { what, .. } => code_of(TOO_LARGE, what),
            _ => None,
        }
    }

    /// See [`Refusal::with_code_named`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_code_named(mut self, name: &str) -> Self {
        match self {
            Self::Store(refusal) => return Self::Store(refusal.with_code_named(name)),
            Self::TooLarge { ref mut what, .. } => mark(TOO_LARGE, what, name),
            _ => {}
        }
        self
    }
}

fn is_of_limit(retry_after: Duration) -> bool {
    retry_after.subsec_nanos() % 1_000_000 == LIMITED_NANOS
}

/// The words that name the cause of a `ServerBusy` with this pause, if it has a code.
pub(crate) fn cause_of_busy(retry_after: Duration) -> &'static str {
    if is_of_limit(retry_after) {
        ": the user is over its limit of calls or bytes a second"
    } else {
        ""
    }
}

/// Only the beginning of a text counts, because the rest may quote a caller's key.
fn code_of(cases: Cases, text: &str) -> Option<ErrorCode> {
    cases.iter().find(|(_, words)| text.starts_with(words)).map(|(code, _)| *code)
}

/// Puts the words of a code before a text that does not stand for that code.
fn mark(cases: Cases, text: &mut String, name: &str) {
    if let Some((code, words)) = cases.iter().find(|(code, _)| code.name() == name)
        && code_of(cases, text) != Some(*code)
    {
        *text = format!("{words} ({text})");
    }
}
