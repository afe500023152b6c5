//! The client of whoever does not run on `pinion_runtime`: a thread of its own with a [`Cluster`]
//! on it, and a bounded queue to it.

mod blocking;
mod builder;
mod following;
mod inner;
mod lists;
mod memory_budget;
mod queue;
mod reader;
mod serving;

// The documentation of `Client` lists its methods in the order of these groups.
mod transaction;

mod snapshot;

mod raw;

mod batch;
mod scan;

mod load;
mod versions;
mod watch;

mod lease;

mod deadline;

mod txn_calls;

mod lease_calls;

mod admin;

pub use blocking::{BlockingSnapshot, BlockingTransaction};
pub use builder::ClientBuilder;
pub use load::{LoadError, LoadOptions};
pub use reader::{BlockingReader, Reader};
pub use scan::{ScanIter, ScanStream};
pub use snapshot::SendSnapshot;
pub use transaction::SendTransaction;
pub use versions::Versioned;
pub use watch::SendWatcher;

use crate::error::catch_panic;
use crate::{Cluster, Error, Options, notices};
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use pinion_capnp::ClientError;
use pinion_runtime::spawn;
use queue::{Job, LargeCall};
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use transaction::{StepReceiver, Steps};

/// The client of a cluster, for any thread and any executor. [`Client::builder`] connects one.
///
/// Make one for the program, and clone it. The clones share one I/O thread and its connections,
/// which end when the last clone is dropped.
///
/// Its methods are grouped below: [transactions](#transactions), [snapshots](#snapshots), [raw
/// keys](#raw-keys), [batches](#batches-of-raw-keys), [scans](#scans-of-raw-keys), [bulk
/// loads](#bulk-loads-of-raw-keys), [watches](#watches), and [leases and locks](#leases-and-locks).
/// [Administration](crate::administration) comes last. The crate's page says [how calls
/// fail](crate#errors).
///
/// A call goes on when its future is dropped, so that does not undo a write.
#[derive(Clone)]
pub struct Client {
    /// A caller that waits for memory and is not polled again holds up no other caller.
    queue: Arc<queue::Sender>,
    steps: Arc<Steps>,
    id: u64,
    /// See [`Self::with_timeout`].
    timeout: Option<Duration>,
}

/// # Blocking calls, and the client's thread
impl Client {
    /// Connects to the cluster of the first of these stores that can be reached.
    /// [`Self::builder`] also takes host names.
    ///
    /// # Errors
    /// When no store can be reached, or the client's thread cannot start.
    pub async fn connect(addresses: &[SocketAddr], options: Options) -> Result<Self, Error> {
        let builder = Self::builder(addresses.iter().map(SocketAddr::to_string));
        builder.options(options).connect().await
    }

    async fn start(builder: ClientBuilder) -> Result<Self, Error> {
        let (queue, jobs) = queue::new(builder.options.call_timeout);
        let steps: Arc<Steps> = Arc::default();
        let taker = StepReceiver(steps.clone());
        let (ready, connected) = oneshot::channel();
        let failed = |error: std::io::Error| Error::Machine(error.to_string());
        std::thread::Builder::new()
            .name(builder.options.name.clone())
            .spawn(move || serving::run(builder, jobs, taker, ready))
            .map_err(failed)?;
        let id = connected.await.map_err(|_| Error::Ended)??;
        Ok(Self { queue: Arc::new(queue), steps, id, timeout: None })
    }

    /// Like [`Self::connect`], but blocks the thread.
    #[inline]
    pub fn connect_blocking(addresses: &[SocketAddr], options: Options) -> Result<Self, Error> {
        block_on(Self::connect(addresses, options))
    }

    /// Returns the same calls for a thread without an executor. Each blocks until it has its
    /// answer.
    ///
    /// # Examples
    /// ```
    /// use pinion_client::{ColumnFamily, TxnOptions};
    ///
    /// # pinion_client_tests::example(async |client| {
    /// let client = client.blocking();
    /// client.put(ColumnFamily::Default, b"greeting", b"hello", None)?;
    /// assert_eq!(client.get(ColumnFamily::Default, b"greeting")?.unwrap(), "hello");
    /// client.transact_with(TxnOptions::default(), |txn| txn.put(b"alice", b"100"))?;
    /// # Ok(()) });
    /// ```
    pub fn blocking(&self) -> Blocking<'_> {
        Blocking(self)
    }

    /// The id of the cluster that the client has connected to first.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Has the client's thread do something with its [`Cluster`]: whatever that can do, and several
    /// calls in one go.
    ///
    /// # Errors
    /// [`Error::Panicked`] if `work` panics. tokio's timers and sockets do so on that thread.
    pub async fn run<T, F, W>(&self, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
        W: FnOnce(Cluster) -> F + Send + 'static,
    {
        self.run_large(LargeCall::default(), work).await
    }

    /// Waits until a call may copy so many bytes.
    pub(crate) async fn reserve_bytes(&self, bytes: usize) -> Result<LargeCall, Error> {
        self.queue.reserve_bytes(bytes, self.deadline()).await
    }

    /// Like [`Self::run`], for work that holds copies.
    pub(crate) async fn run_large<T, F, W>(&self, copies: LargeCall, work: W) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + 'static,
        W: FnOnce(Cluster) -> F + Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let is_large = copies.has_bytes();
        let deadline = copies.deadline.or_else(|| self.deadline());
        let job: Job = Box::new(move |cluster| {
            async move {
                let result = match cluster {
                    Ok(cluster) => {
                        let own = cluster.clone();
                        let result = catch_panic(async move { work(own).await }).await;
                        result.map_err(|error| cluster.router().explain(error))
                    }
                    Err(error) => Err(error),
                };
                notices::if_undetermined(result.as_ref().err());
                copies.end(result.as_ref().err());
                // Nobody may wait for it any more.
                let _ = answer.send(result);
            }
            .boxed_local()
        });
        match is_large {
            _ if self.is_on_own_thread() => inner::start(job, deadline),
            true => self.queue.send_at_once(job, deadline)?,
            false => self.queue.send(job, deadline).await?,
        }
        answered.await.unwrap_or_else(|_| Err(thread_has_ended()))
    }

    /// Starts a task that does not count as a call, because it may wait for other calls. If the
    /// thread has ended, the task is dropped.
    async fn spawn<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce(Cluster) -> F + Send + 'static,
    ) {
        let start = move |cluster: Cluster| drop(spawn(task(cluster)));
        let job: Job = Box::new(|cluster| async move { drop(cluster.map(start)) }.boxed_local());
        match self.is_on_own_thread() {
            true => inner::start(job, None),
            false => drop(self.queue.send(job, None).await),
        }
    }
}

fn thread_has_ended() -> Error {
    let why = "the client's thread ended while the call was under way";
    Error::Undetermined(ClientError::Closed(why.to_owned()))
}

/// Copies keys for the client's thread.
fn owned(keys: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    keys.iter().map(|key| key.as_ref().to_vec()).collect()
}

/// Gives both handles a call of [`Cluster`]. Each argument has its type, how it is owned on its way
/// to the client's thread, and how the call takes it there. A large call names its bytes, and a
/// call may name a check of its arguments.
macro_rules! handles {
    ($(#![$heading:meta])* $(
        $(#[$doc:meta])*
        $name:ident($($argument:ident: $given:ty => $owned:expr, $lent:expr),*) -> $answer:ty
        $(, of $bytes:expr)? $(=> after $check:expr)?;
    )*) => {
        $(#[$heading])*
        impl $crate::Client {
            $($(#[$doc])*
            pub async fn $name(&self, $($argument: $given),*) -> Result<$answer, $crate::Error> {
                $($check?;)?
                let copies = None $(.or(Some(self.reserve_bytes($bytes).await?)))?;
                let ($($argument,)*) = ($($owned,)*);
                let work = move |cluster: $crate::Cluster| async move {
                    cluster.$name($($lent),*).await
                };
                self.run_large(copies.unwrap_or_default(), work).await
            })*
        }

        $crate::handle::blocking_calls! {
            $(#![$heading])*
            $($name($($argument: $given),*) -> $answer;)*
        }
    };
}

/// Gives [`Blocking`] calls of [`Client`].
macro_rules! blocking_calls {
    ($(#![$heading:meta])* $($name:ident($($argument:ident: $given:ty),*) -> $answer:ty;)*) => {
        $(#[$heading])*
        impl $crate::Blocking<'_> {
            $(#[doc = concat!(
                "Like [`Client::", stringify!($name), "`](crate::Client::", stringify!($name),
                "), but blocks the thread."
            )]
            // So only the programs that call it compile it.
            #[inline]
            pub fn $name(&self, $($argument: $given),*) -> Result<$answer, $crate::Error> {
                $crate::handle::block_on(self.0.$name($($argument),*))
            })*
        }
    };
}

use {blocking_calls, handles};

/// The calls of a [`Client`] for a thread without an executor. [`Client::blocking`] returns it.
#[derive(Clone, Copy)]
pub struct Blocking<'a>(pub(crate) &'a Client);

/// Wakes a thread that waits.
struct Unpark {
    thread: std::thread::Thread,
    /// The thread's own token is not enough: a blocking call within the future may consume it.
    is_woken: AtomicBool,
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}

/// Waits on this thread for a future that needs no executor.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let unpark = Arc::new(Unpark { thread: std::thread::current(), is_woken: false.into() });
    let waker = Waker::from(unpark.clone());
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut context) {
            return value;
        }
        while !unpark.is_woken.swap(false, Ordering::Acquire) {
            std::thread::park();
        }
    }
}
