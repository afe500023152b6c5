//! The task that owns a transaction on the client's thread. It ends with the last commit, or when
//! the handle of a try is dropped.
//!
//! Requests do not pass the client's queue: that may be full of calls which wait for this
//! transaction's locks. Each has a caller that waits for it, and that bounds them.

use super::buffer::Buffer;
use crate::handle::catch_panic;
use crate::txn::{Caller, Patience};
use crate::{Client, ClientError, Cluster, Error, Timestamp, Transaction, TxnOptions};
use futures_channel::{mpsc, oneshot};
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_runtime::now;
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;

/// The handle of one try. Any thread may use or drop it.
pub(super) struct Owner {
    pub(super) start_ts: Timestamp,
    pub(super) buffer: Buffer,
    requests: mpsc::UnboundedSender<Request>,
}

/// What the task has for its caller.
pub(super) enum Next {
    Try(Owner),
    Done(Result<Timestamp, Error>),
}

type Read = Box<dyn FnOnce(&Transaction) -> LocalBoxFuture<'_, ()> + Send>;
/// Where the caller waits between two tries.
struct Waiting(RefCell<Option<oneshot::Sender<Next>>>);

impl Caller for Waiting {
    fn has_given_up(&self) -> bool {
        self.0.borrow().as_ref().is_some_and(oneshot::Sender::is_canceled)
    }
}

enum Request {
    Read(Read),
    /// Commits the try, or fails it with this error.
    End(Result<(), Error>, oneshot::Sender<Next>),
}

impl Owner {
    /// Starts the task. If it `repeats`, all tries share the timeout; otherwise each call has it.
    pub(super) async fn start(client: &Client, options: TxnOptions, repeats: bool) -> Next {
        let ((caller, next), kept) = (oneshot::channel(), client.clone());
        let task = async move |cluster: Cluster| {
            let caller = Rc::new(Waiting(RefCell::new(Some(caller))));
            let done = catch_panic(run(&cluster, options, repeats, &caller)).await;
            if let Some(caller) = caller.0.take() {
                drop(caller.send(Next::Done(done)));
            }
            // The client's thread must outlast a commit whose caller is gone.
            drop(kept);
        };
        client.spawn(task).await;
        next.await.unwrap_or(Next::Done(Err(Error::Ended)))
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl AsyncFnOnce(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (mut answer, answered) = oneshot::channel();
        let request = Request::Read(Box::new(move |transaction| {
            async move {
                let read = pin!(catch_panic(async {
                    transaction.check_deadline()?;
                    read(transaction).await
                }));
                if let Either::Left((result, _)) = select(read, answer.cancellation()).await {
                    drop(answer.send(result));
                }
            }
            .boxed_local()
        }));
        self.requests.unbounded_send(request).map_err(|_| Error::Ended)?;
        answered.await.map_err(|_| Error::Ended)?
    }

    /// Commits the try, or fails it.
    pub(super) async fn end(self, result: Result<(), Error>) -> Next {
        let (caller, next) = oneshot::channel();
        if self.requests.unbounded_send(Request::End(result, caller)).is_err() {
            return Next::Done(Err(Error::Ended));
        }
        let gone =
            |_| ClientError::Closed("the client's thread ended during the commit".to_owned());
        next.await.map_err(gone).unwrap_or_else(|why| Next::Done(Err(Error::Undetermined(why))))
    }
}

async fn run(
    cluster: &Cluster,
    options: TxnOptions,
    repeats: bool,
    caller: &Rc<Waiting>,
) -> Result<Timestamp, Error> {
    let work = async |transaction: &Transaction| serve(transaction, caller).await;
    if repeats {
        return Ok(cluster
            .run_until_committed(options, Patience::of(caller.clone()), work)
            .await?
            .1);
    }
    let timeout = options.timeout;
    let begun = cluster.known.watch.until(now() + timeout, cluster.begin(options)).await;
    let transaction = begun.ok_or(Error::timed_out(timeout))??;
    work(&transaction).await?;
    transaction.commit().await
}

/// Hands a try to the caller, and does its reads until it is to be committed.
async fn serve(transaction: &Transaction, caller: &Waiting) -> Result<(), Error> {
    let (buffer, (requests, mut received)) = (Buffer::default(), mpsc::unbounded());
    let owner = Owner { start_ts: transaction.start_ts(), buffer: buffer.clone(), requests };
    caller.0.take().ok_or(Error::Ended)?.send(Next::Try(owner)).map_err(|_| Error::Ended)?;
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
