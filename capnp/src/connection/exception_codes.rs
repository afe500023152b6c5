//! The codes of the errors that are exceptions of the RPC protocol (decision 0083).
//!
//! An exception has a type and a reason, and no field for a code. So some words of the reason are
//! part of the protocol: stores never change them, and clients read them here. Two more reasons
//! become variants when they arrive: see `rpc::STOPPING` and `rpc::DENIED`.

use crate::ClientError;
use pinion_types::ErrorCode;

/// Follows `store N ` in the denial of an `enroll`.
pub const NO_AUTHORITY_KEY: &str = "lacks the authority's key";
/// Ends the reason of an `overloaded`.
const CONNECT_AGAIN: &str = "connect again";
/// Begins the reason of a `disconnected`.
pub const STOPPED_DURING_CALL: &str = "the store stopped during this call";

impl ClientError {
    /// Which case of its variant this error is, if that case has a code.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(refusal) => refusal.code(),
            Self::Denied(why) if lacks_authority_key(why) => Some(ErrorCode::NoAuthorityKey),
            Self::Overloaded(why) if why.ends_with(CONNECT_AGAIN) => Some(ErrorCode::RightsChanged),
            Self::Closed(why) if why.starts_with(STOPPED_DURING_CALL) => {
                Some(ErrorCode::StoppedDuringCall)
            }
            _ => None,
        }
    }
}

/// The words count only in their place, because other denials quote a caller's key.
fn lacks_authority_key(why: &str) -> bool {
    let id_and_rest = why.strip_prefix("store ").and_then(|rest| rest.split_once(' '));
    id_and_rest.is_some_and(|(_, rest)| rest.starts_with(NO_AUTHORITY_KEY))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::rpc;

    #[test]
    fn the_reasons_that_released_clients_match_stay() {
        assert_eq!(rpc::STOPPING, "the store is stopping; unanswered calls were not executed");
        assert_eq!(rpc::DENIED, "permission denied: ");
        assert!(rpc::RIGHTS_CHANGED.ends_with("connect again"));
        let overloaded = ClientError::Overloaded(rpc::RIGHTS_CHANGED.to_owned());
        assert_eq!(overloaded.code(), Some(ErrorCode::RightsChanged));
        let denied = ClientError::Denied("store 12 lacks the authority's key: see".to_owned());
        assert_eq!(denied.code(), Some(ErrorCode::NoAuthorityKey));
    }
}
