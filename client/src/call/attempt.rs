//! One try of a call at a region's leader, and what its outcome means.

use super::retry::DOUBT_AFTER;
use super::{Admitted, Failure, Kind, NewWork, Pause, Retry, time_for_store};
use crate::cluster::Cluster;
use crate::error::Error;
use crate::notices;
use crate::routing::Entry;
use futures_util::FutureExt as _;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::raw::request::request_words;
use pinion_capnp::{
    Client as Connection, ClientError, RawReply, RawRequest, Refusal, RegionInfo, admin,
};
use pinion_runtime::{boxed, compiled_once, now};
use pinion_types::{CoreId, Region, StoreId};
use std::cell::Cell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

/// After so many tries that reached nobody, the region is looked up anew.
const UNREACHED_MAX: u32 = 4;
/// A user's limit refuses a call without a timeout within this time.
const HELD_MAX: Duration = Duration::from_millis(750);

impl Cluster {
    /// Tries a raw call that is for one region, and does not overtake earlier writes.
    pub(crate) async fn try_raw(
        &self,
        entry: &Rc<Entry>,
        request: &mut RawRequest,
        retry: &Retry,
    ) -> Result<RawReply, Failure> {
        request.context = Some(Box::new(entry.context()));
        let request = &*request;
        let large = large_write(request);
        let admitted = match large {
            Some(work) => {
                boxed(|| self.admit_raw(entry, work, retry)).await.map_err(Failure::Final)?
            }
            None => Admitted::default(),
        };
        self.send_now(|to| {
            let is_its_core = |core| core == (to.store, to.core);
            to.kind == Kind::Writes && self.leading_core(entry).is_none_or(is_its_core)
        });
        let call = async |connection: &Connection| {
            if large.is_some() {
                // The store refuses a large write that it cannot do in time.
                return connection.with_timeout(retry.deadline.since(now())).call(request).await;
            }
            if self.is_confined() && self.must_tell_timeout(connection, retry.deadline.since(now()))
            {
                return connection.with_timeout(time_for_store(retry.deadline)).call(request).await;
            }
            connection.call(request).await
        };
        let reply = self.at_leader(entry, request.call.is_write(), retry, call).await;
        let reply =
            reply.map_err(|it| if large.is_some() { retry.for_large_write(it) } else { it })?;
        admitted.answer(retry.time());
        Ok(reply)
    }

    /// Whether the user's limit could hold a call beyond its deadline, unless the store knows that.
    /// A call with a timeout joins no batch, so a busy client tells it only after a refusal.
    pub(crate) fn must_tell_timeout(&self, connection: &Connection, left: Duration) -> bool {
        left < HELD_MAX && (self.known.was_limited.get() || connection.calls_under_way() == 0)
    }

    /// The core of a store that has a region. If that is unknown, the client asks, because a batch
    /// asks for only one of its regions.
    #[inline]
    pub(crate) fn learn_core(&self, store: StoreId, entry: &Entry) -> CoreId {
        let core = self.known.stores.borrow().known_core_of(store, entry.region.id);
        if core.is_none() {
            self.learn_cores(store, entry.region.id);
        }
        core.unwrap_or_default()
    }

    /// The core that leads a region, if its leader is known.
    pub(crate) fn leading_core(&self, entry: &Entry) -> Option<(StoreId, CoreId)> {
        let store = entry.leader()?;
        Some((store, self.known.stores.borrow().core_of(store, entry.region.id)))
    }

    /// The region of a stored key and the store that leads it, if they are known without asking.
    #[doc(hidden)]
    pub fn known_leader(&self, stored: &[u8]) -> Option<(StoreId, Rc<Entry>)> {
        let entry = self.known.cache.borrow().find(stored)?;
        Some((entry.leader()?, entry))
    }

    /// The same with the core that leads it.
    pub(crate) fn known_core(&self, stored: &[u8]) -> Option<((StoreId, CoreId), Rc<Entry>)> {
        let entry = self.known.cache.borrow().find(stored)?;
        Some((self.leading_core(&entry)?, entry))
    }

    /// Tries a call at a region's leader.
    pub(crate) fn at_leader<T>(
        &self,
        entry: &Rc<Entry>,
        is_write: bool,
        retry: &Retry,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ClientError>,
    ) -> impl Future<Output = Result<T, Failure>> {
        self.at_store(entry, None, is_write, retry, call)
    }

    /// The same at a `chosen` store, if there is one.
    pub(crate) async fn at_store<T>(
        &self,
        entry: &Rc<Entry>,
        chosen: Option<StoreId>,
        is_write: bool,
        retry: &Retry,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Failure> {
        let (store, address, connection) =
            self.reach_leader(entry, chosen, is_write, retry).await?;
        let mut call = pin!(call(&connection).fuse());
        let mut answer =
            self.wait(entry, store, Some(address), is_write, retry, call.as_mut()).await;
        // A write that has never left is surely not done.
        if is_write
            && matches!(answer, Err(ClientError::TimedOut(_)))
            && connection.withdraw_unsent()
            && let Some(withdrawn) = call.now_or_never()
        {
            answer = withdrawn;
        }
        match answer {
            Ok(value) => {
                entry.note_answer(store, Scope::traffic_class());
                self.learn_cores(store, entry.region.id);
                Ok(value)
            }
            Err(error) => Err(self.judge_try(entry, store, is_write, retry, error)),
        }
    }

    /// The connection for a try. The parts of a try that know no type of call are compiled once.
    pub(crate) async fn reach_leader(
        &self,
        entry: &Rc<Entry>,
        chosen: Option<StoreId>,
        is_write: bool,
        retry: &Retry,
    ) -> Result<(StoreId, SocketAddr, Connection), Failure> {
        let Some(store) = chosen.or_else(|| entry.target(retry.tries)) else {
            self.known.cache.borrow_mut().remove(entry);
            return Err(Failure::Again(
                Refusal::RegionNotFound(entry.region.id).into(),
                Pause::Growing,
            ));
        };
        if self.known.is_leaving(store) {
            entry.is_not_leader(store);
            return Err(Failure::Again(Refusal::ShuttingDown.into(), self.pause_for_leader(entry)));
        }
        let is_write_in_time = is_write && now() < retry.deadline;
        let (address, connection) = match self.connection(store, entry.region.id).await {
            Ok((_, connection)) if connection.is_closed() => {
                let error = ClientError::Closed("it closed before the call was sent".to_owned());
                return Err(self.not_reached(entry, store, retry, error));
            }
            Ok(connected) => connected,
            Err(error) => return Err(self.not_reached(entry, store, retry, error)),
        };
        // Finding the leader may have taken all the time. A late write could replace a later one.
        if is_write && now() >= retry.deadline {
            // Connecting would take all the time of the next write too.
            if is_write_in_time && entry.leader().is_none_or(|leader| leader == store) {
                entry.guess_after(store);
            }
            return Err(Failure::Again(ClientError::TimedOut(retry.timeout), Pause::Growing));
        }
        Ok((store, address, connection))
    }

    /// Like [`Self::judge`], for a call that [`Self::wait`] has waited for.
    pub(crate) fn judge_try(
        &self,
        entry: &Rc<Entry>,
        store: StoreId,
        is_write: bool,
        retry: &Retry,
        error: ClientError,
    ) -> Failure {
        match error {
            // The wait has found the leader only slow.
            ClientError::TimedOut(_)
                if entry.leader() == Some(store) && now() >= retry.deadline =>
            {
                if is_write {
                    Failure::Final(Error::Undetermined(error))
                } else {
                    Failure::Again(error, Pause::Growing)
                }
            }
            error => self.judge(entry, store, is_write, error),
        }
    }

    /// Like [`Self::at_system_region`], for a call that changes something if `is_change`. It may be
    /// repeated. If it fails, an earlier try may be done, and may even be why the last is refused.
    pub(crate) async fn change_at_system_region<T>(
        &self,
        is_change: bool,
        call: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<T, Error> {
        let doubt = Cell::new(None);
        let noting = async |connection: &Connection| {
            // This stays if the try is given up.
            let earlier = doubt.replace(Some(ClientError::TimedOut(self.options.call_timeout)));
            let answer = call(connection).await;
            doubt.set(answer.as_ref().err().filter(|why| why.may_be_done()).cloned().or(earlier));
            answer
        };
        self.at_system_region(noting).await.map_err(|error| match (error, doubt.take()) {
            (_, Some(why)) if is_change => Error::Undetermined(why),
            (error, _) => error,
        })
    }

    /// Waits for the answer of a call that is sent. When it takes long, later calls ask the others;
    /// this one, if it writes, waits on.
    pub(crate) async fn wait<T>(
        &self,
        entry: &Rc<Entry>,
        store: StoreId,
        address: Option<SocketAddr>,
        is_write: bool,
        retry: &Retry,
        call: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let mut call = pin!(call);
        let mut value: Option<T> = None;
        let storing = poll_fn(|context| call.as_mut().poll(context).map_ok(|it| value = Some(it)));
        self.wait_for_end(entry, (store, address), is_write, retry, pin!(storing)).await?;
        Ok(value.expect("the call has succeeded"))
    }

    async fn wait_for_end(
        &self,
        entry: &Rc<Entry>,
        (store, address): (StoreId, Option<SocketAddr>),
        is_write: bool,
        retry: &Retry,
        mut call: Pin<&mut (dyn Future<Output = Result<(), ClientError>> + '_)>,
    ) -> Result<(), ClientError> {
        let forget_connection = || address.into_iter().for_each(|it| self.pool.forget(store, it));
        let begun = now();
        let mut doubt_at = retry.doubt_at(begun);
        loop {
            let answers = entry.answers();
            if let Some(answer) = self.known.timer.until(doubt_at, call.as_mut()).await {
                retry.answered();
                // A connection whose rights have changed takes no call, and stays while one waits.
                if matches!(answer, Err(ClientError::Overloaded(_) | ClientError::RightsChanged)) {
                    forget_connection();
                }
                return answer;
            }
            // A leader that answers others is only slow. On an overloaded core, each new connection
            // would bring a further queue of late calls.
            let is_slow = entry.has_answered_since(answers);
            if is_slow && doubt_at >= retry.deadline {
                return Err(ClientError::TimedOut(begun.elapsed()));
            }
            if !(is_slow && is_write) {
                break;
            }
            doubt_at = retry.deadline.min(now() + DOUBT_AFTER);
        }
        entry.is_not_leader(store);
        forget_connection();
        notices::failover(self, store, &ClientError::TimedOut(begun.elapsed()));
        let answer = match is_write {
            true => self.known.timer.until(retry.deadline, call).await,
            false => None,
        };
        answer.unwrap_or_else(|| Err(ClientError::TimedOut(begun.elapsed())))
    }

    fn not_reached(
        &self,
        entry: &Rc<Entry>,
        store: StoreId,
        retry: &Retry,
        error: ClientError,
    ) -> Failure {
        if entry.leader() == Some(store) {
            entry.is_not_leader(store);
            self.known.cache.borrow().avoid(store);
            notices::failover(self, store, &error);
        } else if entry.leader().is_none() && now() >= retry.deadline {
            // The next call would begin with the same member, and have no time for another.
            entry.guess_after(store);
        }
        if retry.tries % UNREACHED_MAX == UNREACHED_MAX - 1 {
            self.known.cache.borrow_mut().remove(entry);
        }
        // It may have come back at another address.
        self.learn_stores_soon();
        Failure::Again(error, self.pause_for_leader(entry))
    }

    /// What the failure of a call that was sent means for it, and for what is known of the region.
    pub(crate) fn judge(
        &self,
        entry: &Rc<Entry>,
        store: StoreId,
        is_write: bool,
        error: ClientError,
    ) -> Failure {
        let is_lost = matches!(
            error,
            ClientError::StoppedDuringCall
                | ClientError::Closed(_)
                | ClientError::Io(_)
                | ClientError::TimedOut(_)
        );
        if is_lost {
            entry.is_not_leader(store);
            notices::failover(self, store, &error);
        }
        if is_write && error.may_be_done() {
            return Failure::Final(Error::Undetermined(error));
        }
        match error {
            ClientError::Refused(refused) => self.judge_refusal(entry, store, refused),
            ClientError::TooManyCalls(_)
            | ClientError::Overloaded(_)
            | ClientError::RightsChanged => Failure::Again(error, Pause::Growing),
            _ if is_lost => Failure::Again(error, self.pause_for_leader(entry)),
            other => Failure::Final(Error::from_failed(other)),
        }
    }

    fn judge_refusal(&self, entry: &Rc<Entry>, store: StoreId, refused: Refusal) -> Failure {
        let pause = match &refused {
            Refusal::NotLeader { leader, .. } => {
                entry.is_not_leader(store);
                match leader.map(|leader| leader.store).filter(|leader| *leader != store) {
                    Some(leader) => {
                        entry.set_leader(leader);
                        Pause::None
                    }
                    None => self.pause_for_leader(entry),
                }
            }
            Refusal::CutOff => {
                entry.is_not_leader(store);
                self.pause_for_leader(entry)
            }
            Refusal::EpochNotMatch { current } => self.learn_regions(entry, store, current),
            Refusal::KeyNotInRegion { .. } => {
                self.known.cache.borrow_mut().remove(entry);
                Pause::None
            }
            Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::StoreNotMatch { .. } => {
                self.known.cache.borrow_mut().remove(entry);
                Pause::Growing
            }
            Refusal::ServerBusy { retry_after } => self.pause_for_busy(*retry_after, false),
            Refusal::RateLimited { retry_after } => self.pause_for_busy(*retry_after, true),
            Refusal::ShuttingDown => {
                self.known.leaves(store);
                notices::failover(self, store, &refused);
                entry.is_not_leader(store);
                self.pause_for_leader(entry)
            }
            Refusal::StaleCommand | Refusal::TimedOut | Refusal::Undetermined => Pause::Growing,
            _ => return Failure::Final(Error::Refused(refused)),
        };
        Failure::Again(refused.into(), pause)
    }

    /// Counts a `serverBusy`, and returns the pause after it.
    pub(crate) fn pause_for_busy(&self, retry_after: Duration, is_rate_limited: bool) -> Pause {
        self.known.busy.update(|count| count + 1);
        self.known.was_limited.set(is_rate_limited);
        if self.waits_for_limit() {
            Pause::ForLimit(retry_after)
        } else {
            Pause::AtLeast(retry_after)
        }
    }

    /// Takes over regions as their leader says that they are. One that knows less than this client
    /// leads no more.
    fn learn_regions(&self, entry: &Rc<Entry>, store: StoreId, current: &[Region]) -> Pause {
        if current.is_empty() {
            // A user with prefixes is not shown a region that has lost all of its keys.
            self.known.cache.borrow_mut().remove(entry);
        }
        let before = entry.region.epoch;
        let is_news = current.iter().any(|region| before.version < region.epoch.version);
        if !is_news {
            entry.is_not_leader(store);
            return Pause::Growing;
        }
        let mut cache = self.known.cache.borrow_mut();
        for region in current {
            let leader = region.peer_on(store).map(|_| store);
            cache.insert(region.clone(), leader);
        }
        Pause::None
    }
}

/// The work of a raw call, if it is a large write.
pub(crate) fn large_write(request: &RawRequest) -> Option<NewWork> {
    let work = request.call.is_write().then(|| NewWork::write(8 * request_words(request)));
    work.filter(|work| work.is_large())
}

/// Every region of a store, page by page.
#[compiled_once(?Send)]
pub(crate) async fn regions_of(connection: &Connection) -> Result<Vec<RegionInfo>, ClientError> {
    let (mut regions, mut start) = (Vec::new(), Some(Vec::new()));
    while let Some(from) = start {
        let page = connection.ask(&admin::Regions { start: from.clone(), limit: 0 }).await?;
        regions.extend(page.regions);
        start = page.resume;
    }
    Ok(regions)
}
