//! The task that owns a transaction on the client's thread. It ends with the commit, or when its
//! last handle is dropped.

use super::buffer::Buffer;
use crate::handle::catch_panic;
use crate::{ClientError, Cluster, Error, Footprint, Timestamp, Transaction, TxnOptions};
use futures_channel::{mpsc, oneshot};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, select_biased};
use pinion_runtime::{Instant, now, spawn};
use std::time::Duration;

/// A handle of the task. Any thread may hold or drop it; its methods run on the client's thread.
#[derive(Clone)]
pub(super) struct Owner {
    pub(super) start_ts: Timestamp,
    pub(super) buffer: Buffer,
    /// `calls_max` bounds this queue, because a running call waits for each request.
    requests: mpsc::UnboundedSender<Request>,
    deadline: Option<Instant>,
    timeout: Duration,
}

type Answer<T> = oneshot::Sender<Result<T, Error>>;
type Read = Box<dyn FnOnce(&Transaction) -> LocalBoxFuture<'_, ()> + Send>;

enum Request {
    Read(Read),
    Commit(Answer<Result<Timestamp, (Error, Footprint)>>),
    GiveUp(Answer<Footprint>),
}

impl Owner {
    /// Begins a transaction and starts its task. Without a `deadline`, each call has the timeout.
    pub(super) async fn begin(
        cluster: Cluster,
        options: TxnOptions,
        deadline: Option<Instant>,
    ) -> Result<Self, Error> {
        let timeout = options.timeout;
        let until = deadline.unwrap_or_else(|| now() + timeout);
        let begun = cluster.known.watch.until(until, cluster.begin(options)).await;
        let mut transaction = begun.ok_or_else(|| timed_out(timeout))??;
        if let Some(deadline) = deadline {
            transaction = transaction.with_deadline(deadline);
        }
        let (start_ts, buffer) = (transaction.start_ts(), Buffer::default());
        let (requests, received) = mpsc::unbounded();
        drop(spawn(serve(transaction, buffer.clone(), received)));
        Ok(Self { start_ts, buffer, requests, deadline, timeout })
    }

    pub(super) async fn read<T: Send + 'static>(
        self,
        read: impl AsyncFnOnce(&Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.check_deadline()?;
        let request = |answer: Answer<T>| {
            Request::Read(Box::new(move |transaction| {
                catch_panic(read(transaction)).map(|result| drop(answer.send(result))).boxed_local()
            }))
        };
        self.ask(request).await
    }

    pub(super) async fn give_up(self) -> Result<Footprint, Error> {
        self.ask(Request::GiveUp).await
    }

    pub(super) async fn commit(self) -> Result<Result<Timestamp, (Error, Footprint)>, Error> {
        // A commit that is sent with no time left for its answer would have an unknown outcome.
        self.check_deadline()?;
        self.ask(Request::Commit).await
    }

    fn check_deadline(&self) -> Result<(), Error> {
        match self.deadline {
            Some(deadline) if now() >= deadline => Err(timed_out(self.timeout)),
            _ => Ok(()),
        }
    }

    async fn ask<T>(self, request: impl FnOnce(Answer<T>) -> Request) -> Result<T, Error> {
        let (answer, answered) = oneshot::channel();
        self.requests.unbounded_send(request(answer)).map_err(|_| Error::Ended)?;
        // A read that its caller has abandoned must not keep the transaction open.
        drop(self);
        answered.await.map_err(|_| Error::Ended)?
    }
}

async fn serve(
    transaction: Transaction,
    buffer: Buffer,
    mut requests: mpsc::UnboundedReceiver<Request>,
) {
    let mut reads = FuturesUnordered::new();
    let end = loop {
        let request = select_biased! {
            () = reads.select_next_some() => continue,
            request = requests.next() => request,
        };
        let Some(request) = request else { return };
        buffer.move_to(&transaction);
        match request {
            Request::Read(read) => reads.push(read(&transaction)),
            end => break end,
        }
    };
    // A commit consumes the caller's transaction, so nobody waits for these reads any more.
    drop(reads);
    match end {
        Request::Commit(answer) => {
            drop(answer.send(catch_panic(transaction.commit_or_footprint().map(Ok)).await));
        }
        Request::GiveUp(answer) => drop(answer.send(Ok(transaction.into_footprint()))),
        Request::Read(_) => unreachable!("a read ends nothing"),
    }
}

fn timed_out(after: Duration) -> Error {
    Error::TimedOut { after, last: ClientError::TimedOut(after) }
}
