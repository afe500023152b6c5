//! The client of whoever does not run on `pinion_runtime`: a thread of its own with a
//! [`Cluster`](crate::Cluster) on it, and a bounded queue to it.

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

mod thread;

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

use crate::{ClientError, Error};
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use transaction::Steps;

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

fn thread_has_ended() -> Error {
    let why = "the client's thread ended while the call was under way";
    Error::Undetermined(ClientError::Closed(why.to_owned()))
}

/// Copies keys for the client's thread.
fn owned(keys: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    keys.iter().map(|key| key.as_ref().to_vec()).collect()
}

/// Gives both handles a call of [`Cluster`](crate::Cluster). Each argument has its type, how it is
/// owned on its way to the client's thread, and how the call takes it there. A large call names its
/// bytes, and a call may name a check of its arguments.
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
