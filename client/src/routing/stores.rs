//! Questions that any store can answer, and keeping the list of stores up to date.

use super::Router;
use crate::{Error, StoreId};
use futures_util::{StreamExt as _, stream};
use pinion_capnp::{Client as Connection, ClientError, StoreRecord, admin};
use pinion_runtime::cold::{ColdBuffer as _, join_all};
use pinion_runtime::{compiled_once, now, spawn};
use std::fmt::Display;
use std::time::Duration;

/// How long one store may take to answer a question that any store could answer.
pub(super) const ASK_MAX: Duration = Duration::from_secs(1);
/// Stores that are asked such a question at the same time.
const ASKED_MAX: usize = 8;
/// The shortest time between two requests for the list of stores.
const STORES_EVERY: Duration = Duration::from_millis(500);
/// How long after a store has said that it stops no call is sent to it.
const LEAVES_WITHIN: Duration = Duration::from_secs(1);

impl Router {
    /// Asks all stores that can be reached, however far away they are. Fails if none answers.
    pub(super) async fn ask_all<T: 'static>(
        &self,
        ask: impl AsyncFn(&Connection) -> Result<T, ClientError>,
    ) -> Result<Vec<(StoreId, T)>, ClientError> {
        let stores = self.inner.stores.borrow().stores();
        let one = async |store: StoreId| {
            let connection = self.store_connection(store).await?;
            let answer = self.timer().until(now() + ASK_MAX, ask(&connection)).await;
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

    /// Asks the stores until one answer is enough, and returns the answers so far. Fails if none
    /// answers in time.
    pub(crate) async fn ask_around<T: 'static>(
        &self,
        ask: impl AsyncFn(&Connection) -> Result<T, ClientError>,
        is_enough: impl Fn(&T) -> bool,
    ) -> Result<Vec<(StoreId, T)>, ClientError> {
        let stores = self.inner.stores.borrow().stores();
        let mut answers = Answers::default();
        for some in stores.chunks(ASKED_MAX) {
            let one = async |store: StoreId| {
                let asked = async { ask(&self.store_connection(store).await?).await };
                let answer = self.timer().until(now() + ASK_MAX, asked).await;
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
            self.inner.dialer.home.as_ref().filter(|home| home.routes.is_some())?.location.0;
        let asked = async { ask(&self.store_connection(store).await?).await };
        Some((store, self.timer().until(now() + ASK_MAX, asked).await?.ok()?))
    }

    /// Asks for the list of stores, unless that was done just now.
    #[compiled_once(?Send)]
    pub(crate) async fn learn_stores(&self) {
        if self.inner.stores_asked.get().is_some_and(|asked| asked.elapsed() < STORES_EVERY) {
            return;
        }
        self.inner.stores_asked.set(Some(now()));
        let ask = async |connection: &Connection| connection.ask(&admin::Stores).await;
        let answers = match self.ask_own_store(ask).await {
            Some(answer) => vec![answer],
            None => self.ask_around(ask, |_| true).await.unwrap_or_default(),
        };
        if answers.is_empty() && self.inner.dialer.home.is_none() && !self.pool.is_patient() {
            self.learn_stores_from_seeds().await;
        }
        let mut stores = self.inner.stores.borrow_mut();
        for record in answers.into_iter().flat_map(|(_, records)| records) {
            stores.note(record);
        }
    }

    /// The same in the background.
    pub(crate) fn learn_stores_soon(&self) {
        let router = self.clone();
        drop(spawn(async move { router.learn_stores().await }));
    }

    /// The largest message that all reachable stores take, in bytes.
    pub(crate) async fn message_bytes_max(&self) -> Result<Option<usize>, Error> {
        let ask = async |connection: &Connection| connection.message_bytes_max().await;
        let answers = self.ask_all(ask).await.map_err(Error::Failed)?;
        Ok(answers.into_iter().map(|(_, bytes)| bytes).min())
    }

    /// The cluster's stores, in order of their ids, whether or not they can be reached.
    pub(crate) async fn stores(&self) -> Result<Vec<StoreRecord>, Error> {
        let ask = async |connection: &Connection| connection.ask(&admin::Stores).await;
        let answers = self.ask_all(ask).await.map_err(Error::Failed)?;
        let mut stores = self.inner.stores.borrow_mut();
        for record in answers.into_iter().flat_map(|(_, records)| records) {
            stores.note(record);
        }
        Ok(stores.records())
    }

    /// Notes that a store has said that it stops.
    pub(crate) fn note_leaving(&self, store: StoreId) {
        self.inner.leaving.borrow_mut().insert(store, now());
    }

    /// Whether a store said so a short while ago. A call that is sent to it now could be cut off
    /// without an answer.
    pub(crate) fn is_leaving(&self, store: StoreId) -> bool {
        self.inner.leaving.borrow().get(&store).is_some_and(|told| told.elapsed() < LEAVES_WITHIN)
    }

    /// A store that has started since it said that it stops takes calls again.
    pub(super) fn note_uptime(&self, store: StoreId, uptime: Duration) {
        self.inner.leaving.borrow_mut().retain(|id, told| *id != store || told.elapsed() <= uptime);
    }

    /// Reports that calls leave a store. A store's own client is silent: its probes report the
    /// same.
    #[cold]
    pub(crate) fn note_failover(&self, store: StoreId, why: &dyn Display) {
        if self.own_store().is_none() {
            self.inner.failovers.report(store, why);
        }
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
