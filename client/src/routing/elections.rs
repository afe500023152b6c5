//! Calls that wait for a region's leader.
//!
//! One search for each region asks its members who leads, for as long as a call waits. So the
//! probes do not depend on the number of calls, and the calls go on as soon as a leader is elected.
//!
//! The search only changes the time of a call's next try:
//! - The try comes early if a member leads in a new term. That happens once in a term, so a leader
//!   that refuses calls does not get them faster than their own pauses allow.
//! - The try comes late, by [`HOLD_MAX`] at most, while no member says that it leads. It would be
//!   refused, or would follow a stale hint to a store that hangs.
//! - After [`LOST_AFTER`] the region counts as lost, and thousands of calls may wait for it. They
//!   make almost no tries then. The search looks the region up for them, in case it has moved.

use super::stores::ASK_MAX;
use super::{Entry, Failure, PAUSE_MAX, Pause, Router};
use futures_util::future::{Either, select, select_all};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::{ClientError, Refusal, RegionInfo, admin};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, Notify, compiled_once, now, sleep, spawn};
use pinion_types::{RegionId, StoreId};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::pin::pin;
use std::rc::Rc;
use std::task::Waker;
use std::time::Duration;

/// The pause between two probes of a member doubles from the first value to the second.
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(1);
const PROBE_PAUSE: Duration = Duration::from_millis(10);
/// It grows further to this time for each search, which bounds a client's probes of one store.
const PROBE_PAUSE_PER_SEARCH: Duration = Duration::from_micros(250);
/// It also grows to one part in so many of the search's age, for regions that have lost a quorum.
const AGE_PARTS: u32 = 128;
/// How long a call goes without a try of its own.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The age of a search from which on that time is [`LOST_HOLD_MAX`].
const LOST_AFTER: Duration = Duration::from_secs(2);
pub(super) const LOST_HOLD_MAX: Duration = Duration::from_secs(10);

/// The searches of a client.
#[derive(Default)]
pub(crate) struct Elections {
    searches: RefCell<BTreeMap<RegionId, Rc<Search>>>,
    lost_calls: Cell<usize>,
    /// The task that admits the client's calls.
    admitter: Cell<Option<Waker>>,
}

/// Counts a call that waits for a lost region, until this is dropped.
struct LostCall<'a>(&'a Elections);

/// The region whose leader a call lacks.
#[derive(Clone)]
pub(crate) struct Election {
    router: Router,
    entry: Rc<Entry>,
    may_hold: bool,
}

struct Search {
    entry: Rc<Entry>,
    begun: Instant,
    outcome: Cell<Option<SearchOutcome>>,
    /// Members whose last probe has failed.
    failed: Cell<usize>,
    /// Whether a member denies probes, so that it could lead unnoticed.
    is_blind: Cell<bool>,
    changed: Notify,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SearchOutcome {
    /// A member leads in a term that the calls have not tried yet.
    Elected,
    /// The calls go on after their own pauses.
    Released,
}

impl Router {
    /// How many calls wait for a region that counts as lost.
    #[inline]
    pub(crate) fn calls_for_lost_regions(&self) -> usize {
        self.inner.elections.lost_calls.get()
    }

    /// Wakes a task when a further call begins to wait for such a region.
    pub(crate) fn wake_at_next_lost_call(&self, waker: &Waker) {
        self.inner.elections.admitter.set(Some(waker.clone()));
    }

    /// The pause of a call that has not found the leader of this region.
    pub(crate) fn pause_for_leader(&self, entry: &Rc<Entry>) -> Pause {
        if self.is_cut_off() {
            return Pause::GiveUp;
        }
        if entry.region.peers.is_empty() {
            return Pause::Growing;
        }
        let election = Election { router: self.clone(), entry: entry.clone(), may_hold: true };
        Pause::ForLeader(Box::new(election))
    }

    /// No store that answers has the key. If calls wait for its region, further ones join them.
    pub(super) fn after_failed_lookup(
        &self,
        stored: &[u8],
        error: ClientError,
    ) -> Result<Rc<Entry>, Failure> {
        if self.is_cut_off() {
            return Err(Failure::Again(error, Pause::GiveUp));
        }
        let searches = self.inner.elections.searches.borrow();
        let found = searches.values().find(|it| it.entry.region.contains(stored) && it.is_lost());
        let search = found.ok_or_else(|| Failure::Again(error, self.pause_for_region(stored)))?;
        Ok(self.inner.cache.borrow_mut().insert(search.entry.region.clone(), None))
    }
}

impl Elections {
    fn count_lost_call(&self) -> LostCall<'_> {
        self.lost_calls.update(|count| count + 1);
        self.admitter.take().into_iter().for_each(Waker::wake);
        LostCall(self)
    }
}

impl Drop for LostCall<'_> {
    fn drop(&mut self) {
        self.0.lost_calls.update(|count| count - 1);
    }
}

impl Election {
    /// Lets the next try come no later than usual, because it also serves other regions.
    pub(crate) fn hold_nothing(&mut self) {
        self.may_hold = false;
    }

    /// Waits in place of a `pause`. The call keeps the time for a last try before its `deadline`.
    #[compiled_once(?Send)]
    pub(crate) async fn wait(&self, pause: Duration, deadline: Instant) {
        let search = self.join_search();
        let lost = search.is_lost().then(|| self.router.inner.elections.count_lost_call());
        let hold_max = if lost.is_some() { LOST_HOLD_MAX } else { HOLD_MAX };
        let hold = hold_max.min(deadline.since(now()).saturating_sub(PAUSE_MAX));
        let is_elected = timeout(pause, search.until(Search::has_elected)).await.is_some();
        if !is_elected && self.may_hold && hold > pause {
            timeout(hold.saturating_sub(pause), search.until(Search::releases_calls)).await;
        }
    }

    fn join_search(&self) -> Rc<Search> {
        let mut searches = self.router.inner.elections.searches.borrow_mut();
        let region = self.entry.region.id;
        if let Some(search) = searches.get(&region) {
            return search.clone();
        }
        let search = Rc::new(Search {
            entry: self.entry.clone(),
            begun: now(),
            outcome: Cell::default(),
            failed: Cell::default(),
            is_blind: Cell::default(),
            changed: Notify::default(),
        });
        searches.insert(region, search.clone());
        // A task asks, because a caller may be dropped, or not polled for a long time.
        let prober = Prober { router: self.router.clone(), search: search.clone() };
        let scope = Scope::new(Scope::traffic_class());
        drop(spawn(async move { scope.run(pin!(prober.run())).await }));
        search
    }
}

impl fmt::Debug for Election {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the election of region {}", self.entry.region.id)
    }
}

impl Search {
    fn has_elected(&self) -> bool {
        self.outcome.get() == Some(SearchOutcome::Elected)
    }

    fn is_lost(&self) -> bool {
        !self.is_blind.get() && self.begun.elapsed() >= LOST_AFTER
    }

    /// If no member answers, the calls' own tries look the region up anew, until it counts as lost.
    fn releases_calls(&self) -> bool {
        let have_all_failed = self.failed.get() == self.entry.region.peers.len();
        self.outcome.get().is_some() || have_all_failed && !self.is_lost()
    }

    async fn until(&self, is_reached: fn(&Self) -> bool) {
        while !is_reached(self) {
            self.changed.notified().await;
        }
    }

    fn count_failure(&self, had_failed: bool, fails_now: bool) {
        self.failed.update(|count| count + usize::from(fails_now) - usize::from(had_failed));
        if !had_failed && self.releases_calls() {
            self.changed.notify();
        }
    }
}

/// The task of a search.
struct Prober {
    router: Router,
    search: Rc<Search>,
}

impl Prober {
    #[compiled_once(?Send)]
    async fn run(&self) {
        let region = &self.search.entry.region;
        let members = region.peers.iter().map(|member| Box::pin(self.watch(member.store)));
        let outcome = match select(select_all(members), pin!(self.until_moved())).await {
            Either::Left(((outcome, ..), _)) => outcome,
            Either::Right(_) => SearchOutcome::Released,
        };
        self.router.inner.elections.searches.borrow_mut().remove(&region.id);
        self.search.outcome.set(Some(outcome));
        self.search.changed.notify();
    }

    /// Asks all stores for a lost region, until it has other members or bounds.
    async fn until_moved(&self) {
        let known = &self.search.entry.region;
        sleep(LOST_AFTER).await;
        while !self.router.look_up(&known.start).await.is_ok_and(|it| it.region != *known) {
            sleep(HOLD_MAX).await;
        }
    }

    /// Probes one member until it has news, or no call waits.
    async fn watch(&self, store: StoreId) -> SearchOutcome {
        let mut pause = PROBE_PAUSE_MIN;
        let mut has_failed = false;
        loop {
            sleep(pause).await;
            if !self.has_waiters() || self.router.is_cut_off() {
                return SearchOutcome::Released;
            }
            let answer = self.router.timer().until(now() + ASK_MAX, self.probe(store)).await;
            if let Some(Err(ClientError::Denied(_))) = answer {
                self.search.is_blind.set(true);
            }
            let info = answer.and_then(Result::ok);
            self.search.count_failure(has_failed, info.is_none());
            has_failed = info.is_none();
            if let Some(outcome) = info.and_then(|info| self.judge(store, info)) {
                return outcome;
            }
            if has_failed {
                // It may have come back at another address.
                self.router.learn_stores_soon();
            }
            pause = (2 * pause).min(if has_failed { PAUSE_MAX } else { self.usual_pause() });
        }
    }

    /// The list of searches and this task have the two other references.
    fn has_waiters(&self) -> bool {
        Rc::strong_count(&self.search) > 2
    }

    fn usual_pause(&self) -> Duration {
        let searches = self.router.inner.elections.searches.borrow().len();
        let shared = PROBE_PAUSE_PER_SEARCH * u32::try_from(searches).unwrap_or(u32::MAX);
        shared.max(self.search.begun.elapsed() / AGE_PARTS).clamp(PROBE_PAUSE, PAUSE_MAX)
    }

    async fn probe(&self, store: StoreId) -> Result<RegionInfo, ClientError> {
        let router = &self.router;
        let region = &self.search.entry.region;
        let (_, connection) = router.connection(store, region.id).await?;
        if router.is_leaving(store) {
            router.note_uptime(store, connection.ask(&admin::Info).await?.uptime);
        }
        if router.is_leaving(store) {
            return Err(Refusal::ShuttingDown.into());
        }
        connection.ask(&admin::FindRegion { stored_key: region.start.clone() }).await
    }

    /// Notes what a member says. `None` if the search goes on.
    fn judge(&self, store: StoreId, info: RegionInfo) -> Option<SearchOutcome> {
        let known = &self.search.entry.region;
        let order = |epoch: pinion_types::Epoch| (epoch.version, epoch.conf_ver);
        let is_newer = order(info.region.epoch) > order(known.epoch);
        if info.is_leader && info.region.epoch.version >= known.epoch.version {
            self.router.inner.cache.borrow_mut().insert(info.region, Some(store));
            self.search.entry.set_leader(store);
            let is_new = self.search.entry.note_term(info.term);
            return Some(if is_new { SearchOutcome::Elected } else { SearchOutcome::Released });
        }
        if is_newer {
            self.router.inner.cache.borrow_mut().insert(info.region, None);
            return Some(SearchOutcome::Released);
        }
        // This member has not applied yet the change that has added the leader.
        let leader = info.leader.filter(|_| info.region.id == known.id)?;
        known.peer_on(leader.store).is_none().then_some(SearchOutcome::Released)
    }
}
