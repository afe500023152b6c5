//! The store's half of a transaction.
//!
//! The client keeps the writes, and merges them into its reads, as it always does. The store reads
//! the snapshot, takes the locks, and gets all writes with the commit. Until then a failure of the
//! store has lost nothing, so it counts as a rollback and the transaction can be tried again.

use super::{GRACE, KEYS_AT_ONCE, found, in_parts, may_pass, page};
use crate::retry::Retry;
use crate::{ClientError, Cluster, Error, Timestamp, TxnOptions, TxnPage, TxnRefusal};
use futures_util::future::{join, join_all};
use pinion_capnp::Client as Connection;
use pinion_capnp::client::RemoteTransaction;
use pinion_capnp::txn::hosted::{Answer, Begin, Reply, Step};
use pinion_capnp::txn::{Failure, Found, ScanKeys};
use pinion_runtime::Watch;
use pinion_runtime::compiled_once;
use pinion_txn::Key;
use pinion_txn::compute::Edit;
use std::time::Duration;

/// The longest time that a store gives a transaction. The client's own deadlines come first.
const LIFE_MAX: Duration = Duration::from_mins(10);
/// Bytes of one call's changes at most, unless its only change has more. They fit any message.
const WRITE_BYTES_MAX: usize = 32 << 10;

pub(crate) struct Hosted {
    remote: RemoteTransaction,
    watch: Watch,
}

impl Hosted {
    /// Begins a transaction, and returns the timestamp of its snapshot too.
    #[compiled_once(?Send)]
    pub(crate) async fn begin(
        cluster: &Cluster,
        options: &TxnOptions,
    ) -> Result<(Self, Timestamp), Error> {
        let mut begin = Begin::within(LIFE_MAX);
        begin.is_strict = options.strict;
        let call = async |connection: Connection, _| {
            let remote = connection.host().await?.begin(begin)?;
            let answer = flatten(remote.call(&Step::Get(Vec::new())).await)?;
            Ok((remote, answer))
        };
        let (remote, answer) = cluster.at_host(false, &mut cluster.retry(), call).await?;
        let (_, start_ts) = found(answer.map_err(Error::from_hosted)?);
        Ok((Self { remote, watch: cluster.known.watch.clone() }, start_ts))
    }

    /// Reads keys from the snapshot, and returns its timestamp too.
    pub(crate) async fn get(
        &self,
        keys: &[Key],
        retry: &Retry,
    ) -> Result<(Vec<Found>, Timestamp), Error> {
        in_parts(keys, async |keys| self.step(&Step::Get(keys.to_vec()), retry).await.map(found))
            .await
    }

    pub(crate) async fn scan(&self, scan: ScanKeys, retry: &Retry) -> Result<TxnPage, Error> {
        self.step(&Step::Scan(scan), retry).await.map(page)
    }

    /// Waits in line for keys, in their order. Returns where the snapshot has moved, if anywhere.
    pub(crate) async fn lock(
        &self,
        mut keys: Vec<Key>,
        retry: &Retry,
    ) -> Result<Option<Timestamp>, Error> {
        keys.sort_unstable();
        let mut read_ts = None;
        for part in keys.chunks(KEYS_AT_ONCE) {
            read_ts = Some(found(self.step(&Step::Lock(part.to_vec()), retry).await?).1);
        }
        Ok(read_ts)
    }

    /// Sends the changes and the commit, in one round trip.
    #[compiled_once(?Send)]
    pub(crate) async fn commit(
        &self,
        edits: Vec<Edit>,
        is_serializable: bool,
        retry: &Retry,
    ) -> Result<Timestamp, Error> {
        if self.remote.is_closed() {
            return Err(Error::Txn(TxnRefusal::RolledBack));
        }
        let writes = parts(edits).into_iter().map(|part| self.remote.call(&Step::Edit(part)));
        let writes = join_all(writes);
        let step = if is_serializable { Step::CommitSerializable } else { Step::Commit };
        let both = join(writes, self.remote.call(&step));
        let Some((writes, commit)) = self.watch.until(retry.deadline + GRACE, both).await else {
            return Err(Error::Undetermined(ClientError::TimedOut(retry.timeout)));
        };
        match flatten(commit) {
            Ok(Ok(Reply::Committed(commit_ts))) => Ok(commit_ts),
            Ok(Ok(_)) => unreachable!("an answer is read by its method"),
            Ok(Err(failure)) => Err(Error::from_hosted(failure)),
            Err(error) if error.may_be_committed() => Err(Error::Undetermined(error)),
            Err(error) => {
                // The commit does not know why a write was denied.
                let mut errors = writes.into_iter().filter_map(Result::err);
                let denied = errors.find(|error| matches!(error, ClientError::Denied(_)));
                Err(before_commit(denied.unwrap_or(error)))
            }
        }
    }

    #[compiled_once(?Send)]
    async fn step(&self, step: &Step, retry: &Retry) -> Result<Reply, Error> {
        let after = retry.timeout;
        let answer = self.watch.until(retry.deadline, self.remote.call(step)).await;
        let answer = answer.ok_or(Error::TimedOut { after, last: ClientError::TimedOut(after) })?;
        flatten(answer).map_err(before_commit)?.map_err(Error::from_hosted)
    }
}

/// Makes a refusal of the store an error of the call.
fn flatten(answer: Result<Answer, ClientError>) -> Result<Answer, ClientError> {
    match answer? {
        Err(Failure::Refused(TxnRefusal::Store(refusal))) => Err(refusal.into()),
        answer => Ok(answer),
    }
}

/// The error of a step after which nothing is committed.
fn before_commit(error: ClientError) -> Error {
    match error {
        ClientError::Closed(_)
        | ClientError::Io(_)
        | ClientError::Overloaded(_)
        | ClientError::TooManyCalls(_) => Error::Txn(TxnRefusal::RolledBack),
        ClientError::Refused(refusal) if may_pass(&refusal) => Error::Txn(TxnRefusal::RolledBack),
        error => Error::from_sent(error, false),
    }
}

/// Divides changes into calls.
fn parts(edits: Vec<Edit>) -> Vec<Vec<Edit>> {
    let (mut parts, mut bytes) = (Vec::<Vec<Edit>>::new(), WRITE_BYTES_MAX);
    for edit in edits {
        let size = pinion_capnp::txn::hosted::message_bytes(&edit);
        if bytes + size > WRITE_BYTES_MAX {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut().expect("the first change has begun a part").push(edit);
    }
    parts
}
