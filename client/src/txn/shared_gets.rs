//! Gets that start at the same moment share one call for each core.
//!
//! One answer of the oracle begins many transactions, and all of them read next. A call costs
//! client and store more than the lookup of a key does. So a get lets the other ready tasks run
//! once, and gets for the same core join it. The call leaves right after that, without a timer.
//!
//! The store skips each key that it would have to wait for, so no get delays another one. A skipped
//! get makes a call of its own. If the store does not answer, that is the first try of all the
//! gets. An older store reads only the keys of the region that the call names.

use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::{Failure, Pause, Retry};
use futures_channel::oneshot;
use futures_util::future::join_all;
use pinion_capnp::ClientError;
use pinion_capnp::client::SharingBackoff;
use pinion_capnp::client::scope::{Lane, Scope};
use pinion_capnp::txn::{Found, KeysAt};
use pinion_runtime::{Instant, after_ready_tasks, spawn};
use pinion_txn::Key;
use pinion_types::{CoreId, Refusal, StoreId, Timestamp};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// A core of a store.
pub(super) type Core = (StoreId, CoreId);

/// The gets that were not sent yet.
#[derive(Default)]
pub(crate) struct SharedGets {
    unsent: RefCell<Vec<Group>>,
    backoff: SharingBackoff,
}

/// Gets for one core.
struct Group {
    core: Core,
    gets: Vec<(Key, Timestamp)>,
    callers: Vec<Caller>,
    /// The latest deadline of the callers.
    deadline: Instant,
}

/// Takes what a get has found, or why it should try again. Dropping it says that it was skipped.
type Caller = oneshot::Sender<Result<Found, (ClientError, Pause)>>;

impl SharedGets {
    /// Adds a get to its core's group. Returns how many gets the group has now.
    fn join(&self, core: Core, get: (Key, Timestamp), caller: Caller, deadline: Instant) -> usize {
        let mut unsent = self.unsent.borrow_mut();
        let Some(group) = unsent.iter_mut().find(|group| group.core == core) else {
            unsent.push(Group { core, gets: vec![get], callers: vec![caller], deadline });
            return 1;
        };
        group.gets.push(get);
        group.callers.push(caller);
        group.deadline = group.deadline.max(deadline);
        group.gets.len()
    }

    /// Takes a core's group if the number of its gets is wanted.
    fn take(&self, core: Core, is_wanted: impl Fn(usize) -> bool) -> Option<Group> {
        let mut unsent = self.unsent.borrow_mut();
        let place = unsent.iter().position(|group| group.core == core)?;
        is_wanted(unsent[place].gets.len()).then(|| unsent.swap_remove(place))
    }
}

impl Cluster {
    /// Reads a key with the other gets of this moment. `None` if the caller has to make its own
    /// call.
    pub(super) async fn get_shared(
        &self,
        entry: &Rc<Entry>,
        get: (Key, Timestamp),
        retry: &Retry,
    ) -> Result<Option<Found>, Failure> {
        self.held_cleanups.release_key(entry.region.id, &get.0);
        let shared = &self.shared_gets;
        // A shared call takes the lane of small messages.
        let may_share = || Scope::lane() != Lane::Bulk && shared.backoff.may_share();
        let Some(core) = self.leading_core(entry).filter(|_| may_share()) else {
            return Ok(None);
        };
        let (caller, answer) = oneshot::channel();
        // A task sends the call: a caller's future may be dropped, or not polled for a long time.
        match shared.join(core, get, caller, retry.deadline) {
            1 => {
                after_ready_tasks().await;
                drop(shared.take(core, |count| count == 1));
            }
            2 => drop(spawn(self.clone().send_group(core, entry.clone(), None))),
            KeysAt::COUNT_MAX => {
                let full = shared.take(core, |_| true);
                drop(spawn(self.clone().send_group(core, entry.clone(), full)));
            }
            _ => {}
        }
        match self.known.watch.until(retry.deadline, answer).await {
            Some(Ok(Ok(found))) => Ok(Some(found)),
            Some(Err(oneshot::Canceled)) => Ok(None),
            Some(Ok(Err((why, pause)))) => {
                if !matches!(why, ClientError::Refused(_)) {
                    entry.is_not_leader(core.0);
                }
                Err(match pause {
                    // The shared call may have named another region.
                    Pause::ForLeader(_) => Failure::Again(why, self.pause_for_leader(entry)),
                    pause => Failure::Again(why, pause),
                })
            }
            None => Err(Failure::Again(ClientError::TimedOut(retry.timeout), Pause::None)),
        }
    }

    /// Reads the numbered keys of one caller, with shared calls for each core that has them in
    /// several regions. A key gets `None` if the caller has to ask its region.
    pub(super) async fn get_by_core(
        &self,
        keys: &[(usize, Key)],
        at: Timestamp,
        retry: &Retry,
    ) -> Vec<Option<Found>> {
        let backoff = &self.shared_gets.backoff;
        let mut by_core: BTreeMap<Core, Vec<(usize, Rc<Entry>)>> = BTreeMap::new();
        for (place, (_, key)) in keys.iter().enumerate() {
            if let Some(entry) = self.known.cache.borrow().find(key.stored())
                && let Some(core) = self.leading_core(&entry)
            {
                self.held_cleanups.release_key(entry.region.id, key);
                by_core.entry(core).or_default().push((place, entry));
            }
        }
        by_core.retain(|_, gets| {
            gets.iter().any(|(_, entry)| !Rc::ptr_eq(entry, &gets[0].1)) && backoff.may_share()
        });
        let found = RefCell::new(vec![None; keys.len()]);
        let send = async |gets: &[(usize, Rc<Entry>)]| {
            let (entry, retry) = (&gets[0].1, retry.clone());
            let header = self.txn_header(entry, &retry, Duration::ZERO);
            let call = KeysAt(gets.iter().map(|(place, _)| (keys[*place].1.clone(), at)).collect());
            let answers = self.try_txn(entry, &retry, header, call).await;
            let answers = answers.ok().and_then(Result::ok).unwrap_or_default();
            backoff.note_outcome(gets.len(), answers.iter().flatten().count());
            for ((place, _), answer) in gets.iter().zip(answers) {
                found.borrow_mut()[*place] = answer;
            }
        };
        join_all(by_core.values().flat_map(|gets| gets.chunks(KeysAt::COUNT_MAX)).map(send)).await;
        found.into_inner()
    }

    /// Sends a full group, or the core's present one, and answers its callers.
    async fn send_group(self, core: Core, entry: Rc<Entry>, full: Option<Group>) {
        let group = full.or_else(|| self.shared_gets.take(core, |count| count > 1));
        let Some(Group { gets, callers, deadline, .. }) = group else { return };
        let retry = Retry::until(self.options.call_timeout, deadline);
        let header = self.txn_header(&entry, &retry, Duration::ZERO);
        // Some callers may be gone, so sending to them may fail.
        let answers = match self.try_txn(&entry, &retry, header, KeysAt(gets)).await {
            Ok(Ok(answers)) => answers,
            // The refusal may be about the one region that the call names.
            Err(Failure::Again(ClientError::Refused(why), _))
                if !matches!(why, Refusal::ServerBusy { .. }) =>
            {
                return;
            }
            Err(Failure::Again(why, pause)) => {
                for caller in callers {
                    drop(caller.send(Err((why.clone(), pause.clone()))));
                }
                return;
            }
            // An older store does not know the call. A refusal may be about a single key.
            Ok(Err(_)) | Err(Failure::Final(_)) => Vec::new(),
        };
        self.shared_gets.backoff.note_outcome(callers.len(), answers.iter().flatten().count());
        for (caller, found) in callers.into_iter().zip(answers) {
            if let Some(found) = found {
                drop(caller.send(Ok(found)));
            }
        }
    }
}
