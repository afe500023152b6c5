//! One try of a call at a region's leader, and what its outcome means.

use super::retry::DOUBT_AFTER;
use super::{Calls, Retry};
use crate::Error;
use crate::routing::{Entry, Failure, Pause};
use futures_util::FutureExt as _;
use pinion_capnp::client::scope::Scope;
use pinion_capnp::{Client as Connection, ClientError, Refusal};
use pinion_runtime::now;
use pinion_types::{Region, StoreId};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::time::Duration;

/// After so many tries that reached nobody, the region is looked up anew.
const UNREACHED_MAX: u32 = 4;

impl Calls {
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
                self.router().learn_cores(store, entry.region.id);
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
            self.router().forget_region(entry);
            return Err(Failure::Again(
                Refusal::RegionNotFound(entry.region.id).into(),
                Pause::Growing,
            ));
        };
        if self.router().is_leaving(store) {
            entry.is_not_leader(store);
            return Err(Failure::Again(
                Refusal::ShuttingDown.into(),
                self.router().pause_for_leader(entry),
            ));
        }
        let is_write_in_time = is_write && now() < retry.deadline;
        let (address, connection) = match self.router().connection(store, entry.region.id).await {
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
    pub(super) fn judge_try(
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

    /// Waits for the answer of a call that is sent. If the answer is late, later calls ask other
    /// members. A write goes on waiting, because it must not be sent twice.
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
        let begun = now();
        let mut doubt_at = retry.doubt_at(begun);
        loop {
            let answers = entry.answers();
            if let Some(answer) = self.router().timer().until(doubt_at, call.as_mut()).await {
                retry.answered();
                // A connection whose rights have changed takes no call, and stays while one waits.
                if matches!(answer, Err(ClientError::Overloaded(_) | ClientError::RightsChanged))
                    && let Some(address) = address
                {
                    self.router().forget_connection(store, address);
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
        if let Some(address) = address {
            self.router().doubt_connection(store, address);
        }
        self.router().note_failover(store, &ClientError::TimedOut(begun.elapsed()));
        let answer = match is_write {
            true => self.router().timer().until(retry.deadline, call).await,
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
            self.router().cache().avoid(store);
            self.router().note_failover(store, &error);
        } else if entry.leader().is_none() && now() >= retry.deadline {
            // The next call would begin with the same member, and have no time for another.
            entry.guess_after(store);
        }
        if retry.tries % UNREACHED_MAX == UNREACHED_MAX - 1 {
            self.router().forget_region(entry);
        }
        // It may have come back at another address.
        self.router().learn_stores_soon();
        Failure::Again(error, self.router().pause_for_leader(entry))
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
            self.router().note_failover(store, &error);
        }
        if is_write && error.may_be_done() {
            return Failure::Final(Error::Undetermined(error));
        }
        match error {
            ClientError::Refused(refused) => self.judge_refusal(entry, store, refused),
            ClientError::TooManyCalls(_)
            | ClientError::Overloaded(_)
            | ClientError::RightsChanged => Failure::Again(error, Pause::Growing),
            _ if is_lost => Failure::Again(error, self.router().pause_for_leader(entry)),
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
                    None => self.router().pause_for_leader(entry),
                }
            }
            Refusal::CutOff => {
                entry.is_not_leader(store);
                self.router().pause_for_leader(entry)
            }
            Refusal::EpochNotMatch { current } => self.learn_regions(entry, store, current),
            // The region has changed its bounds. A lookup finds the new one at once.
            Refusal::KeyNotInRegion { .. } => {
                self.router().forget_region(entry);
                Pause::None
            }
            // The region is moving or merging, so the next lookup may be wrong as well.
            Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::StoreNotMatch { .. } => {
                self.router().forget_region(entry);
                Pause::Growing
            }
            Refusal::ServerBusy { retry_after } => self.pause_for_busy(*retry_after, false),
            Refusal::RateLimited { retry_after } => self.pause_for_busy(*retry_after, true),
            Refusal::ShuttingDown => {
                self.router().note_leaving(store);
                self.router().note_failover(store, &refused);
                entry.is_not_leader(store);
                self.router().pause_for_leader(entry)
            }
            // A write that may be done has ended above, so another try does no harm.
            Refusal::StaleCommand | Refusal::TimedOut | Refusal::Undetermined => Pause::Growing,
            _ => return Failure::Final(Error::Refused(refused)),
        };
        Failure::Again(refused.into(), pause)
    }

    /// Counts a `serverBusy`, and returns the pause after it.
    pub(super) fn pause_for_busy(&self, retry_after: Duration, is_rate_limited: bool) -> Pause {
        self.inner.common.busy.update(|count| count + 1);
        self.inner.common.was_limited.set(is_rate_limited);
        if self.waits_for_limit() {
            Pause::ForLimit(retry_after)
        } else {
            Pause::AtLeast(retry_after)
        }
    }

    /// Caches the regions that a refusal names. A store that knows only an older epoch than the
    /// client is no longer the leader.
    fn learn_regions(&self, entry: &Rc<Entry>, store: StoreId, current: &[Region]) -> Pause {
        if current.is_empty() {
            // A user with prefixes is not shown a region that has lost all of its keys.
            self.router().forget_region(entry);
        }
        let before = entry.region.epoch;
        let is_news = current.iter().any(|region| before.version < region.epoch.version);
        if !is_news {
            entry.is_not_leader(store);
            return Pause::Growing;
        }
        for region in current {
            let leader = region.peer_on(store).map(|_| store);
            self.router().note_region(region.clone(), leader);
        }
        Pause::None
    }
}
