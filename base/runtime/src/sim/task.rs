//! Tasks: their table, their wakers, and which is polled next.

use super::meter;
use super::random::Random;
use super::world::{Here, Location, World};
use crate::task::{SLICE_LATENCY, Work};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use super::trace::EventKind;
use pinion_types::map::HashMap;

/// The id of the test driver, which is polled like a task but is none.
pub(super) const DRIVER: u64 = 0;

/// All tasks of all hosts.
pub(super) struct Tasks {
    table: RefCell<HashMap<u64, Task>>,
    next: Cell<u64>,
    /// Tasks to be polled. The order says nothing: one is drawn.
    ready: RefCell<Vec<u64>>,
    /// Tasks woken since the last draw, in the order in which they were woken.
    woken: Arc<Mutex<Vec<u64>>>,
    driver: Arc<TaskWaker>,
}

struct Task {
    location: Location,
    /// Whether the core ends with this task.
    is_core: bool,
    /// Not there while it is polled.
    work: Option<Work>,
    wakes: Arc<TaskWaker>,
}

/// Wakers must be `Send`, although all of them stay on this thread: hence the atomic and the lock,
/// which nobody else takes.
struct TaskWaker {
    id: u64,
    queued: AtomicBool,
    woken: Arc<Mutex<Vec<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.woken.lock().unwrap_or_else(PoisonError::into_inner).push(self.id);
        }
    }
}

impl Tasks {
    pub(super) fn new() -> Self {
        let woken = Arc::<Mutex<Vec<u64>>>::default();
        let driver = Arc::new(TaskWaker {
            id: DRIVER,
            queued: AtomicBool::new(false),
            woken: woken.clone(),
        });
        Self {
            table: RefCell::default(),
            next: Cell::new(DRIVER + 1),
            ready: RefCell::default(),
            woken,
            driver,
        }
    }

    /// The driver's waker, with the driver woken.
    pub(super) fn wake_driver(&self) -> Waker {
        self.driver.wake_by_ref();
        Waker::from(self.driver.clone())
    }

    /// Says that the driver is about to be polled.
    pub(super) fn begin_driver(&self) {
        self.driver.queued.store(false, Ordering::Relaxed);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table.borrow().is_empty()
    }

    pub(super) fn count_on(&self, host: usize) -> usize {
        self.table.borrow().values().filter(|task| task.location.host == host).count()
    }

    /// Makes the tasks ready that could not run while their host was paused.
    pub(super) fn unpark(&self, ids: Vec<u64>) {
        self.ready.borrow_mut().extend(ids);
    }

    /// Draws a ready task. Those of paused hosts are handed to `park`.
    ///
    /// What one poll woke joins the others sorted by id, so that the order in which it woke them,
    /// which may hang on a library's addresses, decides nothing.
    pub(super) fn draw(
        &self,
        choices: &Random,
        park: impl Fn(Location, u64) -> bool,
    ) -> Option<u64> {
        let mut ready = self.ready.borrow_mut();
        {
            let mut woken = self.woken.lock().unwrap_or_else(PoisonError::into_inner);
            woken.sort_unstable();
            ready.append(&mut woken);
        }
        while !ready.is_empty() {
            let id = match ready.len() {
                count if count == 1 || meter::is_steady() => ready.remove(0),
                count => ready.swap_remove(choices.index(count)),
            };
            if id == DRIVER {
                return Some(id);
            }
            // A task may have ended since it was woken.
            let location = self.table.borrow().get(&id).map(|task| task.location);
            if location.is_some_and(|location| !park(location, id)) {
                return Some(id);
            }
        }
        None
    }

    fn insert(&self, location: Location, is_core: bool, work: Work) -> u64 {
        let id = self.next.get();
        self.next.set(id + 1);
        let wakes =
            Arc::new(TaskWaker { id, queued: AtomicBool::new(false), woken: self.woken.clone() });
        wakes.wake_by_ref();
        self.table.borrow_mut().insert(id, Task { location, is_core, work: Some(work), wakes });
        id
    }
}

impl World {
    /// Starts a task at `location`, where it is dropped at once when the location is no more.
    pub(super) fn spawn_at(self: &Rc<Self>, location: Location, is_core: bool, work: Work) {
        if !self.is_alive(location) {
            return;
        }
        meter::note_task();
        let _paused = meter::pause();
        let id = self.tasks.insert(location, is_core, work);
        self.event(EventKind::Spawn, [id, location.host as u64, u64::from(location.core)]);
    }

    /// Polls one task once.
    pub(super) fn poll_task(self: &Rc<Self>, id: u64) {
        let Some((location, task_waker, mut work)) = self.tasks.take(id) else {
            return;
        };
        let here = self.enter(location);
        self.event(EventKind::Poll, [id, 0, 0]);
        let waker = Waker::from(task_waker);
        let _counted = meter::count_if(location.host != 0);
        meter::begin_poll();
        match work.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(()) => {
                let task = self.tasks.table.borrow_mut().remove(&id);
                drop(work);
                drop(here);
                self.event(EventKind::End, [id, 0, 0]);
                if task.is_some_and(|task| task.is_core) {
                    self.drop_tasks(|other| other == location);
                }
            }
            Poll::Pending => {
                if let Some(task) = self.tasks.table.borrow_mut().get_mut(&id) {
                    task.work = Some(work);
                    return;
                }
                // The task crashed its own host.
                drop(here);
                let _here = self.enter(Location { dying: true, ..location });
                drop(work);
            }
        }
    }

    /// Drops the tasks at the locations that `doomed` names. What the drops spawn is dropped as
    /// well.
    pub(super) fn drop_tasks(self: &Rc<Self>, doomed: impl Fn(Location) -> bool) {
        let ids: BTreeSet<u64> = self
            .tasks
            .table
            .borrow()
            .iter()
            .filter(|(_, task)| doomed(task.location))
            .map(|(id, _)| *id)
            .collect();
        for id in ids {
            let task = self.tasks.table.borrow_mut().remove(&id);
            if let Some(task) = task {
                let _here = self.enter(Location { dying: true, ..task.location });
                drop(task);
            }
        }
    }
}

impl Tasks {
    fn take(&self, id: u64) -> Option<(Location, Arc<TaskWaker>, Work)> {
        let mut table = self.table.borrow_mut();
        let task = table.get_mut(&id)?;
        let work = task.work.take()?;
        task.wakes.queued.store(false, Ordering::Relaxed);
        Some((task.location, task.wakes.clone(), work))
    }
}

impl Here {
    /// Starts a task on this core.
    pub(crate) fn spawn(self, work: Work) {
        self.world.spawn_at(self.location, false, work);
    }

    /// A seeded answer: code must be right whenever it yields. A poll that has taken its slice of a
    /// core's capacity always yields.
    pub(crate) fn should_yield(self) -> bool {
        (!meter::is_steady() && self.world.numbers.below(8) == 0)
            || self.world.host(self.location.host).processor.has_used(SLICE_LATENCY)
    }

    /// For how long this core has been busy.
    pub(crate) fn processor_time(self) -> Duration {
        self.world.host(self.location.host).processor.busy_time(Some(self.location.core))
    }
}

/// Lets other ready tasks run.
pub(crate) async fn yield_now() {
    crate::after_ready_tasks().await;
}

/// Waits until no other task is queued for this core. If its work takes no time, none is.
pub(crate) async fn until_idle() {
    let has_others = || {
        let Here { world, location, .. } = super::current().expect("simulated code has a location");
        world.host(location.host).processor.queued(location.core) > 1
    };
    yield_now().await;
    while has_others() {
        yield_now().await;
    }
}
