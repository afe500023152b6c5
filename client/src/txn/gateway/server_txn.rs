//! This end of a transaction that a store runs.
//!
//! A thin client sends its writes with the next step. A client with prefixes keeps them, merges
//! them into its reads as it always does, and sends them with the commit. Until then a failure of
//! the store has lost nothing, so it counts as a rollback and the transaction can be tried again.

use super::{KEYS_AT_ONCE, found, in_parts};
use crate::call::{GRACE, Retry, may_pass, time_for_store};
use crate::txn::{TxnClient, TxnOptions};
use crate::{Error, Timestamp, TxnRefusal};
use futures_util::future::{join, join_all};
use pinion_capnp::client::{RemoteHost, RemoteTransaction};
use pinion_capnp::txn::server_txn::{Begin, Reply, ServerTxnResult, Step, message_bytes};
use pinion_capnp::txn::{Failure, Found, LeasedEdit};
use pinion_capnp::{Client as Connection, ClientError, Refusal};
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::{DeadlineTimer, Instant, compiled_once, now, spawn};
use pinion_txn::Key;
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

/// The longest time that a store gives a transaction. The client's own deadlines come first.
const LIFETIME_MAX: Duration = Duration::from_mins(10);
/// Bytes of one call's changes at most, unless its only change has more. They fit any message.
const WRITE_BYTES_MAX: usize = 32 << 10;
/// Bytes that a lease adds to a change.
const LEASE_BYTES: usize = 64;
/// How often the store hears from a transaction that may have locks.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);

/// Which of the steps that lock keys a call is.
#[derive(Clone, Copy)]
pub(crate) enum LockStep {
    Asked,
    ForRetry,
    Within(Duration),
}

pub(crate) struct ServerTxn {
    remote: RemoteTransaction,
    connection: Connection,
    timer: DeadlineTimer,
    /// Dropping it ends the task that sends heartbeats.
    signs: OnceCell<oneshot::Sender<()>>,
    /// Whether its errors name the user's limit. A caller with a loop of its own may look for
    /// [`TxnRefusal::RolledBack`], which cannot name it.
    names_limit: bool,
    /// The keys that the caller has checked. The store must hear of that even if they are written.
    pub(in crate::txn) checked: RefCell<BTreeSet<Key>>,
}

impl ServerTxn {
    /// Begins a transaction without waiting for the store.
    pub(crate) fn open(
        (connection, host): (&Connection, &RemoteHost),
        timer: &DeadlineTimer,
        mut options: Begin,
    ) -> Result<Self, ClientError> {
        options.has_signs_of_life = true;
        let (remote, connection, timer) = (host.begin(options)?, connection.clone(), timer.clone());
        let server_txn = Self {
            remote,
            connection,
            timer,
            signs: OnceCell::new(),
            names_limit: false,
            checked: RefCell::default(),
        };
        if options.is_pessimistic {
            server_txn.start_heartbeats();
        }
        Ok(server_txn)
    }

    /// Begins a transaction at any store, and returns the timestamp of its snapshot too. `deadline`
    /// is that of the whole transaction, if it has one.
    #[compiled_once(?Send)]
    pub(crate) async fn begin(
        txns: &TxnClient,
        options: &TxnOptions,
        deadline: Option<Instant>,
    ) -> Result<(Self, Timestamp), Error> {
        let mut retry = txns.calls.retry();
        retry.deadline = deadline.map_or(retry.deadline, |it| it.min(retry.deadline));
        let call = async |connection: Connection, _| {
            let mut begin =
                Begin::within(deadline.map_or(LIFETIME_MAX, time_for_store).min(LIFETIME_MAX));
            begin.is_strict = options.strict;
            let mut server_txn =
                Self::open((&connection, &connection.host().await?), txns.router().timer(), begin)?;
            server_txn.names_limit = deadline.is_some();
            let answer = flatten(server_txn.remote.call(&Step::Get(Vec::new())).await)?;
            Ok((server_txn, answer))
        };
        let (server_txn, answer) = txns.calls.at_gateway(false, &mut retry, call).await?;
        Ok((server_txn, found(answer.map_err(Error::from_gateway)?).1))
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

    /// Waits in the queues of keys, in their order. Returns where the snapshot has moved, if
    /// anywhere.
    pub(crate) async fn lock(
        &self,
        mut keys: Vec<Key>,
        step: LockStep,
        retry: &Retry,
    ) -> Result<Option<Timestamp>, Error> {
        keys.sort_unstable();
        let mut read_ts = None;
        for part in keys.chunks(KEYS_AT_ONCE) {
            let step = match step {
                LockStep::Asked => Step::Lock(part.to_vec()),
                LockStep::ForRetry => Step::LockForRetry(part.to_vec()),
                LockStep::Within(limit) => Step::LockWithin(part.to_vec(), limit),
            };
            read_ts = Some(found(self.step(&step, retry).await?).1);
        }
        Ok(read_ts)
    }

    /// Does a step without writes.
    pub(crate) async fn step(&self, step: &Step, retry: &Retry) -> Result<Reply, Error> {
        self.exchange(Vec::new(), step, retry).await.map_err(|error| self.or_rolled_back(error))
    }

    /// Makes an error retryable after which nothing is committed, and another store may do better.
    pub(super) fn or_rolled_back(&self, error: Error) -> Error {
        use ClientError::{Closed, Io, Overloaded, RightsChanged, StoppedDuringCall, TooManyCalls};
        match error {
            Error::Failed(
                StoppedDuringCall | Closed(_) | Io(_) | Overloaded(_) | RightsChanged
                | TooManyCalls(_),
            ) => Error::Txn(TxnRefusal::RolledBack),
            Error::Refused(refusal @ Refusal::RateLimited { .. }) if self.names_limit => {
                Error::Txn(refusal.into())
            }
            Error::Refused(refusal) if may_pass(&refusal) => Error::Txn(TxnRefusal::RolledBack),
            error => error,
        }
    }

    /// Begins the next try, without a round trip of its own.
    pub(super) fn restart(&self) {
        self.start_heartbeats();
        drop(self.remote.call(&Step::Restart));
    }

    /// Sends changes and a step at once. If a change fails, later steps do.
    pub(crate) fn send(&self, edits: Vec<LeasedEdit>, step: &Step) {
        for part in parts(edits) {
            drop(self.remote.call(&Step::EditLeased(part, String::new())));
        }
        drop(self.remote.call(step));
    }

    /// Sends changes and a step, in one round trip.
    #[compiled_once(?Send)]
    pub(super) async fn exchange(
        &self,
        edits: Vec<LeasedEdit>,
        step: &Step,
        retry: &Retry,
    ) -> Result<Reply, Error> {
        if self.remote.is_closed() {
            return Err(Error::Failed(ClientError::Closed("the call was not sent".to_owned())));
        }
        if matches!(
            step,
            Step::Lock(_) | Step::LockForRetry(_) | Step::LockWithin(..) | Step::LockFree(_)
        ) {
            self.start_heartbeats();
        }
        let is_commit = matches!(step, Step::Commit | Step::CommitSerializable);
        let deadline = if is_commit { retry.deadline + GRACE } else { retry.deadline };
        let write = |part| self.remote.call(&Step::EditLeased(part, String::new()));
        let mut both =
            pin!(join(join_all(parts(edits).into_iter().map(write)), self.remote.call(step)));
        let mut answers =
            self.timer.until(deadline.min(now() + HEARTBEAT_EVERY), both.as_mut()).await;
        if answers.is_none() {
            // A commit may be waiting in a queue.
            self.start_heartbeats();
            answers = self.timer.until(deadline, both).await;
        }
        let (writes, answer) =
            answers.unwrap_or((Vec::new(), Err(ClientError::TimedOut(retry.timeout))));
        // The step does not know why a write was denied.
        let denied = writes.into_iter().find(|it| matches!(it, Err(ClientError::Denied(_))));
        outcome(denied.unwrap_or(answer), is_commit).map_err(Error::in_transaction)
    }

    fn start_heartbeats(&self) {
        self.signs.get_or_init(|| {
            let (is_open, mut ended) = oneshot::channel();
            let (connection, timer) = (self.connection.clone(), self.timer.clone());
            drop(spawn(async move {
                while timer.until(now() + HEARTBEAT_EVERY, &mut ended).await.is_none() {
                    timer.until(now() + GRACE, connection.message_bytes_max()).await;
                }
            }));
            is_open
        });
    }
}

/// What the answer to a call of `Txn` or `Transaction` means for its caller.
pub(crate) fn outcome(
    answer: Result<ServerTxnResult, ClientError>,
    is_commit: bool,
) -> Result<Reply, Error> {
    match flatten(answer) {
        Ok(answer) => answer.map_err(Error::from_gateway),
        Err(error) if is_commit && error.may_be_committed() => Err(Error::Undetermined(error)),
        Err(ClientError::TimedOut(after)) => Err(Error::timed_out(after)),
        Err(error) => Err(Error::from_sent(error, false)),
    }
}

/// Makes a refusal of the store an error of the call.
pub(crate) fn flatten(
    answer: Result<ServerTxnResult, ClientError>,
) -> Result<ServerTxnResult, ClientError> {
    match answer? {
        Err(Failure::Refused(TxnRefusal::Store(refusal))) => Err(refusal.into()),
        answer => Ok(answer),
    }
}

/// Divides changes into calls.
fn parts(edits: Vec<LeasedEdit>) -> Vec<Vec<LeasedEdit>> {
    let (mut parts, mut bytes) = (Vec::<Vec<LeasedEdit>>::new(), WRITE_BYTES_MAX);
    for edit in edits {
        let size =
            edit.edit.as_ref().map_or(0, message_bytes) + edit.lease.map_or(0, |_| LEASE_BYTES);
        if bytes + size > WRITE_BYTES_MAX {
            parts.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        parts.last_mut().expect("the first change has begun a part").push(edit);
    }
    parts
}
