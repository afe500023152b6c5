//! Starts the client's thread, and hands work to it.

use super::queue::{self, Job, LargeCall};
use super::transaction::StepReceiver;
use super::{Blocking, Client, ClientBuilder, Steps, block_on, inner, serving, thread_has_ended};
use crate::error::catch_panic;
use crate::{Cluster, Error, Options, notices};
use futures_channel::oneshot;
use futures_util::FutureExt as _;
use pinion_runtime::spawn;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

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

    pub(super) async fn start(builder: ClientBuilder) -> Result<Self, Error> {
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
    pub(super) async fn spawn<F: Future<Output = ()> + 'static>(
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
