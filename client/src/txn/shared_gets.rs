//! Gets that start at the same moment share one call for each region.
//!
//! One answer of the oracle begins many transactions, and all of them read next. A call costs
//! client and store more than the lookup of a key does. So a get lets the other ready tasks run
//! once, and gets for the same region join it. The call leaves right after that, without a timer.
//!
//! The store skips each key that it would have to wait for, so no get delays another one. A skipped
//! get makes a call of its own. If the shared call fails, that is the first try of all its gets.

use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::{Failure, Pause, Retry};
use futures_channel::oneshot;
use pinion_capnp::ClientError;
use pinion_capnp::txn::{Found, KeysAt};
use pinion_runtime::{Instant, after_ready_tasks, spawn};
use pinion_txn::Key;
use pinion_types::{RegionId, Timestamp};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// A shared call is in vain if the store skips more than this percentage of its keys. Each skipped
/// get has lost a round trip.
const SKIPPED_PERCENT_MAX: usize = 25;
/// Gets that make their own calls after a shared call in vain, at most. Too small: more gets of
/// keys on disk take two round trips. Too large: sharing begins late when it pays again.
const PAUSE_MAX: u32 = 4095;

/// The gets that were not sent yet.
#[derive(Default)]
pub(crate) struct SharedGets {
    unsent: RefCell<Vec<Group>>,
    /// How many of the next gets do not share, and how many will not after the next call in vain.
    pause: Cell<u32>,
    backoff: Cell<u32>,
}

/// Gets for one region.
struct Group {
    region: RegionId,
    gets: Vec<(Key, Timestamp)>,
    callers: Vec<Caller>,
    /// The latest deadline of the callers.
    deadline: Instant,
}

/// Takes what a get has found, or why it should try again. Dropping it says that it was skipped.
type Caller = oneshot::Sender<Result<Found, (ClientError, Pause)>>;

impl SharedGets {
    /// Adds a get to its region's group. Returns how many gets the group has now.
    fn join(
        &self,
        region: RegionId,
        get: (Key, Timestamp),
        caller: Caller,
        deadline: Instant,
    ) -> usize {
        let mut unsent = self.unsent.borrow_mut();
        let Some(group) = unsent.iter_mut().find(|group| group.region == region) else {
            unsent.push(Group { region, gets: vec![get], callers: vec![caller], deadline });
            return 1;
        };
        group.gets.push(get);
        group.callers.push(caller);
        group.deadline = group.deadline.max(deadline);
        group.gets.len()
    }

    /// Takes a region's group if the number of its gets is wanted.
    fn take(&self, region: RegionId, is_wanted: impl Fn(usize) -> bool) -> Option<Group> {
        let mut unsent = self.unsent.borrow_mut();
        let place = unsent.iter().position(|group| group.region == region)?;
        is_wanted(unsent[place].gets.len()).then(|| unsent.swap_remove(place))
    }

    /// Counts a get, and says whether it shares a call.
    fn may_share(&self) -> bool {
        self.pause.replace(self.pause.get().saturating_sub(1)) == 0
    }

    /// Notes the outcome of a shared call. The pause doubles with each call in vain. Calls that
    /// were under way when a pause began do not count.
    fn note_outcome(&self, asked: usize, answered: usize) {
        if self.pause.get() > 0 {
            return;
        }
        if asked.saturating_sub(answered) * 100 > asked * SKIPPED_PERCENT_MAX {
            self.pause.set(self.backoff.get());
            self.backoff.update(|backoff| (backoff * 2 + 1).min(PAUSE_MAX));
        } else {
            self.backoff.update(|backoff| backoff / 2);
        }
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
        let (shared, region) = (&self.shared_gets, entry.region.id);
        if !shared.may_share() {
            return Ok(None);
        }
        let (caller, answer) = oneshot::channel();
        // A task sends the call: a caller's future may be dropped, or not polled for a long time.
        match shared.join(region, get, caller, retry.deadline) {
            1 => {
                after_ready_tasks().await;
                drop(shared.take(region, |count| count == 1));
            }
            2 => drop(spawn(self.clone().send_group(entry.clone(), None))),
            KeysAt::COUNT_MAX => {
                let full = shared.take(region, |_| true);
                drop(spawn(self.clone().send_group(entry.clone(), full)));
            }
            _ => {}
        }
        match self.known.watch.until(retry.deadline, answer).await {
            Some(answer) => {
                answer.ok().transpose().map_err(|(why, pause)| Failure::Again(why, pause))
            }
            None => Err(Failure::Again(ClientError::TimedOut(retry.timeout), Pause::None)),
        }
    }

    /// Sends a full group, or the region's present one, and answers its callers.
    async fn send_group(self, entry: Rc<Entry>, full: Option<Group>) {
        let group = full.or_else(|| self.shared_gets.take(entry.region.id, |count| count > 1));
        let Some(Group { gets, callers, deadline, .. }) = group else { return };
        let retry = Retry::until(self.options.call_timeout, deadline);
        let header = self.txn_header(&entry, &retry, Duration::ZERO);
        // Some callers may be gone, so sending to them may fail.
        let answers = match self.try_txn(&entry, &retry, header, KeysAt(gets)).await {
            Ok(Ok(answers)) => answers,
            Err(Failure::Again(why, pause)) => {
                for caller in callers {
                    drop(caller.send(Err((why.clone(), pause))));
                }
                return;
            }
            // An older store does not know the call. A refusal may be about a single key.
            Ok(Err(_)) | Err(Failure::Final(_)) => Vec::new(),
        };
        self.shared_gets.note_outcome(callers.len(), answers.iter().flatten().count());
        for (caller, found) in callers.into_iter().zip(answers) {
            if let Some(found) = found {
                drop(caller.send(Ok(found)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many gets make their own calls from now on.
    fn paused(shared: &SharedGets) -> usize {
        std::iter::repeat_with(|| shared.may_share()).take_while(|may| !may).count()
    }

    #[test]
    fn the_pause_grows_with_calls_in_vain_and_shrinks_with_others() {
        let shared = SharedGets::default();
        let after = |answered| {
            shared.note_outcome(8, answered);
            paused(&shared)
        };
        assert_eq!([5, 5, 5, 5].map(after), [0, 1, 3, 7]);
        assert_eq!([6, 8, 0].map(after), [0, 0, 3]);
        assert_eq!([0; 20].map(after).last(), Some(&(PAUSE_MAX as usize)));
    }

    #[test]
    fn calls_that_are_in_vain_together_make_a_short_pause() {
        let shared = SharedGets::default();
        (0..20).for_each(|_| shared.note_outcome(8, 0));
        assert_eq!(paused(&shared), 1);
    }
}
