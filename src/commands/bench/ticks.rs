//! Workers of an open loop that are due at nearly the same time share a timer. At a million calls a
//! second, a timer for each call would be most of this process's work.

use pinion_runtime::{Instant, now, sleep};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// Calls begin together when they are due within so many nanoseconds. Their latency counts from
/// when each was due.
const TICK_NS: u32 = 100_000;

/// The latest tick that a worker waits for.
#[derive(Default)]
pub(super) struct Ticks(RefCell<Rc<Tick>>);

#[derive(Default)]
struct Tick {
    end: Instant,
    is_over: Cell<bool>,
    waiting: RefCell<Vec<Waker>>,
}

impl Ticks {
    /// Waits until the end of the tick that contains `due`. The first caller of a tick wakes the
    /// others, so no caller may drop this future early.
    pub(super) async fn wait(&self, due: Instant) {
        let in_tick = due.since(Instant::default()).subsec_nanos() % TICK_NS;
        let end = due + Duration::new(0, TICK_NS - in_tick);
        let latest = self.0.borrow().clone();
        if latest.end == end {
            return latest.over().await;
        }
        let tick = Rc::new(Tick { end, ..Tick::default() });
        self.0.replace(tick.clone());
        sleep(end.since(now())).await;
        tick.is_over.set(true);
        tick.waiting.take().into_iter().for_each(Waker::wake);
    }
}

impl Tick {
    fn over(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_over.get() {
                return Poll::Ready(());
            }
            self.waiting.borrow_mut().push(context.waker().clone());
            Poll::Pending
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use pinion_runtime::{sim, spawn};

    #[test]
    fn each_worker_wakes_at_the_end_of_its_tick() {
        let woken = sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                // A tick begins with each full second.
                let seconds = now().since(Instant::default()).as_secs() + 1;
                let start = Instant::default() + Duration::from_secs(seconds);
                let ticks = Rc::new(Ticks::default());
                let worker = |due_us| {
                    let ticks = ticks.clone();
                    spawn(async move {
                        ticks.wait(start + Duration::from_micros(due_us)).await;
                        start.elapsed().as_micros() / 100
                    })
                };
                join_all([10, 20, 30, 110, 120, 450].map(worker)).await
            })
        });
        assert_eq!(woken, [1, 1, 1, 2, 2, 5]);
    }
}
