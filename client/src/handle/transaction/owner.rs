//! The task that owns a transaction on the client's thread, once that is no draft any more. It ends
//! with the last commit, or when the handle of a try is dropped.
//!
//! Requests do not pass the client's queue: that may be full of calls which wait for this
//! transaction's locks. Each has a caller that waits for it, and that bounds them.

use super::Try;
use super::buffer::Buffer;
use crate::error::catch_panic;
use crate::handle::Client;
use crate::txn::{TxnClient, WaitPolicy};
use crate::{Caller, ClientError, Error, Timestamp, Transaction, TxnOptions};
use futures_channel::{mpsc, oneshot};
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_runtime::{now, spawn};
use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;

/// The caller's end of one try. Any thread may use or drop it.
pub(super) struct Owner {
    pub(super) buffer: Buffer,
    requests: mpsc::UnboundedSender<Request>,
}

/// The task's end of it.
pub(super) struct Requests(Buffer, mpsc::UnboundedReceiver<Request>);

/// What all tries of a transaction have in common, besides their options.
pub(super) struct Terms {
    /// The client's thread must outlast a commit whose caller is gone.
    pub(super) client: Client,
    /// The id of the cluster in which a draft has begun.
    pub(super) cluster: u64,
    /// Whether all tries share the timeout. Otherwise there is one try, and each call has it.
    pub(super) repeats: bool,
}

/// A first try that has begun as a draft.
pub(super) struct FirstTry {
    pub(super) transaction: Box<Transaction>,
    /// `None` if only its commit is left.
    pub(super) requests: Option<Requests>,
}

/// What the client's thread has for a caller.
pub(super) enum NextTry {
    Try(Try),
    Done(Result<Timestamp, Error>),
}

type ReadJob = Box<dyn FnOnce(&Transaction) -> LocalBoxFuture<'_, ()> + Send>;
/// Where the caller waits between two tries.
struct WaitingCaller(RefCell<Option<oneshot::Sender<NextTry>>>);

impl Caller for WaitingCaller {
    fn has_given_up(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(oneshot::Sender::is_canceled)
    }
}

enum Request {
    Read(ReadJob),
    /// Commits the try, or fails it with this error.
    End(Result<(), Error>, oneshot::Sender<NextTry>),
}

impl Owner {
    pub(super) fn new(buffer: Buffer) -> (Self, Requests) {
        let (requests, received) = mpsc::unbounded();
        (Self { buffer: buffer.clone(), requests }, Requests(buffer, received))
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl AsyncFnOnce(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (answer, answered) = oneshot::channel();
        let request = Request::Read(Box::new(move |transaction| {
            let read = catch_panic(async {
                transaction.check_deadline()?;
                read(transaction).await.map_err(|error| transaction.txns().router().explain(error))
            });
            answer_unless_dropped(answer, read).boxed_local()
        }));
        self.requests.unbounded_send(request).map_err(|_| Error::Ended)?;
        answered.await.map_err(|_| Error::Ended)?
    }

    /// Has the try committed, or fails it.
    pub(super) fn end(
        &self,
        result: Result<(), Error>,
        caller: oneshot::Sender<NextTry>,
    ) -> Result<(), Error> {
        self.requests.unbounded_send(Request::End(result, caller)).map_err(|_| Error::Ended)
    }
}

/// The end of a commit that has got no answer from the client's thread.
pub(super) fn lost_commit() -> NextTry {
    let why = ClientError::Closed("the client's thread ended during the commit".to_owned());
    NextTry::Done(Err(Error::Undetermined(why)))
}

/// Does a read for as long as its caller waits.
pub(super) async fn answer_unless_dropped<T>(
    mut caller: oneshot::Sender<T>,
    read: impl Future<Output = T>,
) {
    if let Either::Left((result, _)) = select(pin!(read), caller.cancellation()).await {
        drop(caller.send(result));
    }
}

/// Starts the task. A `caller` waits for the next try or for the end.
pub(super) fn start(
    txns: &TxnClient,
    terms: Terms,
    options: TxnOptions,
    caller: Option<oneshot::Sender<NextTry>>,
    first: Option<FirstTry>,
) {
    let txns = txns.clone();
    spawn(async move {
        let caller = Rc::new(WaitingCaller(RefCell::new(caller)));
        let done = catch_panic(run(&txns, options, terms.repeats, &caller, first)).await;
        if let Some(caller) = caller.0.take() {
            drop(caller.send(NextTry::Done(done.map_err(|error| txns.router().explain(error)))));
        }
        drop(terms);
    });
}

async fn run(
    txns: &TxnClient,
    options: TxnOptions,
    repeats: bool,
    caller: &Rc<WaitingCaller>,
    first: Option<FirstTry>,
) -> Result<Timestamp, Error> {
    let (first, requests) = first.map(|it| (it.transaction, it.requests)).unzip();
    let of_first = Cell::new(requests);
    let work = async |transaction: &Transaction| {
        let requests = match of_first.take() {
            None => hand_out(transaction, caller)?,
            Some(Some(requests)) => requests,
            Some(None) if transaction.is_committing() => return Ok(()),
            Some(None) => return transaction.check_deadline(),
        };
        serve(transaction, requests, caller).await
    };
    if repeats {
        let wait_policy = WaitPolicy::of(caller.clone());
        return Ok(txns.go_on_until_committed(first, options, wait_policy, work).await?.1);
    }
    let timeout = options.timeout;
    let transaction = match first {
        Some(first) => *first,
        None => {
            let beginning = txns.begin_until(options, None);
            let begun = txns.router().timer().until(now() + timeout, beginning).await;
            begun.ok_or(Error::timed_out(timeout))??
        }
    };
    work(&transaction).await?;
    transaction.commit().await
}

/// Hands a try to the caller.
fn hand_out(transaction: &Transaction, caller: &WaitingCaller) -> Result<Requests, Error> {
    let (owner, requests) = Owner::new(Buffer::default());
    let next = NextTry::Try(Try::of_owner(transaction, owner));
    caller.0.take().ok_or(Error::Ended)?.send(next).map_err(|_| Error::Ended)?;
    Ok(requests)
}

/// Does the reads of a try until it is to be committed.
async fn serve(
    transaction: &Transaction,
    Requests(buffer, mut received): Requests,
    caller: &WaitingCaller,
) -> Result<(), Error> {
    let mut reads = FuturesUnordered::new();
    loop {
        let request = select_biased! {
            () = reads.select_next_some() => continue,
            request = received.next() => request.ok_or(Error::Ended)?,
        };
        buffer.move_to(transaction);
        match request {
            Request::Read(read) => reads.push(read(transaction)),
            Request::End(result, next) => {
                caller.0.replace(Some(next));
                // A commit with no time left for its answer would have an unknown outcome.
                return result.and(transaction.check_deadline());
            }
        }
    }
}
