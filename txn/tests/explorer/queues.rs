//! The crate's pessimistic locks as a part of a state.
//!
//! [`LockQueues`] can be neither copied nor compared. So a state has the calls that were made, and
//! plays them again. Two histories count as one if the queues then show the same.

use super::config::{KEY_NAMES, KEYS, bits};
use pinion_txn::Key;
use pinion_txn::lock_queue::{Acquired, LOCK_MS, LockQueues, POSITION_MS, Waiter, WriterTicket};
use pinion_types::{LockInfo, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::task::Waker;

/// The time of all calls. What was last prolonged at 0 has expired by then.
const NOW_MS: u64 = LOCK_MS;

/// A change of the queues. Writers are named by the number of their transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Acquire(Timestamp, usize),
    /// A transaction has written these keys.
    Release(Timestamp, u8),
    End(Timestamp),
    /// Nothing has come from a transaction's client for too long.
    Expire(Timestamp),
    /// Nobody who waits has asked again in time.
    ExpirePositions,
    Enter {
        writer: usize,
        key: usize,
    },
    Leave {
        writer: usize,
    },
}

/// The pessimistic locks of a region's leader.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Queues(Option<Rc<QueueHistory>>);

#[derive(Debug)]
struct QueueHistory {
    history: Vec<Event>,
    view: View,
}

/// All that later calls depend on.
#[derive(PartialEq, Eq, Hash, Debug, Default)]
struct View {
    /// By key: the transactions in the order in which they get it.
    lines: [Vec<Timestamp>; KEYS],
    /// Of those, the ones that have heard that they own it.
    told: [Vec<Timestamp>; KEYS],
    /// By writer: its key, and whether its turn has come.
    tickets: BTreeMap<usize, (usize, bool)>,
    ended: BTreeSet<Timestamp>,
}

/// The real queues after a history.
#[derive(Default)]
struct ReplayedQueues {
    queues: LockQueues,
    tickets: BTreeMap<usize, (usize, WriterTicket)>,
    ended: BTreeSet<Timestamp>,
    /// The answer to the last request for a key.
    acquired: Option<Acquired>,
}

impl Queues {
    /// Returns the answer if the event is a request for a key.
    fn add(&mut self, event: Event) -> Option<Acquired> {
        let history = [self.history(), &[event]].concat();
        let mut played = ReplayedQueues::new(&history);
        let (acquired, ended) = (played.acquired, std::mem::take(&mut played.ended));
        let has_come = |ticket: &WriterTicket| ticket.has_come(NOW_MS, Waker::noop());
        let tickets =
            played.tickets.iter().map(|(id, (key, ticket))| (*id, (*key, has_come(ticket))));
        let tickets = tickets.collect();
        let told =
            ReplayedQueues::new(&[&history[..], &[Event::ExpirePositions]].concat()).into_lines();
        let view = View { lines: played.into_lines(), told, tickets, ended };
        self.0 = (view != View::default()).then(|| Rc::new(QueueHistory { history, view }));
        acquired
    }

    /// Asks for keys in their order, up to the first that the transaction does not get.
    pub(crate) fn acquire(&mut self, start_ts: Timestamp, keys: u8) -> Acquired {
        let mut answers = bits(keys).map(|key| self.add(Event::Acquire(start_ts, key)).unwrap());
        answers.find(|answer| *answer != Acquired::Yes).unwrap_or(Acquired::Yes)
    }

    pub(crate) fn change(&mut self, event: Event) {
        let is_void = match event {
            Event::Release(start_ts, _) | Event::Expire(start_ts) => !self.has(start_ts),
            Event::Leave { writer } => self.ticket(writer).is_none(),
            Event::ExpirePositions => self.is_idle(),
            Event::Acquire(..) | Event::End(_) | Event::Enter { .. } => false,
        };
        if !is_void {
            self.add(event);
        }
    }

    /// The lock that keeps a writer from its keys. `start_ts` is that of its command.
    pub(crate) fn obstacle(
        &self,
        writer: usize,
        start_ts: Timestamp,
        keys: u8,
    ) -> Option<LockInfo> {
        let played = ReplayedQueues::new(&self.0.as_ref()?.history);
        let ticket = played.tickets.get(&writer).map(|(_, ticket)| ticket);
        let keys: Vec<Key> = bits(keys).map(key).collect();
        played.queues.obstacle(start_ts, keys.iter(), ticket, NOW_MS)
    }

    /// The key at which a writer is in line, and whether its turn has come.
    pub(crate) fn ticket(&self, writer: usize) -> Option<(usize, bool)> {
        self.0.as_ref()?.view.tickets.get(&writer).copied()
    }

    /// The owner of a key, and those who wait for it. `None` while writers have their turn.
    pub(crate) fn line(&self, key: usize) -> Option<(Timestamp, &[Timestamp])> {
        let view = &self.0.as_ref()?.view;
        let (owner, waiting) = view.lines[key].split_first()?;
        view.tickets.values().all(|ticket| *ticket != (key, true)).then_some((*owner, waiting))
    }

    /// Whether a transaction owns a key or waits for one.
    pub(crate) fn has(&self, start_ts: Timestamp) -> bool {
        self.0.iter().flat_map(|there| &there.view.lines).any(|line| line.contains(&start_ts))
    }

    /// Whether nobody owns a key or waits for one.
    pub(crate) fn is_idle(&self) -> bool {
        let is_idle = |view: &View| view.tickets.is_empty() && view.lines.iter().all(Vec::is_empty);
        self.0.as_ref().is_none_or(|there| is_idle(&there.view))
    }

    fn history(&self) -> &[Event] {
        self.0.as_ref().map_or(&[], |there| &there.history)
    }
}

impl ReplayedQueues {
    fn new(history: &[Event]) -> Self {
        let mut played = Self::default();
        for event in history {
            played.play(*event);
        }
        played
    }

    fn play(&mut self, event: Event) {
        let queues = &self.queues;
        match event {
            Event::Acquire(start_ts, index) => {
                self.acquired =
                    Some(queues.acquire(Waiter::new(start_ts), &key(index), NOW_MS, Waker::noop()));
            }
            Event::Release(start_ts, keys) => {
                queues.release(start_ts, bits(keys).map(key).collect::<Vec<_>>().iter(), NOW_MS);
            }
            Event::End(start_ts) => {
                queues.end(start_ts, NOW_MS);
                self.ended.insert(start_ts);
            }
            Event::Expire(start_ts) => {
                queues.renew(start_ts, 0);
                queues.sweep(NOW_MS);
            }
            Event::ExpirePositions => queues.sweep(NOW_MS + POSITION_MS),
            Event::Enter { writer, key: index } => {
                self.tickets.insert(writer, (index, queues.enter(key(index))));
            }
            Event::Leave { writer } => drop(self.tickets.remove(&writer)),
        }
    }

    /// Passes each key on until nobody wants it, and says who has got it.
    fn into_lines(self) -> [Vec<Timestamp>; KEYS] {
        drop(self.tickets);
        std::array::from_fn(|index| {
            let (keys, mut line) = ([key(index)], Vec::new());
            while let Some(lock) = self.queues.obstacle(Timestamp::MAX, keys.iter(), None, NOW_MS) {
                assert!(!line.contains(&lock.start_ts), "a key that was given up is passed on");
                line.push(lock.start_ts);
                self.queues.release(lock.start_ts, keys.iter(), NOW_MS);
            }
            line
        })
    }
}

impl PartialEq for QueueHistory {
    fn eq(&self, other: &Self) -> bool {
        self.view == other.view
    }
}

impl Eq for QueueHistory {}

impl Hash for QueueHistory {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.view.hash(hasher);
    }
}

fn key(index: usize) -> Key {
    Key::new(KEY_NAMES[index])
}
