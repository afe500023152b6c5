//! What became of a transaction on a key where it left no version.
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 1 | kind: 3 rolled back, 4 the key was locked without a change |
//! | 1 | 8 | commit_ts; 0 if rolled back |

use super::{CHECK, Parts, ROLLED_BACK, RecordError};
use pinion_types::Timestamp;

/// An outcome record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutcomeRecord {
    /// The transaction is rolled back, and a prewrite that comes late is refused.
    RolledBack,
    /// The transaction is committed, and did not change the key.
    Committed(Timestamp),
}

impl OutcomeRecord {
    /// A key's last committed check has a second record under this start, which no transaction has.
    /// It fails writers with an older snapshot, and tells the owners of a lock of each other.
    pub(crate) const LAST_CHECK: Timestamp = Timestamp::ZERO;

    /// Decodes an outcome record.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let mut parts = Parts::new("outcome record", bytes);
        let kind = parts.byte()?;
        let commit_ts = parts.timestamp()?;
        let outcome = match kind {
            ROLLED_BACK => Self::RolledBack,
            CHECK => Self::Committed(commit_ts),
            kind => return Err(parts.unknown_kind(kind)),
        };
        parts.end()?;
        Ok(outcome)
    }

    /// The record's bytes.
    pub fn encode(self) -> [u8; 9] {
        let (kind, commit_ts) = match self {
            Self::RolledBack => (ROLLED_BACK, Timestamp::ZERO),
            Self::Committed(commit_ts) => (CHECK, commit_ts),
        };
        let mut bytes = [kind; 9];
        for (to, from) in bytes.iter_mut().skip(1).zip(commit_ts.0.to_le_bytes()) {
            *to = from;
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_as_their_table_says() {
        let committed = OutcomeRecord::Committed(Timestamp(7));
        assert_eq!(committed.encode(), [4, 7, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(OutcomeRecord::RolledBack.encode(), [3, 0, 0, 0, 0, 0, 0, 0, 0]);
        for outcome in [committed, OutcomeRecord::RolledBack] {
            assert_eq!(OutcomeRecord::decode(&outcome.encode()), Ok(outcome));
        }
        let kind = RecordError::Kind { record: "outcome record", kind: 1 };
        assert_eq!(OutcomeRecord::decode(&[1; 9]), Err(kind));
        let length = RecordError::Length("outcome record");
        assert_eq!(OutcomeRecord::decode(&[3; 8]), Err(length));
        assert_eq!(OutcomeRecord::decode(&[3; 10]), Err(length));
    }
}
