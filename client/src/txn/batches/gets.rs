//! The gets of one turn share a `getEach` for each core.
//!
//! A call costs client and store more than the lookup of a key does. The store skips each key that
//! it would have to wait for, so no get delays another one. If the store does not answer, that is
//! the first try of all the gets.

use super::End;
use crate::call::{
    Admitted, Batch, Beginning, Departure, Destination, Judge, Kind, Reply, Retry, Unfinished,
};
use crate::routing::{Entry, Failure, Pause};
use crate::txn::{TxnClient, TxnOptions};
use bytes::Bytes;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::txn::{Found, InRegion, KeysAt};
use pinion_capnp::{Client as Connection, ClientError};
use pinion_runtime::{Instant, now, spawn};
use pinion_txn::Key;
use pinion_types::Timestamp;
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
    was_batched: bool,
}

/// Why the first tries of some keys have failed, with the indexes of the keys.
#[doc(hidden)]
#[derive(Default)]
pub struct Failures(pub(in crate::txn) Vec<(usize, Failure)>);

/// What becomes of a get that stays alone in its batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::txn) enum Lone {
    Sent,
    /// Its caller makes a call that is never skipped, and has no other cost of that.
    HandedBack,
}

/// The gets for one core.
#[derive(Default)]
struct Gets {
    gets: Vec<(Key, Timestamp)>,
    parts: Vec<Part>,
}

/// One key of a step.
struct Part {
    step: Rc<Step>,
    index: usize,
    entry: Rc<Entry>,
}

struct Step<E: ?Sized = dyn End<(Read, Failures)>> {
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
        let options = TxnOptions::default();
        Self {
            deadline: Some(deadline),
            beginning: Some(Beginning::Read),
            ..Self::of(keys.into_iter().map(|key| (key, None)).collect(), at, &options)
        }
    }

    pub(in crate::txn) fn of(
        slots: Vec<(Key, Option<Found>)>,
        at: Timestamp,
        options: &TxnOptions,
    ) -> Self {
        Self {
            slots,
            at,
            timeout: options.timeout,
            deadline: None,
            ends_at: None,
            lock_wait: options.lock_wait,
            beginning: None,
            was_batched: false,
        }
    }

    /// Whether all keys have their versions.
    pub fn is_complete(&self) -> bool {
        self.slots.iter().all(|(_, found)| found.is_some())
    }

    /// Whether its deadline had passed before a batch could take it.
    pub fn is_late(&self) -> bool {
        !self.was_batched && self.ends_at.is_some_and(|end| now() >= end)
    }

    /// Whether a batch has taken it. Another batch would skip the same keys.
    pub fn was_batched(&self) -> bool {
        self.was_batched
    }

    /// Takes the versions of the keys at these indexes, if all of them are known.
    pub fn take_found_in(&mut self, indexes: Range<usize>) -> Option<Vec<Found>> {
        let slots: &mut [(Key, Option<Found>)] = &mut self.slots[indexes];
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

impl Step {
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

    /// Ends the step if it is late. Returns its deadline if it goes on.
    fn end_if_late(&self, now: Instant) -> Option<Instant> {
        if now < self.deadline {
            return self.state.borrow().is_some().then_some(self.deadline);
        }
        self.note(|read, failures| {
            let late = Failure::Again(ClientError::TimedOut(read.timeout), Pause::None);
            let open = read.slots.iter().enumerate().filter(|(_, (_, found))| found.is_none());
            failures.0.extend(open.map(|(index, _)| (index, late.clone())));
        });
        self.finish();
        None
    }
}

impl TxnClient {
    /// Reads keys in batches, once their window has room. `end` gets the read with what was found.
    pub(crate) fn read_in_batches(
        &self,
        mut read: Read,
        end: impl FnOnce(Read, Failures) + 'static,
    ) {
        let begun: Instant = now();
        let deadline: Instant = read.deadline.unwrap_or(begun + read.timeout);
        read.ends_at = Some(deadline);
        if begun >= deadline {
            return end(read, Failures::default());
        }
        let first = read.slots.iter().position(|(_, found)| found.is_none());
        let Some((beginning, index)) = read.beginning.take().zip(first) else {
            return self.read_admitted(read, begun..deadline, Admitted::default(), end);
        };
        if let Some(admitted) = self.calls.admit_key_at_once(&read.slots[index].0, beginning) {
            return self.read_admitted(read, begun..deadline, admitted, end);
        }
        let txns = self.clone();
        let scope = Scope::new(Scope::traffic_class());
        // This task waits in the window. It is far smaller than that of a read.
        spawn(async move {
            let waiting = pin!(async {
                let entry = txns.router().cache().find(read.slots[index].0.stored());
                let admitted = match entry {
                    Some(it) => {
                        txns.calls
                            .admit(&it, beginning.into(), &Retry::until(read.timeout, deadline))
                            .await
                    }
                    None => Ok(Admitted::default()),
                };
                match admitted {
                    Ok(admitted) => txns.read_admitted(read, begun..deadline, admitted, end),
                    Err(error) => end(read, Failures(vec![(index, Failure::Final(error))])),
                }
            });
            scope.run(waiting).await;
        });
    }

    fn read_admitted(
        &self,
        read: Read,
        time: Range<Instant>,
        admitted: Admitted,
        end: impl FnOnce(Read, Failures) + 'static,
    ) {
        self.get_in_batches(read, (time.end, Lone::Sent), move |(read, failures)| {
            if read.is_complete() {
                admitted.answer(time.end.since(time.start));
            } else {
                drop(admitted);
            }
            end(read, failures);
        });
    }

    /// Like [`Self::read_in_batches`], for a read whose caller deals with the window.
    pub(in crate::txn) fn get_in_batches(
        &self,
        read: Read,
        (deadline, lone): (Instant, Lone),
        end: impl FnOnce((Read, Failures)) + 'static,
    ) {
        let state = RefCell::new(Some((read, Failures::default())));
        let end = Cell::new(Some(end));
        self.add_get_step(&(Rc::new(Step { state, open: Cell::new(1), deadline, lone, end }) as _));
    }

    fn add_get_step(&self, step: &Rc<Step>) {
        // A batch takes a class of small messages.
        let traffic_class = match Scope::traffic_class() {
            TrafficClass::Bulk => None,
            TrafficClass::Light => Some(TrafficClass::Light),
            _ => Some(TrafficClass::Shared),
        };
        step.note(|read, _| {
            for (index, (key, _)) in read.slots.iter().enumerate().filter(|it| it.1.1.is_none()) {
                let Some((core, entry)) = self.router().known_core(key.stored()) else { continue };
                self.release_cleanup_of(core, key);
                let Some(traffic_class) = traffic_class else { continue };
                let to = Destination { traffic_class, ..Destination::new(core, Kind::Reads) };
                let takes = |batch: &Gets| batch.gets.len() < KeysAt::COUNT_MAX;
                if let Some(mut batch) =
                    self.calls.open_batch(self, to, takes, || Some(Gets::default()))
                {
                    batch.gets.push((key.clone(), read.at));
                    batch.parts.push(Part { step: step.clone(), index, entry });
                    step.open.update(|open| open + 1);
                    read.was_batched = true;
                }
            }
        });
        step.close_part();
    }

    /// Tries a batch of gets once. Returns the reply to each, if there is an answer.
    pub(in crate::txn) async fn try_gets(
        &self,
        departure: Departure<'_>,
        gets: Vec<(Key, Timestamp)>,
        end_late: impl FnMut(Instant, &Failure) -> Option<Instant>,
    ) -> (impl Iterator<Item = Reply<Found>>, Judge<'_>) {
        let send = async |connection: &Connection, entry: &Entry, retry: &Retry| {
            let header = self.txn_header(entry, retry, Duration::ZERO);
            connection.ask_txn(&InRegion { header, command: KeysAt(gets) }).await
        };
        let (answer, judge) = self.calls.try_batch(departure, send, end_late).await;
        // The refusal of a transaction may be about a single key.
        let found = answer.and_then(Result::ok).unwrap_or_default();
        (found.into_iter().map(|found| found.map_or(Reply::Skipped, Reply::Done)), judge)
    }
}

impl Batch for Gets {
    type Owner = TxnClient;

    async fn send(self, txns: &TxnClient, to: Destination) {
        let Self { gets, parts } = self;
        if let [only] = parts.as_slice()
            && only.step.lone == Lone::HandedBack
        {
            return only.step.close_part();
        }
        let departure =
            Departure::new(to).with(parts.iter().map(|it| (&it.entry, it.step.deadline)));
        let end_late =
            |time, _: &Failure| parts.iter().filter_map(|it| it.step.end_if_late(time)).min();
        let (mut replies, mut judge) = txns.try_gets(departure, gets, end_late).await;
        for Part { step, index, entry } in &parts {
            match judge.verdict(entry, replies.next()) {
                Ok(found) => step.note(|read, _| read.slots[*index].1 = Some(found)),
                Err(Unfinished::Failed(failure @ Failure::Again(..))) => {
                    step.note(|_, failures| failures.0.push((*index, failure)));
                }
                Err(_) => {}
            }
            step.close_part();
        }
    }
}
