//! Server transactions: those that a store runs for its caller, by the interfaces `Txn` and
//! `Transaction`. `wire` converts their calls and answers.

pub mod wire;

use super::{Failure, FlatPage, Found, Held, HoldCall, LeasedEdit, Leases, ScanKeys, TxnPage};
use pinion_txn::compute::Edit;
use pinion_txn::lease::LeaseCall;
use pinion_txn::lease::wait_queue::QueueCall;
use pinion_txn::{Key, Mutation};
use pinion_types::{Refusal, Timestamp, TxnRefusal};
use std::time::Duration;

/// Open transactions of a connection at most. It keeps as many ended ones.
pub const TRANSACTIONS_MAX: usize = 1024;

/// The options of a server transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Begin {
    /// How long it may take; `None` leaves that to the store.
    pub timeout: Option<Duration>,
    /// Whether its commit follows everything that was committed before.
    pub is_strict: bool,
    /// Whether its commit fails if others have changed what it has read.
    pub is_serializable: bool,
    /// Whether it locks the keys that it reads and writes.
    pub is_pessimistic: bool,
    /// Whether any replica may answer its reads.
    pub from_replica: bool,
    /// Whether it loses its locks when its connection is silent.
    pub has_signs_of_life: bool,
    /// The timestamp that was reserved for its first try.
    pub start_ts: Option<Timestamp>,
    /// The start and the snapshot of its first try, in place of `start_ts`.
    pub reservation: Option<Reservation>,
    /// The time that its earlier tries have taken, for the metrics.
    pub age: Duration,
}

/// A store's proof that it has issued a timestamp for one transaction. Only that store reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservation(pub [u64; 4]);

/// All of a transaction whose reads were calls of `Txn`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReservedCommit {
    /// It has a reservation, and no timeout.
    pub options: Begin,
    /// The keys that it has read.
    pub read_keys: Vec<Key>,
    /// The step that has its changes.
    pub write: Step,
    /// A timestamp from another connection, which the commit must follow.
    pub observed_ts: Timestamp,
}

impl Begin {
    /// A transaction that may take so long.
    pub fn within(timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..Self::default() }
    }
}

/// The options of a read without a transaction: its replica, and the age of its snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Source {
    /// Whether any replica may.
    pub from_replica: bool,
    /// How old the snapshot may be, if the call names none.
    pub age_max: Duration,
    /// Whether a scan is for a backup, and so has the records of leases.
    pub is_for_backup: bool,
}

/// A call of `Transaction`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reads keys.
    Get(Vec<Key>),
    /// Reads a page. Its `read_ts` is ignored.
    Scan(ScanKeys),
    /// Keeps changes until the commit.
    Write(Vec<Mutation>),
    /// The same for changes some of which the store computes.
    Edit(Vec<Edit>),
    /// Locks keys and reads their newest values.
    Lock(Vec<Key>),
    /// The same for keys that the program has not asked for. The commit does not check them.
    LockForRetry(Vec<Key>),
    /// Like `Lock`, but it waits at most so long. The transaction outlives that limit.
    LockWithin(Vec<Key>, Duration),
    /// Begins the next try.
    Restart,
    /// Commits.
    Commit,
    /// Commits as if the transaction had begun as a serializable one.
    CommitSerializable,
    /// Gives the transaction up.
    Rollback,
    /// Keeps changes some of which name leases. The connection adds the name of its user.
    EditLeased(Vec<LeasedEdit>, String),
    /// Locks the first free keys of a range.
    LockFree(ScanKeys),
    /// Begins the scan with this id, of the range from a key up to another.
    BeginScan(u32, Vec<u8>, Vec<u8>),
    /// Reads a page of such a scan, with the writes that were made before it began.
    ContinueScan(u32, Box<ScanKeys>),
    /// Ends such a scan.
    EndScan(u32),
}

/// A call of `Txn` that needs no `Transaction`. A timestamp of 0 reads the state of now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Single {
    /// Reads keys at a timestamp.
    Get(Vec<Key>, Timestamp, Source),
    /// Reads a page.
    Scan(ScanKeys, Source),
    /// Changes keys if all conditions hold.
    AtomicWrite(Vec<Mutation>),
    /// The same for changes some of which the store computes.
    AtomicEdit(Vec<Edit>),
    /// Deletes the first page of the range from a key up to another.
    DeleteRange(Vec<u8>, Vec<u8>),
    /// Commits changes some of which name leases. The connection adds the name of its user.
    AtomicLeased(Vec<LeasedEdit>, String),
    /// Finds out whether the transaction with this start, which changes this key, is committed.
    Outcome(Timestamp, Key),
    /// Issues the start of a later transaction.
    Reserve,
    /// A call about leases. The connection sets its user.
    Lease(LeaseCall),
    /// Waits in the queue for a lock. The connection sets its user.
    LockQueue(Box<QueueCall>),
    /// The first read of a transaction, which reserves its timestamp. The options have no timeout.
    FirstGet(Vec<Key>, Begin),
    /// Commits such a transaction.
    Commit(Box<ReservedCommit>),
    /// Reads a page of the keys that have been put with a lease.
    LeasedKeys(ScanKeys),
    /// Keeps a snapshot beyond the retention. The connection sets its user.
    Hold(HoldCall),
}

/// The result of a call that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The versions of keys, and the snapshot's timestamp.
    Found(Vec<Found>, Timestamp),
    /// A page, and the snapshot's timestamp.
    Page(TxnPage, Timestamp),
    /// The changes are kept, or the transaction is rolled back.
    Done,
    /// The timestamp of the commit.
    Committed(Timestamp),
    /// How many keys are deleted, and where the range goes on.
    Deleted(u64, Option<Vec<u8>>),
    /// The read of a transaction whose start is not its snapshot, with that start.
    Started(Timestamp, Box<Self>),
    /// The start of a later transaction.
    Reserved(Timestamp),
    /// The states of leases.
    Leases(Leases),
    /// A page as a store sends it, and the snapshot's timestamp.
    FlatPage(Box<FlatPage>, Timestamp),
    /// A read whose timestamp is reserved.
    Reserving(Box<(Reservation, Self)>),
    /// The snapshot of a hold.
    Held(Held),
}

/// A call's reply, or why it has none.
pub type ServerTxnResult = Result<Reply, Failure>;

/// Bytes that a change takes in a message, roughly.
pub fn message_bytes(edit: &Edit) -> usize {
    8 * super::computed::edit_words(std::slice::from_ref(edit))
}

/// Whether nothing was committed, and the transaction may succeed if it is run again.
pub fn is_retryable(failure: &Failure) -> bool {
    let Failure::Refused(refusal) = failure else { return matches!(failure, Failure::Deadlock(_)) };
    matches!(
        refusal,
        TxnRefusal::Locked(_)
            | TxnRefusal::Conflict { .. }
            | TxnRefusal::RolledBack
            | TxnRefusal::RefreshFailed(_)
            | TxnRefusal::TooOld(_)
            | TxnRefusal::Store(
                Refusal::ServerBusy { .. } | Refusal::RateLimited { .. } | Refusal::ShuttingDown
            )
    )
}

impl Reply {
    /// Bytes that it takes in a message, roughly.
    pub fn size_bytes(&self) -> usize {
        use super::answer::Payload as _;
        8 * match self {
            Self::Found(found, _) => found.words(),
            Self::Page(page, _) => page.words(),
            Self::FlatPage(page, _) => page.words(),
            Self::Started(_, read) => return read.size_bytes(),
            Self::Reserving(both) => return both.1.size_bytes(),
            Self::Leases(leases) => leases.words(),
            Self::Done
            | Self::Committed(_)
            | Self::Deleted(..)
            | Self::Reserved(_)
            | Self::Held(_) => 0,
        }
    }
}
