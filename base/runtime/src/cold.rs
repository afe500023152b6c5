//! Running futures side by side, for code that does no work for each key or call.
//!
//! Each use of `join_all` or `buffered` compiles a set of futures of its own, which is about 6 KB
//! of code. These functions share one. They poll in the same order as the originals, and take two
//! more allocations for each future.

use futures_util::future::{self, FutureExt as _, LocalBoxFuture};
use futures_util::stream::{LocalBoxStream, Map, Stream, StreamExt as _};
use std::any::Any;

/// The output of any future.
type Output = Box<dyn Any>;
type Erased<'a> = LocalBoxFuture<'a, Output>;

/// The outputs of a stream's futures.
pub type Outputs<'a, T> = Map<LocalBoxStream<'a, Box<dyn Any>>, fn(Box<dyn Any>) -> T>;

/// Runs all futures at once, and returns their outputs in their order.
pub fn join_all<'a, T: 'static>(
    futures: impl IntoIterator<Item = impl Future<Output = T> + 'a>,
) -> LocalBoxFuture<'a, Vec<T>> {
    let mut erased = Vec::new();
    for future in futures {
        erased.push(erase(future));
    }
    restore_all(join_erased(erased))
}

/// A stream of futures.
pub trait ColdBuffer<T: 'static>: Stream<Item: Future<Output = T>> + Sized {
    /// Runs so many futures at once, and yields their outputs in their order.
    fn cold_buffered<'a>(self, at_once: usize) -> Outputs<'a, T>
    where
        Self: 'a,
        Self::Item: 'a,
    {
        restore_each(buffered(self.map(erase).boxed_local(), at_once))
    }

    /// Runs so many futures at once, and yields their outputs as they come.
    fn cold_buffer_unordered<'a>(self, at_once: usize) -> Outputs<'a, T>
    where
        Self: 'a,
        Self::Item: 'a,
    {
        restore_each(buffer_unordered(self.map(erase).boxed_local(), at_once))
    }
}

impl<T: 'static, S: Stream<Item: Future<Output = T>>> ColdBuffer<T> for S {}

fn erase<'a, T: 'static>(future: impl Future<Output = T> + 'a) -> Erased<'a> {
    Box::pin(future.map(|output| Box::new(output) as Output))
}

fn restore<T: 'static>(output: Output) -> T {
    *output.downcast().expect("the output has the type of its future")
}

fn restore_all<T: 'static>(outputs: LocalBoxFuture<'_, Vec<Output>>) -> LocalBoxFuture<'_, Vec<T>> {
    Box::pin(async move {
        let mut restored = Vec::new();
        for output in outputs.await {
            restored.push(restore(output));
        }
        restored
    })
}

fn restore_each<T: 'static>(outputs: LocalBoxStream<'_, Output>) -> Outputs<'_, T> {
    outputs.map(restore as fn(Output) -> T)
}

// These three are not generic, so only this crate compiles them.

#[inline(never)]
fn join_erased(futures: Vec<Erased<'_>>) -> LocalBoxFuture<'_, Vec<Output>> {
    Box::pin(future::join_all(futures))
}

#[inline(never)]
fn buffered<'a>(
    futures: LocalBoxStream<'a, Erased<'a>>,
    at_once: usize,
) -> LocalBoxStream<'a, Output> {
    futures.buffered(at_once).boxed_local()
}

#[inline(never)]
fn buffer_unordered<'a>(
    futures: LocalBoxStream<'a, Erased<'a>>,
    at_once: usize,
) -> LocalBoxStream<'a, Output> {
    futures.buffer_unordered(at_once).boxed_local()
}

#[cfg(all(test, sim))]
mod tests {
    use super::{ColdBuffer as _, join_all};
    use crate::sim::{self, Config};
    use crate::{now, sleep};
    use futures_util::{StreamExt as _, stream};
    use std::time::Duration;

    async fn wait(seconds: u64) -> u64 {
        sleep(Duration::from_secs(seconds)).await;
        seconds
    }

    #[test]
    fn futures_run_side_by_side_and_keep_their_order_or_not() {
        sim::run(Config::new(1), |simulation| {
            simulation.block_on(async {
                let (waits, begun) = (|| [4, 1, 2].map(wait), now());
                assert_eq!(join_all(waits()).await, [4, 1, 2]);
                assert_eq!(begun.elapsed().as_secs(), 4);
                let ordered: Vec<_> = stream::iter(waits()).cold_buffered(2).collect().await;
                assert_eq!((ordered, begun.elapsed().as_secs()), (vec![4, 1, 2], 4 + 6));
                let any: Vec<_> = stream::iter(waits()).cold_buffer_unordered(2).collect().await;
                assert_eq!((any, begun.elapsed().as_secs()), (vec![1, 2, 4], 4 + 6 + 4));
            });
        });
    }
}
