//! The gets of one turn share a `getEach` for each core.
//!
//! A call costs client and store more than the lookup of a key does. The store skips each key that
//! it would have to wait for, so no get delays another one. If the store does not answer, that is
//! the first try of all the gets.

use super::{Core, End, while_in_time};
use crate::Error;
use crate::cache::Entry;
use crate::cluster::Cluster;
use crate::retry::{Failure, Pause, Retry};
use crate::windows::{Admitted, Beginning};
use bytes::Bytes;
use pinion_capnp::ClientError;
use pinion_capnp::client::SharingBackoff;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::txn::{Found, KeysAt};
use pinion_runtime::{Instant, now, spawn};
use pinion_txn::Key;
use pinion_types::{Refusal, Timestamp};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

/// A read of a few keys at one timestamp. Any thread may have it.
#[doc(hidden)]
pub struct Read {
    /// Each key, and its version once that is known.
    pub(in crate::txn) slots: Vec<(Key, Option<Found>)>,
    pub(in crate::txn) at: Timestamp,
    /// How long it may take, where there is no `deadline`.
    pub(in crate::txn) timeout: Duration,
    pub(in crate::txn) deadline: Option<Instant>,
    /// When its time ends in either case, once it has begun.
    pub(in crate::txn) ends_at: Option<Instant>,
    pub(in crate::txn) lock_wait: Duration,
    /// The window that must admit it. `None` if its work has begun.
    pub(in crate::txn) beginning: Option<Beginning>,
    was_listed: bool,
}

/// Why the first tries of some keys have failed, with the places of the keys.
#[doc(hidden)]
#[derive(Default)]
pub struct Failures(pub(in crate::txn) Vec<(usize, Failure)>);

/// Goes on with a read that its window has admitted or refused.
type AfterWait = Box<dyn FnOnce(&Cluster, Read, Result<Admitted, Failures>)>;

/// What becomes of a get that stays alone in its list.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::txn) enum Lone {
    Sent,
    /// Its caller makes a call that is never skipped, and has no other cost of that.
    HandedBack,
}

/// The lists that have not left yet.
#[derive(Default)]
pub(in crate::txn) struct Gets {
    unsent: RefCell<Vec<List>>,
    pub(in crate::txn) backoff: SharingBackoff,
}

struct List {
    to: (Core, TrafficClass),
    gets: Vec<(Key, Timestamp)>,
    parts: Vec<Part>,
}

/// One key of a row.
struct Part {
    row: Rc<Row>,
    place: usize,
    entry: Rc<Entry>,
}

struct Row<E: ?Sized = dyn End<(Read, Failures)>> {
    /// `None` once it has ended.
    state: RefCell<Option<(Read, Failures)>>,
    /// Its parts without an answer.
    open: Cell<usize>,
    deadline: Instant,
    lone: Lone,
    end: E,
}

impl Read {
    /// Up to so many keys join the gets of other transactions. More keys fill calls of their own.
    pub const KEYS_MAX: usize = 8;

    /// The read of a snapshot that has no transaction.
    pub fn new(keys: impl IntoIterator<Item = Key>, at: Timestamp, deadline: Instant) -> Self {
        let options = crate::TxnOptions::default();
        Self {
            deadline: Some(deadline),
            beginning: Some(Beginning::Read),
            ..Self::of(keys.into_iter().map(|key| (key, None)).collect(), at, &options)
        }
    }

    pub(in crate::txn) fn of(
        slots: Vec<(Key, Option<Found>)>,
        at: Timestamp,
        options: &crate::TxnOptions,
    ) -> Self {
        Self {
            slots,
            at,
            timeout: options.timeout,
            deadline: None,
            ends_at: None,
            lock_wait: options.lock_wait,
            beginning: None,
            was_listed: false,
        }
    }

    /// Whether all keys have their versions.
    pub fn is_complete(&self) -> bool {
        self.slots.iter().all(|(_, found)| found.is_some())
    }

    /// Whether its deadline had passed before a list could take it.
    pub fn is_late(&self) -> bool {
        !self.was_listed && self.ends_at.is_some_and(|end| now() >= end)
    }

    /// Whether a list has taken it. Another list would skip the same keys.
    pub fn was_listed(&self) -> bool {
        self.was_listed
    }

    /// Takes the versions of the keys at these places, if all of them are known.
    pub fn take_found_in(&mut self, places: Range<usize>) -> Option<Vec<Found>> {
        let slots: &mut [(Key, Option<Found>)] = &mut self.slots[places];
        let is_complete: bool = slots.iter().all(|(_, found)| found.is_some());
        is_complete.then(|| slots.iter_mut().map(|it| it.1.take().unwrap_or_default()).collect())
    }

    pub(crate) fn into_values(self) -> impl Iterator<Item = Option<Bytes>> {
        self.slots.into_iter().map(|(_, found)| found?.value)
    }

    /// The timestamp of its snapshot.
    pub fn read_ts(&self) -> Timestamp {
        self.at
    }

    /// Its keys.
    pub fn keys(&self) -> impl ExactSizeIterator<Item = &Key> {
        self.slots.iter().map(|(key, _)| key)
    }

    /// The same, for another route.
    pub fn into_keys(self) -> Vec<Key> {
        self.slots.into_iter().map(|(key, _)| key).collect()
    }
}

impl Row {
    fn note(&self, change: impl FnOnce(&mut Read, &mut Failures)) {
        if let Some((read, failures)) = &mut *self.state.borrow_mut() {
            change(read, failures);
        }
    }

    /// Counts the end of a part.
    fn close_part(&self) {
        if self.open.replace(self.open.get() - 1) == 1 {
            self.finish();
        }
    }

    fn finish(&self) {
        if let Some(state) = self.state.take() {
            self.end.call(state);
        }
    }

    /// Ends the row if it is late. Returns its deadline if it goes on.
    fn end_if_late(&self, now: Instant) -> Option<Instant> {
        if now < self.deadline {
            return self.state.borrow().is_some().then_some(self.deadline);
        }
        self.note(|read, failures| {
            let late = Failure::Again(ClientError::TimedOut(read.timeout), Pause::None);
            let open = read.slots.iter().enumerate().filter(|(_, (_, found))| found.is_none());
            failures.0.extend(open.map(|(place, _)| (place, late.clone())));
        });
        self.finish();
        None
    }
}

impl Cluster {
    /// Reads keys in lists, once their window has room. `end` gets the read with what was found.
    #[doc(hidden)]
    pub fn list_read(&self, mut read: Read, end: impl FnOnce(Read, Failures) + 'static) {
        let begun: Instant = now();
        let deadline: Instant = read.deadline.unwrap_or(begun + read.timeout);
        read.ends_at = Some(deadline);
        let first: Option<usize> = read.slots.iter().position(|(_, found)| found.is_none());
        let (admitted, beginning) = match read.beginning.take().zip(first) {
            _ if begun >= deadline => return end(read, Failures::default()),
            Some((it, first)) => {
                (self.admit_key_at_once(&read.slots[first].0, it), Some((it, first)))
            }
            None => (Some(Admitted::default()), None),
        };
        let list = move |cluster: &Self, read: Read, admitted: Result<Admitted, Failures>| {
            match admitted {
                Err(failures) => end(read, failures),
                Ok(admitted) => {
                    cluster.list_gets(read, (deadline, Lone::Sent), move |(read, failures)| {
                        match read.is_complete() {
                            true => admitted.answer(deadline.since(begun)),
                            false => drop(admitted),
                        }
                        end(read, failures);
                    });
                }
            }
        };
        match (admitted, beginning) {
            (None, Some(at)) => self.list_after_wait(read, (at, deadline), Box::new(list)),
            (admitted, _) => list(self, read, Ok(admitted.unwrap_or_default())),
        }
    }

    /// Waits in the window of the key at a place. The task is far smaller than that of a read.
    fn list_after_wait(
        &self,
        read: Read,
        ((beginning, place), deadline): ((Beginning, usize), Instant),
        list: AfterWait,
    ) {
        let cluster: Self = self.clone();
        let scope: Scope = Scope::new(Scope::traffic_class());
        spawn(async move {
            let waiting = pin!(async {
                let entry = cluster.known.cache.borrow().find(read.slots[place].0.stored());
                let admitted: Result<Admitted, Error> = match entry {
                    Some(it) => {
                        cluster.admit(&it, beginning, &Retry::until(read.timeout, deadline)).await
                    }
                    None => Ok(Admitted::default()),
                };
                list(
                    &cluster,
                    read,
                    admitted.map_err(|it| Failures(vec![(place, Failure::Final(it))])),
                );
            });
            scope.run(waiting).await;
        });
    }

    /// The same for a read that is admitted.
    pub(in crate::txn) fn list_gets(
        &self,
        read: Read,
        (deadline, lone): (Instant, Lone),
        end: impl FnOnce((Read, Failures)) + 'static,
    ) {
        let state = RefCell::new(Some((read, Failures::default())));
        let end = Cell::new(Some(end));
        self.add_get_row(&(Rc::new(Row { state, open: Cell::new(1), deadline, lone, end }) as _));
    }

    fn add_get_row(&self, row: &Rc<Row>) {
        // A list takes a lane of small messages.
        let lane: Option<TrafficClass> = match Scope::traffic_class() {
            TrafficClass::Bulk => None,
            TrafficClass::Light => Some(TrafficClass::Light),
            _ => Some(TrafficClass::Shared),
        };
        row.note(|read, _| {
            for (place, (key, _)) in read.slots.iter().enumerate().filter(|it| it.1.1.is_none()) {
                let entry: Option<Rc<Entry>> = self.known.cache.borrow().find(key.stored());
                let Some((core, entry)) = entry.and_then(|it| Some((self.leading_core(&it)?, it)))
                else {
                    continue;
                };
                self.release_cleanup_of(core, key);
                if let Some(lane) = lane.filter(|_| self.txn_lists.gets.backoff.may_share()) {
                    let part = Part { row: row.clone(), place, entry };
                    self.add_get((core, lane), (key.clone(), read.at), part);
                    row.open.update(|open| open + 1);
                    read.was_listed = true;
                }
            }
        });
        row.close_part();
    }

    fn add_get(&self, to: (Core, TrafficClass), get: (Key, Timestamp), part: Part) {
        let mut unsent = self.txn_lists.gets.unsent.borrow_mut();
        let open = unsent.iter().rposition(|it| it.to == to && it.gets.len() < KeysAt::COUNT_MAX);
        let list: &mut List = match open {
            Some(place) => &mut unsent[place],
            None => {
                spawn(self.clone().send_gets());
                unsent.push_mut(List { to, gets: Vec::new(), parts: Vec::new() })
            }
        };
        list.gets.push(get);
        list.parts.push(part);
    }

    /// Sends the oldest list. Each list has started one such task.
    async fn send_gets(self) {
        let List { to: ((store, _), lane), gets, parts } =
            self.txn_lists.gets.unsent.borrow_mut().remove(0);
        if let [only] = parts.as_slice()
            && only.row.lone == Lone::HandedBack
        {
            return only.row.close_part();
        }
        let first: &Rc<Entry> = &parts[0].entry;
        let deadline: Instant = parts.iter().fold(now(), |last, it| last.max(it.row.deadline));
        let retry: Retry = Retry::until(self.options.call_timeout, deadline);
        let header = self.txn_header(first, &retry, Duration::ZERO);
        let asking = pin!(self.try_txn(first, &retry, header, KeysAt(gets)));
        let mut asking = pin!(Scope::new(lane).run(asking));
        let end_late = |now: Instant| parts.iter().filter_map(|it| it.row.end_if_late(now)).min();
        let answer = match while_in_time(&self.known.timer, asking.as_mut(), end_late).await {
            Some(answer) => answer,
            // The call still judges its leader.
            None => asking.await,
        };
        let mut found = match answer {
            Ok(Ok(found)) => self.note_skipped(parts.len(), found),
            // The refusal may be about the one region that the call names.
            Err(Failure::Again(ClientError::Refused(why), _))
                if !matches!(why, Refusal::ServerBusy { .. } | Refusal::RateLimited { .. }) =>
            {
                Vec::new()
            }
            Err(Failure::Again(why, pause)) => {
                for Part { row, place, entry } in &parts {
                    if !matches!(why, ClientError::Refused(_)) {
                        entry.is_not_leader(store);
                    }
                    let failure: Failure =
                        Failure::Again(why.clone(), self.pause_of(&pause, entry));
                    row.note(|_, failures| failures.0.push((*place, failure)));
                }
                Vec::new()
            }
            // A refusal may be about a single key.
            Ok(Err(_)) | Err(Failure::Final(_)) => self.note_skipped(parts.len(), Vec::new()),
        }
        .into_iter();
        for Part { row, place, .. } in &parts {
            let found: Option<Found> = found.next().flatten();
            row.note(|read, _| read.slots[*place].1 = found);
            row.close_part();
        }
    }

    fn note_skipped(&self, asked: usize, found: Vec<Option<Found>>) -> Vec<Option<Found>> {
        self.txn_lists.gets.backoff.note_outcome(asked, found.iter().flatten().count());
        found
    }

    /// The pause of a region after the failure of a list, which may have named another region.
    pub(super) fn pause_of(&self, pause: &Pause, entry: &Rc<Entry>) -> Pause {
        match pause {
            Pause::ForLeader(_) => self.pause_for_leader(entry),
            pause => pause.clone(),
        }
    }
}
