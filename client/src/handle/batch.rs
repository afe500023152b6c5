//! Batches of raw keys that may fail in part.

use super::{Client, blocking_calls};
use crate::raw::Contents;
use crate::{Atomicity, ColumnFamily, Error, Operations, Results};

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
        let work =
            async move |cluster: crate::Cluster| cluster.run_batch(operations, atomicity).await;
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
