//! The capacity of a host's cores. Each core runs one task at a time, in the order in which they
//! became ready, and is then busy for as long as the [meter] says.
//!
//! The clock stands still within a poll, so a poll's effects come at its beginning.

use super::meter;
use super::world::{Event, Location, World};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Processor {
    /// How many times slower than a real core each core is. With zero, work takes no time.
    slowdown: Cell<u32>,
    cores: RefCell<BTreeMap<u16, SimulatedCore>>,
}

#[derive(Default)]
struct SimulatedCore {
    /// The ready tasks. While there is one, an [`Event::CoreFree`] is scheduled.
    queue: VecDeque<u64>,
    free_at_nanos: u64,
    busy_nanos: u64,
}

impl Processor {
    pub(super) fn set_slowdown(&self, slowdown: u32) {
        self.slowdown.set(slowdown);
    }

    /// Whether the running poll has done as much work as a real core does in a slice.
    pub(super) fn has_used(&self, slice: Duration) -> bool {
        self.slowdown.get() > 0 && Duration::from_nanos(meter::work_nanos()) >= slice
    }

    /// The ready tasks of a core, with the running one.
    pub(super) fn queued(&self, core: u16) -> usize {
        self.cores.borrow().get(&core).map_or(0, |core| core.queue.len())
    }

    /// The time that the work of the running poll takes so far.
    fn poll_time(&self) -> Duration {
        Duration::from_nanos(meter::work_nanos() * u64::from(self.slowdown.get()))
    }

    /// For how long one core, or all of them together, have been busy in the host's present
    /// incarnation.
    pub(super) fn busy_time(&self, core: Option<u16>) -> Duration {
        let cores = self.cores.borrow();
        let chosen = cores.iter().filter(|(number, _)| core.is_none_or(|core| core == **number));
        Duration::from_nanos(chosen.map(|(_, core)| core.busy_nanos).sum())
    }

    /// Forgets the tasks of a host that has stopped.
    pub(super) fn reset(&self) {
        self.cores.borrow_mut().clear();
    }
}

impl World {
    /// Queues a ready task on its core. Returns `false` if the core's work takes no time.
    pub(super) fn queue_on_core(&self, location: Location, task: u64) -> bool {
        let host = self.host(location.host);
        if host.processor.slowdown.get() == 0 {
            return false;
        }
        let mut cores = host.processor.cores.borrow_mut();
        let core = cores.entry(location.core).or_default();
        if core.queue.is_empty() {
            self.schedule(core.free_at_nanos, Event::CoreFree(location));
        }
        core.queue.push_back(task);
        true
    }

    /// Polls the first task of a core that has become free.
    pub(super) fn run_core(self: &Rc<Self>, location: Location) {
        let host = self.host(location.host);
        let cores = &host.processor.cores;
        let first = cores.borrow().get(&location.core).and_then(|core| core.queue.front().copied());
        let Some(task) = first.filter(|_| self.is_alive(location)) else { return };
        let mut took = 0;
        if !host.park(location.core, task) {
            self.poll_task(task);
            took = super::random::nanos(host.processor.poll_time());
        }
        // The task may have stopped its own host.
        if let Some(core) = cores.borrow_mut().get_mut(&location.core) {
            core.queue.pop_front();
            core.busy_nanos += took;
            core.free_at_nanos = self.now() + took;
            if !core.queue.is_empty() {
                self.schedule(core.free_at_nanos, Event::CoreFree(location));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::sim::{Config, run};
    use pinion_types::CoreId;

    /// The time in which each of two cores polls so many tasks a hundred times.
    fn time_of(tasks: usize, slowdown: u32) -> u128 {
        run(Config::new(1), |simulation| {
            let host = simulation.add_host("store");
            host.set_slowdown(slowdown);
            let work = async || {
                for _ in 0..100 {
                    crate::yield_now().await;
                }
            };
            let core = move || async move {
                for task in (0..tasks).map(|_| crate::spawn(work())).collect::<Vec<_>>() {
                    task.await;
                }
                crate::processor_time()
            };
            let cores = [0, 1].map(|number| host.spawn_core(CoreId(number), core()));
            for core in cores {
                let busy = simulation.block_on(core).unwrap();
                assert!(busy <= simulation.elapsed() && busy > simulation.elapsed() * 9 / 10);
            }
            assert!(host.busy_time() > simulation.elapsed(), "the cores work at the same time");
            simulation.elapsed().as_micros()
        })
    }

    #[test]
    fn a_core_takes_time_for_each_poll() {
        let one = time_of(1, 1000);
        assert!((9..=10).contains(&(time_of(10, 1000) / one)));
        assert!((9..=10).contains(&(time_of(1, 10_000) / one)));
    }
}
