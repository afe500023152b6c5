//! Virtual time as the code on a host sees it.

use super::random::nanos;
use super::world::{Event, Here, Scheduled, World};
use std::cell::Cell;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// A sleep. Dropping it cancels its event, so the queue does not fill with unused timeouts.
pub(super) struct Timer {
    world: Rc<World>,
    scheduled: Scheduled,
    fired: Cell<bool>,
    waker: Cell<Option<Waker>>,
}

impl Timer {
    pub(super) fn fire(self: Rc<Self>) {
        self.fired.set(true);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if !self.fired.get() {
            self.world.cancel(self.scheduled);
        }
    }
}

impl Here {
    pub(crate) fn monotonic_nanos(self) -> u64 {
        self.world.host(self.location.host).clock.monotonic(self.world.now())
    }

    pub(crate) fn wall_clock(self) -> Duration {
        Duration::from_nanos(self.world.host(self.location.host).clock.wall(self.world.now()))
    }

    pub(crate) fn random_u64(self) -> u64 {
        self.world.numbers.next()
    }

    /// Waits `duration` by the host's own clock.
    pub(crate) async fn sleep(self, duration: Duration) {
        let host = self.world.host(self.location.host);
        let deadline = host.clock.monotonic(self.world.now()).saturating_add(nanos(duration));
        // A clock that was slowed down meanwhile has not come to the deadline yet.
        loop {
            let at = host.clock.world_time_of(self.world.now(), deadline);
            let paused = super::meter::pause();
            let timer = Rc::new_cyclic(|timer| Timer {
                world: self.world.clone(),
                scheduled: self.world.schedule(at, Event::Timer(timer.clone())),
                fired: Cell::new(false),
                waker: Cell::new(None),
            });
            drop(paused);
            std::future::poll_fn(|cx| {
                if timer.fired.get() {
                    return Poll::Ready(());
                }
                timer.waker.set(Some(cx.waker().clone()));
                Poll::Pending
            })
            .await;
            if host.clock.monotonic(self.world.now()) >= deadline {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{Config, run};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Wake};

    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Such a wake could hide one that the simulated code forgets.
    #[test]
    fn a_dropped_sleep_wakes_nobody() {
        run(Config::new(1), |simulation| {
            simulation.block_on(async {
                let woken = [(); 2].map(|()| Arc::new(Woken(AtomicBool::new(false))));
                let [_kept, dropped] = woken.clone().map(|woken| {
                    let mut sleep = Box::pin(crate::sleep(Duration::from_secs(1)));
                    let polled = sleep.as_mut().poll(&mut Context::from_waker(&woken.into()));
                    assert!(polled.is_pending());
                    sleep
                });
                drop(dropped);
                crate::sleep(Duration::from_secs(2)).await;
                assert_eq!(woken.map(|it| it.0.load(Ordering::Relaxed)), [true, false]);
            });
        });
    }
}
