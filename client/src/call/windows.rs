//! New work waits in the client while its core is overloaded. A store cannot see for how long a
//! call has been in a socket, so it could not tell which calls are still in time.

use super::{Calls, Retry};
use crate::routing::Entry;
use crate::{Error, Refusal};
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::overload::{Started, Window, Work, calls_of_write, target};
use pinion_runtime::{Instant, now};
use pinion_txn::Key;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, StoreId};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// A read without an answer is sent again after a second, so its latency must stay well below that.
const READ_TARGET_MAX: Duration = Duration::from_millis(400);
/// Transactions ask for admission for so long after a sign of overload.
const ASKS_FOR: Duration = Duration::from_secs(3);
/// The pause that the error of a refused call names.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The windows of a pool's connections. They outlast the connections.
#[derive(Default)]
pub(crate) struct Windows(RefCell<SmallMap<WindowKey, Rc<Window>>>);

/// Each kind of work has its own window, so that reads do not wait for slow writes.
type WindowKey = (StoreId, CoreId, TrafficClass, Beginning);

/// What a call begins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Beginning {
    /// A raw read. Unlike a snapshot's, it waits for no lock.
    Get,
    Read,
    /// A raw scan's call to a region. It may take far longer than a get.
    Scan,
    Write,
    /// The commit of a transaction that has read nothing.
    Commit,
    /// A write that counts as several calls. Small ones must not wait behind it.
    LargeWrite,
    /// The first read of a transaction. Its window also counts the commits.
    Transaction,
}

/// Calls that may start. They count in their core's window until this is dropped; by default, there
/// are none.
#[derive(Default)]
pub(crate) struct Admitted(Option<(Rc<Window>, Started, Beginning)>);

/// New work, and as how many calls it counts.
#[derive(Clone, Copy)]
pub(crate) struct NewWork(Beginning, u64);

impl NewWork {
    /// A write of so many bytes.
    #[inline]
    pub(crate) fn write(bytes: usize) -> Self {
        match calls_of_write(bytes) {
            1 => Beginning::Write.into(),
            calls => Self(Beginning::LargeWrite, calls),
        }
    }

    /// A transaction's first call, which commits so many bytes.
    pub(crate) fn commit(bytes: usize) -> Self {
        Some(Self::write(bytes)).filter(|work| work.is_large()).unwrap_or(Beginning::Commit.into())
    }

    #[inline]
    pub(crate) fn is_large(self) -> bool {
        self.0 == Beginning::LargeWrite
    }
}

impl From<Beginning> for NewWork {
    fn from(beginning: Beginning) -> Self {
        Self(beginning, 1)
    }
}

impl Beginning {
    /// See [`Work::trips`].
    fn trips(self) -> u32 {
        match self {
            // A transaction also needs its timestamp, and may read again. A late write has an
            // unknown outcome, so it needs a margin.
            Self::Transaction | Self::Commit | Self::Write => 2,
            // Large writes fill memtables quickly, and then wait for a flush.
            Self::LargeWrite => 3,
            _ => 1,
        }
    }
}

impl Calls {
    /// Counts a prewrite of a transaction that has begun with a read.
    pub(crate) fn count_commit(&self, core: (StoreId, CoreId)) -> Admitted {
        let window = self.window(core, Beginning::Transaction);
        let started = window.start_commit();
        Admitted(Some((window, started, Beginning::Transaction)))
    }

    /// Admits a call if its core's window has capacity.
    pub(crate) fn admit_at_once(
        &self,
        core: (StoreId, CoreId),
        beginning: Beginning,
    ) -> Option<Admitted> {
        let window = self.window(core, beginning);
        self.note_lag(&window, beginning);
        let started = window.try_start(1)?;
        Some(Admitted(Some((window, started, beginning))))
    }

    /// Admits a call for a key, if its leader is known and has capacity.
    pub(crate) fn admit_key_at_once(&self, key: &Key, beginning: Beginning) -> Option<Admitted> {
        self.admit_at_once(self.router().known_core(key.stored())?.0, beginning)
    }

    /// Whether new transactions ask their leaders for admission, because a store is overloaded.
    #[inline]
    pub(crate) fn asks_leaders(&self) -> bool {
        let until = &self.inner.common.asks_until;
        until.update(|until| until.filter(|until| now() < *until));
        until.get().is_some()
    }

    /// Notes that a store has been slow.
    pub(crate) fn note_overload(&self) {
        self.inner.common.asks_until.set(Some(now() + ASKS_FOR));
    }

    /// The same for a busy key, whose core may be calm. It holds until the key's pause `ends`.
    pub(crate) fn note_pause(&self, ends: Instant) {
        self.inner.common.paused_until.update(|until| until.max(Some(ends)));
        self.note_overload();
    }

    /// Notes that the stores have time again.
    pub(crate) fn note_calm(&self) {
        let common = &self.inner.common;
        common.asks_until.set(common.paused_until.get().map(|ends| ends + ASKS_FOR));
    }

    #[inline]
    fn note_lag(&self, window: &Window, beginning: Beginning) {
        if matches!(beginning, Beginning::Transaction | Beginning::Commit) && window.lags() {
            self.note_overload();
        }
    }

    fn window(&self, (store, core): (StoreId, CoreId), beginning: Beginning) -> Rc<Window> {
        let name = (store, core, Scope::traffic_class(), beginning);
        let new = || match beginning {
            Beginning::Write => {
                Rc::new(Window::for_small_writes(target(self.timeout(), beginning.trips())))
            }
            _ => Rc::default(),
        };
        self.inner.windows.0.borrow_mut().entry(name).or_insert_with(new).clone()
    }

    /// Waits until a region's leader has capacity for new work.
    ///
    /// # Errors
    /// If the work cannot end before its deadline.
    pub(crate) async fn admit(
        &self,
        entry: &Entry,
        NewWork(beginning, calls): NewWork,
        retry: &Retry,
    ) -> Result<Admitted, Error> {
        // Timeouts put a leader in doubt, which must not end the bound on its calls.
        let Some(store) = entry.last_leader() else { return Ok(Admitted::default()) };
        let core = self.router().store_list().core_of(store, entry.region.id);
        let window = self.window((store, core), beginning);
        self.note_lag(&window, beginning);
        let mut started = window.try_start(calls);
        if started.is_none() {
            let work = Work { deadline: retry.deadline, trips: beginning.trips(), calls };
            started = window.clone().wait(entry.region.id.0, work, self.router().timer()).await;
        }
        let started = started.ok_or_else(|| not_admitted(retry.timeout))?;
        Ok(Admitted(Some((window, started, beginning))))
    }
}

/// The error of work with this timeout, which has waited for an overloaded core in vain.
pub(crate) fn not_admitted(timeout: Duration) -> Error {
    let busy = Refusal::ServerBusy { retry_after: RETRY_AFTER };
    Error::TimedOut { after: timeout, last: busy.into() }
}

impl Admitted {
    /// Admits a further call, if the window has capacity. `first` admits the first one.
    #[inline]
    pub(crate) fn add(&mut self, first: impl FnOnce() -> Option<Self>) -> Option<()> {
        match &mut self.0 {
            Some((window, started, _)) => window.try_add(started).then_some(()),
            None => first().map(|admitted| *self = admitted),
        }
    }

    /// Takes one of the calls.
    pub(crate) fn split_off(&mut self) -> Self {
        let Some((window, started, beginning)) = self.0.take() else { return Self::default() };
        let (one, others) = started.split();
        self.0 = others.map(|others| (window.clone(), others, beginning));
        Self(Some((window, one, beginning)))
    }

    /// Notes that the call has its answer, and has waited for nothing but its core. Its work had
    /// `timeout`.
    #[inline]
    pub(crate) fn answer(mut self, timeout: Duration) {
        let Some((window, started, beginning)) = self.0.take() else { return };
        let target = || {
            let target = target(timeout, beginning.trips());
            let is_write =
                matches!(beginning, Beginning::Write | Beginning::Commit | Beginning::LargeWrite);
            if is_write { target } else { target.min(READ_TARGET_MAX) }
        };
        match beginning {
            Beginning::Get => window.answer_get(started, target),
            _ => window.answer(started, target),
        }
    }
}

impl Drop for Admitted {
    #[inline]
    fn drop(&mut self) {
        if let Some((window, started, _)) = &self.0 {
            window.give_up(*started);
        }
    }
}
