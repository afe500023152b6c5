//! The client of whoever does not run on `pinion_runtime`: a thread of its own with a [`Cluster`]
//! on it, and a bounded queue to it.

use crate::{Cluster, Error, Options};
use futures_channel::{mpsc, oneshot};
use futures_util::lock::Mutex;
use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
use pinion_capnp::ClientError;
use pinion_runtime::{machine, spawn};
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Calls that wait for the client's thread at most; who makes one more waits.
const QUEUE_MAX: usize = 1024;

/// A call on its way to the client's thread.
type Job = Box<dyn FnOnce(Cluster) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// A client of a cluster, to be used from any thread and any executor. Clones share it; the last
/// one that is dropped ends its thread.
///
/// A call goes on when its future is dropped: a write is not undone by that.
#[derive(Clone)]
pub struct Client {
    queue: Arc<Mutex<mpsc::Sender<Job>>>,
    id: u64,
}

impl Client {
    /// Connects to the cluster of the first of these stores that can be reached.
    ///
    /// # Errors
    /// When no store can be reached, or the client's thread cannot start.
    pub async fn connect(addresses: &[SocketAddr], options: Options) -> Result<Self, Error> {
        let (queue, jobs) = mpsc::channel(QUEUE_MAX);
        let (ready, connected) = oneshot::channel();
        let addresses = addresses.to_vec();
        let failed = |error: std::io::Error| Error::Machine(error.to_string());
        std::thread::Builder::new()
            .name(options.name.clone())
            .spawn(move || run(addresses, options, jobs, ready))
            .map_err(failed)?;
        let id = connected.await.map_err(|_| Error::Ended)??;
        Ok(Self { queue: Arc::new(Mutex::new(queue)), id })
    }

    /// The same on a thread that may wait.
    pub fn connect_blocking(addresses: &[SocketAddr], options: Options) -> Result<Self, Error> {
        block_on(Self::connect(addresses, options))
    }

    /// The same client for a thread that waits.
    pub fn blocking(&self) -> Blocking<'_> {
        Blocking(self)
    }

    /// The cluster's id.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Has the client's thread do something with its [`Cluster`]: whatever that can do, and several
    /// calls in one go.
    pub async fn run<T, F, W>(&self, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
        W: FnOnce(Cluster) -> F + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let job: Job = Box::new(move |cluster| {
            async move {
                // Nobody may wait for it any more.
                let _ = answer.send(work(cluster).await);
            }
            .boxed_local()
        });
        self.queue.lock().await.send(job).await.map_err(|_| Error::Ended)?;
        let gone = || {
            ClientError::Closed("the client's thread ended while the call was under way".to_owned())
        };
        answered.await.unwrap_or_else(|_| Err(Error::Undetermined(gone())))
    }
}

/// Gives both handles a call of [`Cluster`]. Each argument has its type, how it is owned on its way
/// to the client's thread, and how the call takes it there.
macro_rules! handles {
    ($(
        $(#[$doc:meta])*
        $name:ident($($argument:ident: $given:ty => $owned:expr, $lent:expr),*) -> $answer:ty;
    )*) => {
        impl $crate::Client {
            $($(#[$doc])*
            pub async fn $name(&self, $($argument: $given),*) -> Result<$answer, $crate::Error> {
                let ($($argument,)*) = ($($owned,)*);
                self.run(move |cluster| async move { cluster.$name($($lent),*).await }).await
            })*
        }

        impl $crate::Blocking<'_> {
            $($(#[$doc])*
            pub fn $name(&self, $($argument: $given),*) -> Result<$answer, $crate::Error> {
                $crate::handle::block_on(self.0.$name($($argument),*))
            })*
        }
    };
}

pub(crate) use handles;

/// A [`Client`] for a thread that waits for its calls.
#[derive(Clone, Copy)]
pub struct Blocking<'a>(pub(crate) &'a Client);

/// The client's thread: connects, then does what comes by the queue until nobody can send any more.
fn run(
    addresses: Vec<SocketAddr>,
    options: Options,
    jobs: mpsc::Receiver<Job>,
    ready: oneshot::Sender<Result<u64, Error>>,
) {
    let calls_max = options.calls_max.max(1);
    let ready = std::rc::Rc::new(std::cell::Cell::new(Some(ready)));
    let told = ready.clone();
    let ended = machine::block_on(async move {
        let connected = Cluster::connect(&addresses, options).await;
        let Some(ready) = told.take() else { return };
        match connected {
            Ok(cluster) => {
                let _ = ready.send(Ok(cluster.id()));
                serve(&cluster, jobs, calls_max).await;
            }
            Err(error) => drop(ready.send(Err(error))),
        }
    });
    if let (Err(error), Some(ready)) = (ended, ready.take()) {
        let _ = ready.send(Err(Error::Machine(error.to_string())));
    }
}

/// Does what comes by the queue, so many calls at the same time at most.
async fn serve(cluster: &Cluster, mut jobs: mpsc::Receiver<Job>, calls_max: usize) {
    let mut running = futures_util::stream::FuturesUnordered::new();
    let mut is_open = true;
    while is_open || !running.is_empty() {
        poll_fn(|context| {
            let mut progress = false;
            while is_open && running.len() < calls_max {
                match jobs.poll_next_unpin(context) {
                    Poll::Ready(Some(job)) => running.push(spawn(job(cluster.clone()))),
                    Poll::Ready(None) => is_open = false,
                    Poll::Pending => break,
                }
                progress = true;
            }
            while let Poll::Ready(Some(())) = running.poll_next_unpin(context) {
                progress = true;
            }
            if progress { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// Wakes a thread that waits.
struct Unpark(std::thread::Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Waits on this thread for a future that needs no executor.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let waker = Waker::from(Arc::new(Unpark(std::thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        match future.as_mut().poll(&mut context) {
            Poll::Ready(value) => return value,
            Poll::Pending => std::thread::park(),
        }
    }
}
