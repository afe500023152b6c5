//! A cluster as its client sees it: regions, stores, connections; and how any of them is found.

pub mod batcher;
mod expiry_clock;

pub use expiry_clock::ExpiryClock;

use crate::call::{Failure, Pause, ReadBudget, Retry, regions_of};
use crate::error::Error;
use crate::lease::{LockQueues, Renewals};
use crate::notices::Failovers;
use crate::options::Options;
use crate::routing::{
    Cache, Dialer, Elections, Entry, ExpectedStore, Pool, STEP_MAX, Seeds, SilentStores, StoreList,
    UnlocatedCalls, dial,
};
use crate::txn::{Capacity, Cleanups, Clocks, KeyQueues, RecordVisibility, Replicas};
use crate::watch::Slots;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use pinion_capnp::client::scope::Scope;
use pinion_capnp::dial::connect_any;
use pinion_capnp::{Client as Connection, ClientError, Refusal, RegionInfo, admin};
use pinion_runtime::cold::{ColdBuffer as _, join_all};
use pinion_runtime::{DeadlineTimer, Instant, compiled_once, now, spawn};
use pinion_security::Credentials;
use pinion_txn::lease::record::Since;
use pinion_types::small_map::SmallMap;
use pinion_types::{CoreId, RegionId, StoreId};
use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// How long one store may take to answer a question that any store could answer.
pub(crate) const ASK_MAX: Duration = Duration::from_secs(1);
/// Stores that are asked such a question at the same time.
const ASKED_MAX: usize = 8;
/// How often the list of stores is asked for.
const STORES_EVERY: Duration = Duration::from_millis(500);

/// How long after a store has said that it stops no call is sent to it.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

/// A cluster. Clones share what they know and their connections; runs on `pinion_runtime`.
#[derive(Clone)]
pub struct Cluster {
    pub(crate) known: Rc<Known>,
    pub(crate) pool: Rc<Pool>,
    pub(crate) held_cleanups: Rc<Cleanups>,
    pub(crate) options: Rc<Options>,
    pub(crate) shown: RecordVisibility,
}

/// What is known of the cluster.
#[derive(Default)]
pub(crate) struct Known {
    id: u64,
    /// The addresses that the client was given.
    pub(crate) seeds: Seeds,
    pub(crate) cache: RefCell<Cache>,
    pub(crate) stores: RefCell<StoreList>,
    pub(crate) timer: DeadlineTimer,
    pub(crate) dialer: Dialer,
    /// Which core runs the transactions of a client with prefixes; see [`crate::via_gateway`].
    pub(crate) gateway_cursor: Cell<Option<u64>>,
    stores_asked: Cell<Option<Instant>>,
    /// Stores that said that they stop, and when.
    leaving: RefCell<SmallMap<StoreId, Instant>>,
    pub(crate) silent_stores: SilentStores,
    pub(crate) elections: Elections,
    pub(crate) unlocated: UnlocatedCalls,
    pub(crate) failovers: Failovers,
    /// How often a store said that it was busy.
    pub(crate) busy: Cell<u64>,
    /// See [`Cluster::set_waits_for_limit`].
    waits_for_limit: Cell<bool>,
    /// Whether the user's limit has caused the last `serverBusy`.
    pub(crate) was_limited: Cell<bool>,
    pub(crate) clocks: Clocks,
    /// Tasks that remove the locks of transactions which are over.
    pub(crate) cleanups: Cell<usize>,
    pub(crate) read_budget: ReadBudget,
    pub(crate) replicas: Replicas,
    pub(crate) key_queues: KeyQueues,
    pub(crate) renewals: Renewals,
    pub(crate) leases_since: Cell<Option<Since>>,
    pub(crate) lease_capacity: Capacity,
    /// Whether the cluster is known to have adopted the marks of locks.
    pub(crate) has_lock_marks: Cell<bool>,
    pub(crate) lock_queues: LockQueues,
    /// The connections of watches. Their calls wait, and would use up those of other calls.
    pub(crate) watch_pool: Rc<Pool>,
    pub(crate) watch_slots: Slots,
}

impl Known {
    /// A store said that it stops.
    pub(crate) fn leaves(&self, store: StoreId) {
        self.leaving.borrow_mut().insert(store, now());
    }

    /// Whether a store said so a short while ago. What is sent to it now could be cut off without
    /// an answer.
    pub(crate) fn is_leaving(&self, store: StoreId) -> bool {
        self.leaving.borrow().get(&store).is_some_and(|told| told.elapsed() < LEAVES_WITHIN)
    }

    /// A store that has started since it said that it stops takes calls again.
    pub(crate) fn note_uptime(&self, store: StoreId, uptime: Duration) {
        self.leaving.borrow_mut().retain(|id, told| *id != store || told.elapsed() <= uptime);
    }
}

/// The answers of several stores to one question.
struct Answers<T> {
    answers: Vec<(StoreId, T)>,
    last: ClientError,
}

impl<T> Default for Answers<T> {
    fn default() -> Self {
        Self { answers: Vec::new(), last: ClientError::Closed("no store is known".to_owned()) }
    }
}

impl<T> Answers<T> {
    fn add(&mut self, store: StoreId, answer: Result<T, ClientError>) {
        match answer {
            Ok(answer) => self.answers.push((store, answer)),
            // A store that is down must not hide that the others refuse the call.
            Err(_) if matches!(self.last, ClientError::Denied(_)) => {}
            Err(error) => self.last = error,
        }
    }

    fn end(self) -> Result<Vec<(StoreId, T)>, ClientError> {
        if self.answers.is_empty() { Err(self.last) } else { Ok(self.answers) }
    }
}

/// Whether these are the two addresses of `localhost`, which count as one store.
fn are_twins(one: SocketAddr, other: SocketAddr) -> bool {
    let are_loopback = one.ip().is_loopback() && other.ip().is_loopback();
    are_loopback && one.port() == other.port() && one.is_ipv4() != other.is_ipv4()
}

impl Cluster {
    /// Connects to the cluster of the first of these stores that can be reached, and that belongs
    /// to the cluster that the options name, if they name one. Each is tried once.
    pub fn connect(
        addresses: &[SocketAddr],
        options: Options,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        Self::connect_with(addresses, options, Credentials::default())
    }

    /// The same with certificates or a token. If these have the right to only some prefixes, the
    /// stores run the client's transactions and watches. The credentials also carry the client's
    /// [name](Credentials::with_name) and [priority](Credentials::with_low_priority).
    pub fn connect_with(
        addresses: &[SocketAddr],
        options: Options,
        credentials: Credentials,
    ) -> LocalBoxFuture<'_, Result<Self, Error>> {
        let dialer = Dialer { credentials: credentials.routing(), ..Dialer::default() };
        Box::pin(Self::connect_to_first(addresses, Seeds::new(addresses), options, dialer))
    }

    pub(crate) async fn connect_to_first(
        addresses: &[SocketAddr],
        seeds: Seeds,
        options: Options,
        dialer: Dialer,
    ) -> Result<Self, Error> {
        let mut last = ClientError::Closed("no address is given".to_owned());
        let mut other = None;
        for (index, address) in addresses.iter().enumerate() {
            // A store that is starting answers when it has started. Where there is no other one to
            // ask it is waited for.
            let is_last = addresses[index + 1..].iter().all(|next| are_twins(*address, *next));
            let step_max = if is_last { options.call_timeout } else { STEP_MAX };
            let (connection, info) = match dial(*address, None, step_max, &dialer).await {
                Ok(reached) => reached,
                Err(ClientError::Denied(why)) => {
                    other = Some(Error::Denied(why));
                    continue;
                }
                // The address at which the store does not listen must not hide the other's error.
                Err(ClientError::Io(_))
                    if index > 0 && are_twins(addresses[index - 1], *address) =>
                {
                    continue;
                }
                Err(error) => {
                    last = error;
                    continue;
                }
            };
            if let Some(requested) = options.cluster.filter(|id| *id != info.cluster) {
                let actual = info.cluster;
                other = Some(Error::OtherCluster { address: *address, requested, actual });
                continue;
            }
            let known = Known {
                id: info.cluster,
                seeds,
                stores: StoreList::new(dialer.home.clone()).into(),
                timer: dialer.timer.clone(),
                dialer,
                ..Known::default()
            };
            known.stores.borrow_mut().note_itself(&info, *address);
            let pool = Rc::new(Pool::default());
            pool.put(info.store, *address, connection);
            let (known, options) = (Rc::new(known), Rc::new(options));
            let cluster = Self {
                known,
                pool,
                held_cleanups: Rc::default(),
                options,
                shown: RecordVisibility::Ordinary,
            };
            cluster.learn_stores().await;
            return Ok(cluster);
        }
        Err(other.unwrap_or(Error::Unreachable { addresses: addresses.to_vec(), last }))
    }

    /// The cluster's id.
    pub fn id(&self) -> u64 {
        self.known.id
    }

    /// How often a store said that it was busy, and was asked again later.
    pub fn busy_count(&self) -> u64 {
        self.known.busy.get()
    }

    /// The largest message that all reachable stores take, in bytes.
    pub async fn message_bytes_max(&self) -> Result<Option<usize>, Error> {
        let ask = async |connection: &Connection| connection.message_bytes_max().await;
        let answers = self.ask_all(ask).await.map_err(Error::Failed)?;
        Ok(answers.into_iter().map(|(_, bytes)| bytes).min())
    }

    /// The same client with another limit on the time of each call.
    #[must_use]
    pub fn with_timeout(&self, call_timeout: Duration) -> Self {
        let options = Options { call_timeout, ..(*self.options).clone() };
        Self { options: Rc::new(options), ..self.clone() }
    }

    /// The same client with connections of its own: what goes over one connection is handled in
    /// turn.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        Self { pool: Rc::default(), held_cleanups: Rc::default(), ..self.clone() }
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry::new(self.options.call_timeout)
    }

    /// The region of a stored key, from memory or from a store.
    pub(crate) async fn locate(&self, stored: &[u8]) -> Result<Rc<Entry>, Failure> {
        // The borrow ends before anything waits.
        let found = self.known.cache.borrow().find(stored);
        match found {
            Some(entry) => Ok(entry),
            None => self.look_up(stored).await,
        }
    }

    /// Asks the stores for the region of a stored key; the leader's word counts most, then the
    /// newest.
    pub(crate) fn look_up<'a>(
        &'a self,
        stored: &'a [u8],
    ) -> LocalBoxFuture<'a, Result<Rc<Entry>, Failure>> {
        Box::pin(async move {
            let ask = async |connection: &Connection| {
                connection.ask(&admin::FindRegion { stored_key: stored.to_vec() }).await
            };
            let answers = self.ask_around(ask, |info| info.is_leader).await;
            if answers.as_ref().is_err_and(|error| !matches!(error, ClientError::Denied(_))) {
                // The region may be on stores that have joined since the list was read.
                self.learn_stores().await;
            }
            let answers = match answers {
                Ok(answers) => answers,
                Err(error) => return self.after_failed_lookup(stored, error),
            };
            let rank = |info: &RegionInfo| {
                let epoch = info.region.epoch;
                (epoch.version, epoch.conf_ver, info.is_leader, info.term)
            };
            let best = answers.into_iter().max_by_key(|(_, info)| rank(info));
            let Some((store, info)) = best else {
                return Err(Failure::Again(Refusal::NoRegionForKey.into(), Pause::Growing));
            };
            self.known.stores.borrow_mut().note_core(store, info.region.id, info.core);
            let leader =
                if info.is_leader { Some(store) } else { info.leader.map(|leader| leader.store) };
            Ok(self.known.cache.borrow_mut().insert(info.region, leader))
        })
    }

    /// Asks every region of every store, and remembers them.
    #[compiled_once(?Send)]
    pub(crate) async fn look_up_all(&self) -> Result<Vec<RegionInfo>, Failure> {
        let regions = self.every_region().await?;
        for info in &regions {
            let leader = info.leader.map(|leader| leader.store);
            self.known.cache.borrow_mut().insert(info.region.clone(), leader);
        }
        Ok(regions)
    }

    /// A connection for a region of a store, to the right core where that is known.
    pub(crate) async fn connection(
        &self,
        store: StoreId,
        region: RegionId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.known.silent_stores.check(store)?;
        self.pool.follow_routes(&self.known.dialer);
        let address = self.known.stores.borrow().first_address(store, region);
        match address.and_then(|address| Some((address, self.pool.ready(store, address)?))) {
            Some(open) => Ok(open),
            // This future is large, and would be part of every call's.
            None => self.open_connection(store, region).await,
        }
    }

    /// The same, if it is open.
    pub(crate) fn ready_connection(&self, store: StoreId, region: RegionId) -> Option<Connection> {
        self.pool.ready(store, self.known.stores.borrow().first_address(store, region)?)
    }

    #[compiled_once(?Send)]
    async fn open_connection(
        &self,
        store: StoreId,
        region: RegionId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.connect_to_core(store, |stores| stores.core_of(store, region)).await
    }

    /// A connection to the core of a store that `choose` names.
    pub(crate) async fn connect_to_core(
        &self,
        store: StoreId,
        choose: impl FnOnce(&StoreList) -> CoreId,
    ) -> Result<(SocketAddr, Connection), ClientError> {
        self.known.silent_stores.check(store)?;
        self.pool.follow_routes(&self.known.dialer);
        let core = choose(&self.known.stores.borrow());
        let mut last = ClientError::Closed(format!("no address of store {store} is known"));
        let (mut ways, mut endpoints) = (Vec::new(), None);
        for is_repeated in [false, true] {
            if is_repeated {
                self.learn_stores().await;
            }
            endpoints = self.known.stores.borrow().endpoints(store);
            let has_way = !self.known.stores.borrow().ways(store, core).is_empty();
            if let Some(endpoints) = &endpoints
                && let Err(error) = endpoints.refresh_beside(has_way).await
            {
                last = error;
            }
            ways = self.known.stores.borrow().ways(store, core);
            if !ways.is_empty() {
                break;
            }
        }
        let expected = ExpectedStore { cluster: self.known.id, store };
        let connect = |address| self.pool.get(address, expected, &self.known.dialer).boxed_local();
        for way in &ways {
            match connect_any(way, connect).await {
                Ok((address, connection)) => {
                    endpoints.inspect(|endpoints| endpoints.prefer(address));
                    return Ok((address, connection));
                }
                Err(error) => last = error,
            }
        }
        let Some(&address) = ways.first().and_then(|way| way.first()) else { return Err(last) };
        let connection = Box::pin(self.connect_by_tunnel(store)).await.ok_or(last)?;
        self.pool.put(store, address, connection.clone());
        Ok((address, connection))
    }

    /// A connection to a store, for what concerns all of it.
    #[compiled_once(?Send)]
    pub(crate) async fn store_connection(&self, store: StoreId) -> Result<Connection, ClientError> {
        self.connection(store, RegionId(0)).await.map(|(_, connection)| connection)
    }

    /// What all stores answer that can be reached, however far away they are. An error when none
    /// does.
    pub(crate) async fn ask_all<T: 'static>(
        &self,
        ask: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<Vec<(StoreId, T)>, ClientError> {
        let stores = self.known.stores.borrow().stores();
        let one = async |store: StoreId| {
            let connection = self.store_connection(store).await?;
            let answer = self.known.timer.until(now() + ASK_MAX, ask(&connection)).await;
            answer.unwrap_or(Err(ClientError::TimedOut(ASK_MAX)))
        };
        let mut answers = Answers::default();
        for some in stores.chunks(ASKED_MAX) {
            for (store, answer) in some.iter().zip(join_all(some.iter().map(|it| one(*it))).await) {
                answers.add(*store, answer);
            }
        }
        answers.end()
    }

    /// What the stores answer to a question: all that answer in time, or fewer once one answer is
    /// enough. An error when none does.
    pub(crate) async fn ask_around<T: 'static>(
        &self,
        ask: impl AsyncFn(&Connection) -> Result<T, ClientError>,
        is_enough: impl Fn(&T) -> bool,
    ) -> Result<Vec<(StoreId, T)>, ClientError> {
        let stores = self.known.stores.borrow().stores();
        let mut answers = Answers::default();
        for some in stores.chunks(ASKED_MAX) {
            let one = async |store: StoreId| {
                let asked = async { ask(&self.store_connection(store).await?).await };
                let answer = self.known.timer.until(now() + ASK_MAX, asked).await;
                (store, answer.unwrap_or(Err(ClientError::TimedOut(ASK_MAX))))
            };
            let asked = stream::iter(some).map(|store| one(*store));
            let mut asked = asked.cold_buffer_unordered(ASKED_MAX);
            while let Some((store, answer)) = asked.next().await {
                let enough = answer.as_ref().is_ok_and(&is_enough);
                answers.add(store, answer);
                if enough {
                    return answers.end();
                }
            }
        }
        answers.end()
    }

    /// The answer of the store that the client runs in, if there is one. That needs no socket.
    async fn ask_own_store<T>(
        &self,
        ask: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Option<(StoreId, T)> {
        let store =
            self.known.dialer.home.as_ref().filter(|home| home.routes.is_some())?.location.0;
        let asked = async { ask(&self.store_connection(store).await?).await };
        Some((store, self.known.timer.until(now() + ASK_MAX, asked).await?.ok()?))
    }

    /// Asks for the list of stores, unless that was done just now.
    #[compiled_once(?Send)]
    pub(crate) async fn learn_stores(&self) {
        if self.known.stores_asked.get().is_some_and(|asked| asked.elapsed() < STORES_EVERY) {
            return;
        }
        self.known.stores_asked.set(Some(now()));
        let ask = async |connection: &Connection| connection.ask(&admin::Stores).await;
        let answers = match self.ask_own_store(ask).await {
            Some(answer) => vec![answer],
            None => self.ask_around(ask, |_| true).await.unwrap_or_default(),
        };
        if answers.is_empty() && self.known.dialer.home.is_none() {
            self.learn_stores_from_seeds().await;
        }
        let mut stores = self.known.stores.borrow_mut();
        for record in answers.into_iter().flat_map(|(_, records)| records) {
            stores.note(record);
        }
    }

    /// The same beside the calls.
    pub(crate) fn learn_stores_soon(&self) {
        let cluster = self.clone();
        drop(spawn(async move { cluster.learn_stores().await }));
    }

    /// Asks a store, now and then and beside the calls, on which cores its regions are.
    pub(crate) fn learn_cores(&self, store: StoreId, region: RegionId) {
        if !self.known.stores.borrow_mut().try_begin_refresh(store, region) {
            return;
        }
        // The traffic class of the call that raised the question has a connection already.
        let (cluster, scope) = (self.clone(), Scope::new(Scope::traffic_class()));
        drop(spawn(async move {
            let asked = pin!(async { regions_of(&cluster.store_connection(store).await?).await });
            let asked = scope.run(asked);
            let regions = cluster.known.timer.until(now() + ASK_MAX, asked).await;
            if let Some(Ok(regions)) = regions {
                cluster.known.stores.borrow_mut().note_cores(store, &regions);
            }
        }));
    }
}

#[doc(hidden)]
impl Cluster {
    /// Whether the client is of a user who is no administrator.
    pub fn may_have_limit(&self) -> bool {
        self.is_confined()
    }

    /// While this is set, the time in which stores answer `serverBusy` does not count towards a
    /// call's timeout. It is for bulk work of a user who has a limit.
    pub fn set_waits_for_limit(&self, waits: bool) {
        self.known.waits_for_limit.set(waits);
    }

    /// See [`Self::set_waits_for_limit`].
    pub fn waits_for_limit(&self) -> bool {
        self.known.waits_for_limit.get()
    }
}
