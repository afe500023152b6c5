//! Turns the stores' results of a batch into the caller's.
//!
//! On the wire, an error is one of the results, and a get does not see the batch's writes. A caller
//! gets such an error raised, and its get has the outcome of the last earlier write of the key.

use crate::{BatchError, Error, OperationKind, OperationResult, Operations, Results};
use std::collections::BTreeMap;

/// The part of a batch that is needed to interpret its results.
pub(crate) enum Contents {
    Gets,
    Writes,
    Mixed(Operations),
}

impl Contents {
    pub(crate) fn of(operations: &Operations) -> Self {
        match operations.iter().filter(|it| it.kind == OperationKind::Get).count() {
            0 => Self::Writes,
            gets if gets == operations.len() => Self::Gets,
            _ => Self::Mixed(operations.clone()),
        }
    }

    /// Turns the stores' results into the caller's.
    pub(crate) fn finish(&self, mut results: Results) -> Result<Results, Error> {
        if let Self::Mixed(operations) = self {
            results = with_own_writes(operations, &results);
        }
        let Some(first) = results.first_error() else { return Ok(results) };
        let unknown = results.iter().enumerate().find_map(|(index, result)| match result {
            OperationResult::Error(why) if self.is_write(index) && why.may_be_done() => Some(why),
            _ => None,
        });
        let cause = match unknown {
            Some(why) => Error::Undetermined(why.clone().into()),
            None => Error::Refused(first.clone()),
        };
        Err(Error::Batch(Box::new(BatchError { results, cause })))
    }

    fn is_write(&self, index: usize) -> bool {
        match self {
            Self::Gets => false,
            Self::Writes => true,
            Self::Mixed(operations) => operations.at(index).kind != OperationKind::Get,
        }
    }
}

/// Returns the results, in which each get has the outcome of the last earlier write of its key.
fn with_own_writes(operations: &Operations, stored: &Results) -> Results {
    let mut results = Results::new(stored.len());
    let mut written = BTreeMap::new();
    for (index, (operation, mut result)) in operations.iter().zip(stored.iter()).enumerate() {
        let name = (operation.key, operation.family.as_byte());
        match (operation.kind, result) {
            (OperationKind::Get, _) => result = written.get(&name).copied().unwrap_or(result),
            (_, OperationResult::Error(_)) => {
                written.insert(name, result);
            }
            (OperationKind::Put { value, .. }, _) => {
                written.insert(name, OperationResult::Value(value));
            }
            (OperationKind::Delete, _) => {
                written.insert(name, OperationResult::NotFound);
            }
        }
        match result {
            OperationResult::Done => results.set_done(index),
            OperationResult::NotFound => results.set_not_found(index),
            OperationResult::Value(value) => results.set_value(index, value),
            OperationResult::Error(why) => results.set_error(index, why.clone()),
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ColumnFamily, ErrorCode, ErrorKind, Refusal};

    #[test]
    fn a_batch_is_undetermined_if_any_write_is_and_has_the_code_of_its_first_failure() {
        let mut operations = Operations::default();
        operations.put(ColumnFamily::Default, b"a", b"1", None);
        operations.get(ColumnFamily::Default, b"a");
        operations.get(ColumnFamily::Default, b"m");
        operations.delete(ColumnFamily::Default, b"z");
        let contents = Contents::of(&operations);
        let mut results = Results::new(4);
        results.set_error(0, Refusal::QuotaExceeded { quota: "a".into(), prefix: None });
        results.set_error(2, Refusal::TimedOut);
        results.set_done(3);

        let refused = contents.finish(results.clone()).unwrap_err();
        assert_eq!((refused.kind(), refused.quota()), (ErrorKind::DiskFull, Some("a")));
        assert!(!refused.is_undetermined(), "a get changes nothing");
        let Error::Batch(refused) = refused else { panic!("{refused}") };
        assert_eq!(refused.results.at(1), refused.results.at(0));

        results.set_error(3, Refusal::Undetermined);
        let unknown = contents.finish(results).unwrap_err();
        assert!(unknown.is_undetermined());
        assert_eq!(unknown.kind(), ErrorKind::Undetermined);
        assert_eq!(unknown.code(), Some(ErrorCode::QuotaExceeded));
    }
}
