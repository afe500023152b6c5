//! What clients do about pessimistic locks, and how a leader answers them.
//!
//! A leader handles a request in two steps: it takes the keys, and then reads their newest
//! versions. The locks may be lost in between. A client has no deadline here, so a deadlock that
//! the detector misses is a state without an end.

use super::client::number;
use super::commands::decide;
use super::config::{KEYS, Kind, bits};
use super::queues::Event;
use super::state::{Call, ClientResult, Model, Phase, State, ValueRead};
use super::steps::Steps;
use pinion_txn::command::{LockKeys, Newest, Undecided};
use pinion_txn::deadlock::{Detector, Wait};
use pinion_txn::lock_queue::Acquired;
use pinion_txn::testing::try_now;
use pinion_types::{Timestamp, TxnRefusal};

/// What a client knows of its pessimistic locks. Keys are bits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Locking {
    /// The keys of its present wait, and those that it was told that it has.
    pub(crate) wanted: u8,
    got: u8,
    /// The keys that it has asked for. It tells their regions of its end.
    asked: u8,
    /// The keys that a leader has taken for its present request.
    taken: u8,
    /// The versions that came with the locks of its present wait.
    kept: [Option<ValueRead>; KEYS],
    /// The snapshot must move here.
    newest_ts: Timestamp,
    /// The keys whose pessimistic locks have refused its prewrites.
    behind: u8,
    /// A copy of a request that is still under way. Nobody hears its answer.
    copy: Option<Request>,
    has_copied: bool,
}

/// A request for keys of one region.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Request {
    keys: u8,
    read_ts: Timestamp,
    is_taken: bool,
}

impl Locking {
    /// The transaction is over. It need not give up the `written` keys.
    pub(crate) fn end(&mut self, written: u8) {
        let Self { asked, copy, has_copied, .. } = *self;
        *self = Self { asked: asked & !written, copy, has_copied, ..Self::default() };
    }

    /// Whether it has nothing to send, and nothing is under way.
    pub(crate) fn is_done(&self) -> bool {
        self.asked == 0 && self.copy.is_none()
    }
}

impl Model {
    pub(crate) fn locks(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let locking = &txn.locking;
        match txn.phase {
            Phase::Waiting => return,
            Phase::Over => Self::give_up_locks(s, id, out),
            _ if locking.wanted & !locking.got != 0 => self.request(s, id, out),
            _ if locking.wanted != 0 => self.move_snapshot(s, id, out),
            Phase::Reading => self.begin_wait(s, id, out),
            Phase::Committing => self.get_in_line(s, id, out),
        }
        if let Some(copy) = locking.copy {
            self.copy_arrives(s, id, copy, out);
        }
        // A copy may take a key after the client has given up all that it knows of.
        if self.config.lapses || txn.phase == Phase::Over && locking.has_copied {
            for region in (0..s.regions.len()).filter(|it| s.regions[*it].queues.has(txn.start_ts))
            {
                let mut n = s.clone();
                n.regions[region].queues.change(Event::Expire(txn.start_ts));
                out.push(n, "loses its pessimistic locks", id, region);
            }
        }
    }

    /// The keys that a client may read now.
    pub(crate) fn readable(&self, s: &State, id: usize) -> u8 {
        let (program, locking) = (self.program(id), &s.txns[id].locking);
        if locking.wanted != 0 { 0 } else { program.reads & (program.early_reads | locking.got) }
    }

    /// Ends a wait that is complete, and begins that for the keys that the client writes. Returns
    /// whether it has all the locks that it needs to commit.
    pub(crate) fn advance_locks(&self, s: &mut State, id: usize) -> bool {
        let program = self.program(id);
        if program.locks == 0 {
            return true;
        }
        let is_moving = self.move_of(s, id).is_some();
        let txn = &mut s.txns[id];
        let locking = &mut txn.locking;
        if locking.wanted & !locking.got != 0 || is_moving {
            return false;
        }
        if locking.wanted & program.locks != 0 {
            txn.read_ts = txn.read_ts.max(locking.newest_ts);
            txn.observed_ts = txn.observed_ts.max(txn.read_ts);
            for key in bits(locking.wanted) {
                txn.seen[key] =
                    locking.kept[key].filter(|it| it.at == txn.read_ts).or(txn.seen[key]);
            }
        }
        (locking.wanted, locking.kept, locking.newest_ts) = (0, [None; KEYS], Timestamp::ZERO);
        if program.locks & !locking.got != 0 || bits(program.reads).any(|it| txn.seen[it].is_none())
        {
            return false;
        }
        locking.wanted = program.keys() & !locking.got;
        locking.wanted == 0
    }

    /// The keys that a client must refresh before its snapshot moves to its locks' versions, and
    /// the timestamp of those.
    pub(crate) fn move_of(&self, s: &State, id: usize) -> Option<(u8, Timestamp)> {
        let txn = &s.txns[id];
        let Locking { wanted, got, newest_ts, .. } = txn.locking;
        let is_stale = |key: &usize| txn.seen[*key].is_some_and(|seen| seen.at < newest_ts);
        let keys = (0..KEYS).filter(is_stale).fold(0, |mask, key| mask | 1 << key);
        let moves = wanted & self.program(id).locks != 0 && wanted & !got == 0;
        (moves && keys != 0).then_some((keys, newest_ts))
    }

    fn begin_wait(&self, s: &State, id: usize, out: &mut Steps) {
        let program = self.program(id);
        let left = program.locks & !s.txns[id].locking.got;
        let mut waits: Vec<u8> = bits(left).map(|key| 1 << key).collect();
        if !program.locks_each && left != 0 {
            waits = vec![left];
        }
        for wanted in waits {
            let mut n = s.clone();
            n.txns[id].locking.wanted = wanted;
            self.request(&n, id, out);
        }
    }

    /// The request for the next keys of a wait is at their leader.
    fn request(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let left = txn.locking.wanted & !txn.locking.got;
        let region = s.region_of(bits(left).next().unwrap());
        let keys = s.keys_in(region, left);
        let read_ts = txn.read_ts.max(txn.locking.newest_ts);
        let request = Request { keys, read_ts, is_taken: false };
        if txn.locking.taken == keys {
            return self.answer_request(s, id, request, out);
        }
        let mut n = s.clone();
        n.txns[id].locking.asked |= keys;
        match n.regions[region].queues.acquire(txn.start_ts, keys) {
            Acquired::Yes => n.txns[id].locking.taken = keys,
            Acquired::Ended => n.report(id, ClientResult::Aborted),
            Acquired::Queued(_) if is_victim(&n, id) => {
                let mut n = n.clone();
                n.report(id, ClientResult::Aborted);
                out.push(n, "ends a deadlock", id, region);
            }
            Acquired::Queued(_) => {}
            Acquired::Refused => unreachable!("the transactions have no deadlines"),
        }
        if self.config.repeats && !txn.locking.has_copied && txn.locking.asked & keys == 0 {
            let mut n = n.clone();
            (n.txns[id].locking.copy, n.txns[id].locking.has_copied) = (Some(request), true);
            out.push(n, "asks for keys twice", id, region);
        }
        out.push_if_new(s, n, "asks for keys", id, region);
    }

    fn answer_request(&self, s: &State, id: usize, request: Request, out: &mut Steps) {
        let Some((mut n, answer)) = self.read_newest(s, id, request) else { return };
        let newest = match answer {
            Ok(newest) => newest,
            // It waits for a younger transaction, and for an older one only for a while.
            Err(Undecided::Blocked(lock)) if lock.start_ts > s.txns[id].start_ts => return,
            Err(Undecided::Refused(TxnRefusal::Committed(_))) => return,
            Err(_) => {
                n.report(id, ClientResult::Aborted);
                return out.push(n, "gets no lock", id, 0);
            }
        };
        n.txns[id].locking.taken = 0;
        if self.config.loses {
            out.push(n.clone(), "gets keys, without an answer", id, 0);
        }
        for (key, (value, _)) in bits(request.keys).zip(&newest.versions) {
            let value = value.as_deref().map_or(0, number);
            if value != self.shown(s, key, Timestamp::MAX, id) {
                n.wrong = Some("a lock does not come with the newest value");
            }
            n.txns[id].locking.kept[key] = Some(ValueRead { value, at: newest.read_ts });
        }
        let txn = &mut n.txns[id];
        txn.locking.got |= request.keys;
        txn.locking.newest_ts = newest.read_ts;
        if txn.phase == Phase::Committing {
            let (again, is_refreshed) = (txn.refused & !txn.known, txn.is_refreshing);
            (txn.refused, txn.locking.wanted, txn.locking.newest_ts) = (0, 0, Timestamp::ZERO);
            self.send(&mut n, id, again, is_refreshed, false);
            return out.push(n, "gets the key that it writes", id, 0);
        }
        self.advance(&mut n, id);
        let step =
            if s.is_latched(request.keys) { "gets keys during a cleanup" } else { "gets keys" };
        out.push(n, step, id, 0);
    }

    /// The leader reads the versions of keys that it has taken. `None` while it has to wait.
    fn read_newest(
        &self,
        s: &State,
        id: usize,
        request: Request,
    ) -> Option<(State, Result<Newest, Undecided>)> {
        let region = s.region_of(bits(request.keys).next().unwrap());
        if !s.regions[region].clock.is_started() {
            return None;
        }
        let start_ts = s.txns[id].start_ts;
        let mut command = LockKeys::new(start_ts, request.read_ts, self.masked(request.keys));
        command.keys_only = request.keys & self.program(id).locks == 0;
        let (latches, _in_flight) =
            self.latch(s, &s.regions[region], |it| try_now(it.acquire(&command)))?;
        let mut n = s.clone();
        let run = |n: &mut State, issued| {
            let there = &mut n.regions[region];
            there.clock.learn_issued(issued);
            decide(&command, &latches, &there.data, &mut there.clock).map(|it| it.decided.answer)
        };
        let mut answer = run(&mut n, start_ts);
        if answer == Err(Undecided::NeedsTimestamp) {
            let issued = self.issue(&mut n);
            answer = run(&mut n, issued);
        }
        try_now(latches.release())?;
        match answer {
            Err(Undecided::Refused(
                TxnRefusal::Committed(_) | TxnRefusal::RolledBack | TxnRefusal::TooOld(_),
            )) => n.regions[region].queues.change(Event::End(start_ts)),
            Err(Undecided::NeedsTimestamp) => n.wrong = Some("a new timestamp is not enough"),
            _ => {}
        }
        let has_ended = bits(request.keys).any(|key| self.has_ended_on(s, id, key));
        if has_ended && n.regions[region].queues.has(start_ts) {
            n.wrong = Some("a request has locked a key after the end of its transaction");
        }
        Some((n, answer))
    }

    fn copy_arrives(&self, s: &State, id: usize, copy: Request, out: &mut Steps) {
        let region = s.region_of(bits(copy.keys).next().unwrap());
        let mut n = s.clone();
        n.txns[id].locking.copy = None;
        if s.keys_in(region, copy.keys) != copy.keys {
            return out.push(n, "has a late request for a split region", id, region);
        }
        if copy.is_taken {
            if let Some((n, _)) = self.read_newest(&n, id, copy) {
                out.push(n, "has a late request read", id, region);
            }
            return;
        }
        let acquired = n.regions[region].queues.acquire(s.txns[id].start_ts, copy.keys);
        if acquired != Acquired::Yes {
            out.push(n.clone(), "has a late request answered", id, region);
        }
        if acquired != Acquired::Ended {
            n.txns[id].locking.copy = Some(Request { is_taken: acquired == Acquired::Yes, ..copy });
            out.push_if_new(s, n, "has a late request arrive", id, region);
        }
    }

    /// The client tells the regions of its keys that its transaction is over.
    fn give_up_locks(s: &State, id: usize, out: &mut Steps) {
        for region in 0..s.regions.len() {
            let keys = s.keys_in(region, s.txns[id].locking.asked);
            if keys != 0 {
                let mut n = s.clone();
                n.txns[id].locking.asked &= !keys;
                n.regions[region].queues.change(Event::End(s.txns[id].start_ts));
                out.push(n, "gives up its locks", id, region);
            }
        }
    }

    /// A client without any locks waits in line for a key that it writes and has not read.
    fn get_in_line(&self, s: &State, id: usize, out: &mut Steps) {
        let (program, txn) = (self.program(id), &s.txns[id]);
        let Locking { behind, asked, .. } = txn.locking;
        let is_free = txn.known | asked | behind & (program.reads | program.checks) == 0;
        if behind.is_power_of_two() && is_free && txn.calls.is_empty() && !txn.has_conflict {
            let mut n = s.clone();
            (n.txns[id].locking.wanted, n.txns[id].locking.behind) = (behind, 0);
            self.request(&n, id, out);
        }
    }

    /// A command meets the pessimistic lock of a key: it waits for its turn if it may.
    pub(crate) fn queue(
        mut n: State,
        (id, call): (usize, Call),
        key: usize,
        may_wait: bool,
        out: &mut Steps,
    ) {
        let region = n.region_of(key);
        if may_wait {
            n.regions[region].queues.change(Event::Enter { writer: id, key });
            return out.push(n, "waits for its turn", id, key);
        }
        n.txns[id].locking.behind |= 1 << key;
        Self::refuse(n, id, call, None, out);
    }

    /// A prewrite has waited for its turn for as long as its call says. A write without a
    /// transaction waits on.
    pub(crate) fn lose_patience(s: &State, id: usize, call: Call, key: usize, out: &mut Steps) {
        if s.txns[id].kind != Kind::AtomicWrite {
            let mut n = s.clone();
            n.regions[s.region_of(key)].queues.change(Event::Leave { writer: id });
            Self::queue(n, (id, call), key, false, out);
        }
    }
}

/// Whether the detector makes a transaction give way, when all that wait have reported.
fn is_victim(s: &State, id: usize) -> bool {
    let wait_of = |id: usize| {
        let start_ts = s.txns[id].start_ts;
        let Locking { wanted, got, .. } = s.txns[id].locking;
        bits(wanted & !got).find_map(|key| {
            let (owner_ts, waiting) = s.regions[s.region_of(key)].queues.line(key)?;
            waiting.contains(&start_ts).then_some(Wait { start_ts, owner_ts, first_ts: start_ts })
        })
    };
    let mut detector = Detector::default();
    for wait in (0..s.txns.len()).filter(|other| *other != id).filter_map(wait_of) {
        detector.report(wait, 0);
    }
    wait_of(id).is_some_and(|wait| detector.report(wait, 0).is_some())
}
