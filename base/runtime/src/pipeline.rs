//! Reading the next page while the last one is used.

use crate::yield_now;
use futures_util::FutureExt as _;
use futures_util::future::try_join;

/// Gives each page of `read` to `take`, and reads the next one meanwhile. `None` is the end.
///
/// At most two pages are in memory. An error of `take` ends the work at once. One of `read` is
/// returned after the pages before it were taken, as in a plain loop.
pub async fn pipeline<T, E>(
    mut read: impl AsyncFnMut() -> Result<Option<T>, E>,
    mut take: impl AsyncFnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    let mut page = None;
    loop {
        let taken = async {
            let Some(page) = page else { return Ok(()) };
            // The task of a connection sends the request before `take` keeps the thread busy.
            yield_now().await;
            take(page).await
        };
        let (next, ()) = try_join(read().map(Ok), taken).await?;
        page = next?;
        if page.is_none() {
            return Ok(());
        }
    }
}

#[cfg(all(test, sim))]
mod tests {
    use super::pipeline;
    use crate::sim::{self, Config};
    use crate::{now, sleep};
    use std::time::Duration;

    /// Reads five pages, and fails at the given ones. Each step takes a second. Returns the result,
    /// the pages that were read and taken, and the seconds.
    fn run(bad_read: u32, bad_take: u32) -> (Result<(), &'static str>, u32, u32, u64) {
        sim::run(Config::new(1), |simulation| {
            simulation.block_on(async move {
                let (begun, mut read, mut taken) = (now(), 0, 0);
                let read_page = async || {
                    if read + 1 == bad_read {
                        return Err("read");
                    }
                    sleep(Duration::from_secs(1)).await;
                    read += 1;
                    Ok(Some(read).filter(|page| *page <= 5))
                };
                let take = async |page| {
                    if page == bad_take {
                        return Err("take");
                    }
                    sleep(Duration::from_secs(1)).await;
                    taken += 1;
                    assert_eq!(page, taken);
                    Ok(())
                };
                let result = pipeline(read_page, take).await;
                (result, read, taken, begun.elapsed().as_secs())
            })
        })
    }

    #[test]
    fn a_page_is_read_while_the_one_before_is_taken() {
        assert_eq!(run(0, 0), (Ok(()), 6, 5, 6));
    }

    #[test]
    fn errors_come_in_the_order_of_a_plain_loop() {
        assert_eq!(run(3, 0), (Err("read"), 2, 2, 3));
        assert_eq!(run(0, 2), (Err("take"), 2, 1, 2));
        assert_eq!(run(3, 2), (Err("take"), 2, 1, 2));
    }
}
