//! Batches of raw keys that may fail in part.
//!
//! On the wire, an error is one of the results, and a get does not see the batch's writes. The
//! calls here raise such an error, and give a get the outcome of the last earlier write of its key.

use super::{Client, blocking_calls};
use crate::{
    Atomicity, BatchError, ColumnFamily, Error, OperationKind, OperationResult, Operations, Results,
};
use std::collections::BTreeMap;

/// # Batches of raw keys
impl Client {
    /// Runs gets, puts and deletes of any raw keys, and returns a result for each, in their order.
    ///
    /// The writes within one region are atomic. The batch as a whole is not: some regions may
    /// succeed while others fail. It returns when all regions have answered. A get sees the earlier
    /// writes of its key in the batch, and fails if the last of them has.
    ///
    /// # Errors
    /// - [`Error::Batch`] if some operations have failed. It has the results of all.
    /// - As [`put`](Self::put) if the batch has failed as a whole. An empty batch is
    ///   [`InvalidArgument`](crate::ErrorKind::InvalidArgument).
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, OperationResult, Operations};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let mut operations = Operations::default();
    /// operations.put(ColumnFamily::Default, b"session/1", b"ada", None);
    /// operations.delete(ColumnFamily::Default, b"session/2");
    /// operations.get(ColumnFamily::Default, b"session/1");
    /// let results = client.batch(operations).await?;
    /// assert_eq!(results.at(2), OperationResult::Value(b"ada"));
    /// # Ok(()) });
    /// ```
    pub async fn batch(&self, operations: Operations) -> Result<Results, Error> {
        self.run_batch(operations, Atomicity::PerRegion).await
    }

    /// Like [`batch`](Self::batch), but it returns the results of an [`Error::Batch`], so check
    /// each. [`Refusal::may_be_done`](crate::Refusal::may_be_done) says whether a failed write may
    /// still take effect.
    pub async fn batch_returning_errors(&self, operations: Operations) -> Result<Results, Error> {
        match self.batch(operations).await {
            Err(Error::Batch(error)) => Ok(error.results),
            other => other,
        }
    }

    /// Like [`batch`](Self::batch), with a choice of what is atomic. With [`Atomicity::Whole`],
    /// writes to several regions fail with [`SeveralRegions`](crate::ErrorKind::SeveralRegions).
    pub async fn run_batch(
        &self,
        operations: Operations,
        atomicity: Atomicity,
    ) -> Result<Results, Error> {
        operations.check_ttls()?;
        let copies = self.reserve_bytes(operations.size_bytes()).await?;
        let work = async move |cluster: crate::Cluster| {
            let contents = Contents::of(&operations);
            contents.finish(cluster.run_batch(operations, atomicity).await?)
        };
        self.run_large(copies, work).await
    }

    /// Reads raw keys of any regions, and returns a result for each, in their order.
    ///
    /// # Errors
    /// As [`batch`](Self::batch). A value that does not fit in the 16 MiB of the answer fails; read
    /// that key again in a smaller batch.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, OperationResult};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// client.put(ColumnFamily::Default, b"a", b"1", None).await?;
    /// let keys = [b"a".to_vec(), b"b".to_vec()];
    /// let results = client.batch_get(ColumnFamily::Default, &keys).await?;
    /// assert_eq!(results.at(0), OperationResult::Value(b"1"));
    /// assert_eq!(results.at(1), OperationResult::NotFound);
    /// # Ok(()) });
    /// ```
    pub async fn batch_get(
        &self,
        family: ColumnFamily,
        keys: &[Vec<u8>],
    ) -> Result<Results, Error> {
        let keys = keys.to_vec();
        let work = async move |cluster: crate::Cluster| {
            Contents::Gets.finish(cluster.batch_get(family, &keys).await?)
        };
        self.run(work).await
    }
}

blocking_calls! {
    //! # Batches of raw keys

    batch(operations: Operations) -> Results;
    batch_returning_errors(operations: Operations) -> Results;
    run_batch(operations: Operations, atomicity: Atomicity) -> Results;
    batch_get(family: ColumnFamily, keys: &[Vec<u8>]) -> Results;
}

/// The part of a batch that is needed to interpret its results.
enum Contents {
    Gets,
    Writes,
    Mixed(Operations),
}

impl Contents {
    fn of(operations: &Operations) -> Self {
        match operations.iter().filter(|it| it.kind == OperationKind::Get).count() {
            0 => Self::Writes,
            gets if gets == operations.len() => Self::Gets,
            _ => Self::Mixed(operations.clone()),
        }
    }

    /// Turns the stores' results into the caller's.
    fn finish(&self, mut results: Results) -> Result<Results, Error> {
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
    use crate::{ErrorCode, ErrorKind, Refusal};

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
