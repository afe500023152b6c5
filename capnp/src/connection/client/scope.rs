//! How the calls of one future travel, and how large their answers may be.
//!
//! A store forwards the calls of many callers with one client. It runs each forwarded call in a
//! [`Scope`], which holds for the calls that the future makes while it is polled. So the routing
//! code between the two passes nothing on. Tasks that the future spawns are outside of the scope.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;

/// One of a client's connections to a store. A message delays only those of its own class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum TrafficClass {
    /// Small messages of busy callers, and all calls outside of a scope.
    #[default]
    Shared,
    /// Small messages of light callers.
    Light,
    /// Pipelined writes and large ones.
    Writes,
    /// Reads with large answers.
    Bulk,
}

/// The memory for the answers to the reads of one scope. The connection asks for it when it has
/// the first bytes of an answer.
pub trait ScopeBudget {
    /// Takes memory for an answer. Without it the connection discards the answer as it arrives.
    fn try_take(&self, bytes: usize) -> bool;

    /// Takes memory for an answer that must not be discarded, because its call has written.
    fn take(&self, bytes: usize);

    /// Gives back the memory of an answer that its caller has given up.
    fn give_back(&self, bytes: usize);

    /// Notes that an answer of this size was not delivered.
    fn note_missed(&self, bytes: usize);
}

/// What holds for the calls of a future.
#[derive(Clone, Default)]
pub struct Scope {
    settings: Settings,
    budget: Option<Rc<dyn ScopeBudget>>,
}

#[derive(Clone, Copy, Default)]
struct Settings {
    traffic_class: TrafficClass,
    /// The store refuses reads with larger answers. 0 is no limit.
    answer_bytes_max: u32,
    /// Whether the future is a call of a connection of low priority.
    is_low_priority: bool,
}

thread_local! {
    static SETTINGS: Cell<Settings> = const {
        Cell::new(Settings {
            traffic_class: TrafficClass::Shared,
            answer_bytes_max: 0,
            is_low_priority: false,
        })
    };
    static BUDGET: RefCell<Option<Rc<dyn ScopeBudget>>> = const { RefCell::new(None) };
}

impl Scope {
    /// A scope whose calls take this traffic class.
    pub fn new(traffic_class: TrafficClass) -> Self {
        Self { settings: Settings { traffic_class, ..Settings::default() }, budget: None }
    }

    /// The scope in which a store serves a call of low priority.
    pub fn of_low_priority() -> Self {
        Self { settings: Settings { is_low_priority: true, ..Settings::default() }, budget: None }
    }

    /// Asks stores not to send larger answers to reads.
    #[must_use]
    pub fn with_limit(mut self, answer_bytes_max: usize) -> Self {
        self.settings.answer_bytes_max = u32::try_from(answer_bytes_max).unwrap_or(u32::MAX);
        self
    }

    /// Reads answers only if `budget` has memory for them. The scope must have a limit. A read
    /// without memory fails with [`NoRoom`](super::ClientError::NoRoom).
    #[must_use]
    pub fn with_budget(mut self, budget: Rc<dyn ScopeBudget>) -> Self {
        self.budget = Some(budget);
        self
    }

    /// Runs a future in the scope.
    pub fn run<F: Future + ?Sized>(
        mut self,
        mut work: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            self.swap_with_current();
            let polled = work.as_mut().poll(context);
            self.swap_with_current();
            polled
        })
    }

    /// Runs a function in the scope.
    pub fn enter<T>(mut self, work: impl FnOnce() -> T) -> T {
        self.swap_with_current();
        let result = work();
        self.swap_with_current();
        result
    }

    /// The traffic class of the future that is being polled.
    #[inline]
    pub fn traffic_class() -> TrafficClass {
        SETTINGS.get().traffic_class
    }

    /// Whether it is a call of low priority.
    #[inline]
    pub fn is_low_priority() -> bool {
        SETTINGS.get().is_low_priority
    }

    /// Whether it has a limit.
    #[inline]
    pub fn is_limited() -> bool {
        Self::limit() > 0
    }

    /// Takes memory from its budget for a value that a batch has brought.
    pub fn hold(bytes: usize) -> Result<(), super::ClientError> {
        match Self::budget() {
            Some(budget) if !budget.try_take(bytes) => {
                budget.note_missed(bytes);
                Err(super::ClientError::NoRoom(bytes))
            }
            _ => Ok(()),
        }
    }

    /// Its limit, or 0.
    #[inline]
    pub(super) fn limit() -> u32 {
        SETTINGS.get().answer_bytes_max
    }

    /// Its budget.
    pub(super) fn budget() -> Option<Rc<dyn ScopeBudget>> {
        BUDGET.with_borrow(Clone::clone)
    }

    fn swap_with_current(&mut self) {
        self.settings = SETTINGS.replace(self.settings);
        self.budget = BUDGET.replace(self.budget.take());
    }
}
