//! The codes that tell errors of one kind apart.

use std::fmt;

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
    /// The store cannot sign the certificate of a new store. Another store may be able to.
    NoAuthorityKey,
    /// The connection takes no more calls, because its rights have changed. Nothing was done.
    RightsChanged,
    /// The store stopped during the call. A write may be done.
    StoppedDuringCall,
    /// A write was refused, because the keys with a prefix take more space than their quota allows.
    /// [`Refusal::quota`](crate::Refusal::quota) names it.
    QuotaExceeded,
    /// The user is over its limit of calls or bytes a second. The store is healthy, and has done no
    /// part of the call.
    RateLimited,
    /// The store has reached no majority of the stores for some seconds. Use another one.
    CutOff,
    /// The limit for a lock's wait has passed. The transaction goes on.
    WaitLimit,
    /// A lock's queue is too long for the transaction's timeout. Nothing was changed.
    QueueTooLong,
}

impl ErrorCode {
    /// The code as the schemas and the Python package write it, such as `keyTooLarge`.
    pub fn name(self) -> &'static str {
        match self {
            Self::KeyTooLarge => "keyTooLarge",
            Self::ValueTooLarge => "valueTooLarge",
            Self::PresentValuesTooLarge => "presentValuesTooLarge",
            Self::NoAuthorityKey => "noAuthorityKey",
            Self::RightsChanged => "rightsChanged",
            Self::StoppedDuringCall => "stoppedDuringCall",
            Self::QuotaExceeded => "quotaExceeded",
            Self::RateLimited => "rateLimited",
            Self::CutOff => "cutOff",
            Self::WaitLimit => "waitLimit",
            Self::QueueTooLong => "queueTooLong",
        }
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
