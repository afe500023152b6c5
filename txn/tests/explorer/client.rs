//! What clients do: read, prewrite, commit, and draw their conclusions from answers.

use super::commands::{Decision, SentCommand};
use super::config::{KeyCondition, Kind, ReadMode, bits};
use super::queues::Event;
use super::state::{Call, ClientResult, Model, PendingWrites, Phase, State, ValueRead};
use super::steps::Steps;
use bytes::Bytes;
use pinion_txn::command::{CheckTxnStatus, Commit, Prewritten, TxnStatus, Undecided};
use pinion_txn::read::{self, Found};
use pinion_txn::testing::{now, try_now};
use pinion_types::{Timestamp, TxnRefusal};

/// For how long a transaction lives: longer than any exploration.
pub(crate) const TTL_MS: u64 = 1 << 20;
/// The value that transaction 0 writes.
pub(crate) const FIRST_VALUE: u8 = 1;

impl Model {
    pub(crate) fn client(&self, s: &State, id: usize, out: &mut Steps) {
        match s.txns[id].phase {
            Phase::Waiting => self.begin(s, id, out),
            Phase::Reading if s.txns[id].kind == Kind::GetNewest => self.get_newest(s, id, out),
            Phase::Reading if self.program(id).reading != ReadMode::Gets => self.scan(s, id, out),
            Phase::Reading => {
                for key in bits(self.readable(s, id)) {
                    if s.txns[id].seen[key].is_none() {
                        self.read(s, id, key, out);
                    }
                }
            }
            Phase::Committing if s.txns[id].kind != Kind::AtomicWrite => self.commit(s, id, out),
            Phase::Committing | Phase::Over => {}
        }
        let calls = &s.txns[id].calls;
        for (index, call) in calls.iter().enumerate().filter(|(_, call)| !call.is_decided) {
            if index == 0 || calls[index - 1] != *call {
                self.prewrite(s, id, *call, out);
            }
        }
    }

    fn begin(&self, s: &State, id: usize, out: &mut Steps) {
        let program = self.program(id);
        let mut n = s.clone();
        if let Some((previous, is_same)) = program.previous {
            if s.txns[previous].phase != Phase::Over {
                return;
            }
            if is_same {
                n.txns[id].observed_ts = s.txns[previous].observed_ts;
            }
        }
        n.txns[id].phase = Phase::Reading;
        match program.kind {
            // It is for one region. A store would make a transaction of it.
            Kind::AtomicWrite if s.regions.len() == 2 && program.keys() == 3 => {
                n.report(id, ClientResult::Aborted);
            }
            Kind::AtomicWrite => {
                if program.demands.contains(&Some(KeyCondition::Unchanged)) {
                    n.txns[id].first_read_ts = self.issue(&mut n);
                }
                n.txns[id].phase = Phase::Committing;
                self.send(&mut n, id, program.keys(), false, false);
            }
            // What was acknowledged before must be seen.
            Kind::GetNewest => {
                for key in bits(program.reads) {
                    n.txns[id].stood[key] = self.acknowledged(s, key);
                }
            }
            _ => {
                let start_ts = self.issue(&mut n);
                n.txns[id].start_ts = start_ts;
                n.txns[id].read_ts = start_ts;
                let keys = 0..self.keys.len();
                if keys.filter_map(|key| self.acknowledged(s, key)).any(|told| told > start_ts) {
                    n.wrong = Some("a new transaction does not see what was acknowledged before");
                }
                self.advance(&mut n, id);
            }
        }
        out.push(n, "begins", id, 0);
    }

    /// The latest commit of a change of a key that a client was told of.
    fn acknowledged(&self, s: &State, key: usize) -> Option<Timestamp> {
        let told = s.txns.iter().enumerate().map(|(id, txn)| match txn.told {
            Some(ClientResult::Committed(commit_ts))
                if self.program(id).changes >> key & 1 == 1 =>
            {
                Some(commit_ts)
            }
            _ => None,
        });
        told.max().flatten()
    }

    /// After a read, a refresh or an answer: the client goes on as soon as it can.
    pub(crate) fn advance(&self, s: &mut State, id: usize) {
        if s.txns[id].phase == Phase::Reading && !self.advance_locks(s, id) {
            return;
        }
        let keys = self.program(id).keys();
        let txn = &mut s.txns[id];
        let is_right = |key: usize| txn.seen[key].is_some_and(|seen| seen.at >= txn.read_ts);
        let has_read = bits(self.program(id).reads).all(is_right);
        match txn.phase {
            Phase::Reading if has_read && keys == 0 => txn.phase = Phase::Over,
            Phase::Reading if has_read => {
                txn.phase = Phase::Committing;
                txn.first_read_ts = txn.read_ts;
                self.send(s, id, keys, false, false);
            }
            // The same prewrites again, with the later snapshot, where they were refused.
            Phase::Committing if has_read && txn.is_refreshing && txn.has_conflict => {
                let again = txn.refused & !txn.known;
                (txn.has_conflict, txn.refused) = (false, 0);
                if again == 0 {
                    self.advance(s, id);
                } else {
                    self.send(s, id, again, true, false);
                }
            }
            Phase::Committing if txn.kind == Kind::Async && txn.known == keys => {
                let commit_ts = txn.min_commit_ts;
                if txn.truth != Some(commit_ts) {
                    s.wrong = Some("a client believes in a commit that is none");
                }
                s.report(id, ClientResult::Committed(commit_ts));
            }
            _ => {}
        }
    }

    /// Sends prewrites, grouped by region.
    pub(crate) fn send(
        &self,
        s: &mut State,
        id: usize,
        keys: u8,
        is_refreshed: bool,
        is_repeated: bool,
    ) {
        let is_apart = s.regions.len() == 2 && self.program(id).keys() == 3;
        let txn = &mut s.txns[id];
        if txn.kind == Kind::OnePhase && is_apart {
            txn.kind = Kind::Async;
        }
        let is_one = matches!(txn.kind, Kind::OnePhase | Kind::AtomicWrite);
        let call = |keys| Call { keys, is_refreshed, is_repeated, is_decided: false };
        if s.regions.len() == 1 && (is_one || !self.config.parts) {
            txn.calls.push(call(keys));
        } else {
            txn.calls.extend(bits(keys).map(|key| call(1 << key)));
        }
        txn.calls.sort();
    }

    fn read(&self, s: &State, id: usize, key: usize, out: &mut Steps) {
        let mut n = s.clone();
        let at = s.txns[id].read_ts;
        let region = s.region_of(key);
        if n.admit(region, at).is_err() {
            n.report(id, ClientResult::Aborted);
            return out.push(n, "reads too late", id, key);
        }
        if !s.must_wait(key, at) {
            let data = &s.regions[region].data;
            let found = now(read::get(data, &self.keys[key], at, &s.known())).unwrap();
            if let Ok(found) = found {
                let commit_ts = found.as_ref().map_or(Timestamp::ZERO, Found::commit_ts);
                n.txns[id].seen[key] = Some(ValueRead { value: value(found.as_ref()), at });
                n.txns[id].observed_ts = n.txns[id].observed_ts.max(commit_ts);
                self.advance(&mut n, id);
                return out.push(n, "reads", id, key);
            }
        }
        out.push_if_new(s, n, "waits", id, key);
    }

    fn get_newest(&self, s: &State, id: usize, out: &mut Steps) {
        let reads = self.program(id).reads;
        let region = s.region_of(bits(reads).next().unwrap());
        let mut n = s.clone();
        let clock = &mut n.regions[region].clock;
        let floor = s.txns[id].observed_ts.max(clock.gc_safe_point());
        let data = &s.regions[region].data;
        let found = now(read::get_newest(data, &self.masked(reads), floor, &s.known())).unwrap();
        if let Ok((at, found)) = found {
            clock.admit_read(at).unwrap();
            if !bits(reads).any(|key| s.must_wait(key, at)) {
                for (key, found) in bits(reads).zip(&found) {
                    let commit_ts = found.as_ref().map_or(Timestamp::ZERO, Found::commit_ts);
                    // A delete that was collected is seen as nothing.
                    if s.txns[id].stood[key].is_some_and(|told| told > commit_ts && told > floor) {
                        n.wrong = Some("a newest read missed what was acknowledged before it");
                    }
                    n.txns[id].seen[key] = Some(ValueRead { value: value(found.as_ref()), at });
                    n.txns[id].observed_ts = n.txns[id].observed_ts.max(commit_ts);
                }
                n.txns[id].phase = Phase::Over;
                return out.push(n, "gets the newest", id, 0);
            }
        }
        // Somebody is in the way: it takes a timestamp, and reads at that.
        let mut n = s.clone();
        let read_ts = self.issue(&mut n);
        let txn = &mut n.txns[id];
        (txn.kind, txn.start_ts, txn.read_ts) = (Kind::TwoPhase, read_ts, read_ts);
        out.push(n, "takes a timestamp", id, 0);
    }

    /// What a client does while its prewrites are under way.
    fn commit(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        if self.config.doubles && !txn.has_doubled {
            for call in txn.calls.iter().filter(|call| !call.is_decided) {
                let mut n = s.clone();
                n.txns[id].has_doubled = true;
                n.txns[id].calls.push(*call);
                n.txns[id].calls.sort();
                out.push(n, "sends again", id, 0);
            }
        }
        // Every call was answered, and for one key none with success.
        let refused = txn.refused & !txn.known;
        if refused != 0 && txn.calls.is_empty() {
            let mut n = s.clone();
            n.report(id, ClientResult::Aborted);
            out.push(n, "says aborted", id, 0);
        }
        if self.config.quits && refused != 0 && !txn.calls.is_empty() {
            self.quit(s, id, out);
        }
        if self.config.refreshes && refused != 0 && txn.has_conflict && !txn.is_refreshing {
            let mut n = s.clone();
            n.txns[id].read_ts = self.issue(&mut n);
            n.txns[id].is_refreshing = true;
            self.advance(&mut n, id);
            out.push(n, "takes a timestamp", id, 0);
        }
        if txn.is_refreshing && txn.has_conflict {
            for key in bits(self.program(id).reads) {
                if txn.seen[key].is_some_and(|seen| seen.at < txn.read_ts) {
                    self.refresh(s, id, key, out);
                }
            }
        }
        self.inquire(s, id, out);
        if txn.kind == Kind::TwoPhase && txn.known == self.program(id).keys() {
            match self.validation_of(s, id) {
                Some(_) => self.validate(s, id, out),
                None => self.commit_primary(s, id, out),
            }
        }
    }

    /// Whether what was read is what would be read now.
    fn refresh(&self, s: &State, id: usize, key: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let (from, to) = (txn.seen[key].unwrap().at, txn.read_ts);
        let region = s.region_of(key);
        let is_range = self.program(id).reading != ReadMode::Gets;
        let keys = if is_range { self.unread(s, id, region) } else { 1 << key };
        let mut n = s.clone();
        match self.is_unchanged(&mut n, id, keys, (from, to)) {
            Some(Ok(true)) => {
                bits(keys).for_each(|key| n.txns[id].seen[key].as_mut().unwrap().at = to);
                self.advance(&mut n, id);
                return out.push(n, "refreshes", id, key);
            }
            Some(Ok(false)) => {
                n.report(id, ClientResult::Aborted);
                return out.push(n, "finds a change", id, key);
            }
            // Of two that are in each other's way the younger begins anew.
            Some(Err(lock)) if lock.start_ts < txn.start_ts => {
                let mut n = n.clone();
                n.report(id, ClientResult::Aborted);
                out.push(n, "gives way", id, key);
            }
            Some(Err(_)) | None => {}
        }
        out.push_if_new(s, n, "waits", id, key);
    }

    /// Asks what became of the own transaction, as after an answer that did not come.
    fn inquire(&self, s: &State, id: usize, out: &mut Steps) {
        let txn = &s.txns[id];
        let primary = self.program(id).primary;
        if s.is_latched(1 << primary) {
            return;
        }
        let question = CheckTxnStatus {
            start_ts: txn.start_ts,
            primary: self.keys[primary].clone(),
            reader: None,
        };
        let region = &s.regions[s.region_of(primary)];
        let status = region.data.decide(&question, &mut region.clock.clone());
        let told = match status.map(|(decided, _)| decided.answer) {
            Ok(TxnStatus::Committed(commit_ts)) => ClientResult::Committed(commit_ts),
            Ok(TxnStatus::RolledBack) => ClientResult::Aborted,
            Ok(_) => match txn.fate {
                Some(read::Fate::Committed(commit_ts)) => ClientResult::Committed(commit_ts),
                Some(read::Fate::NotUntil(Timestamp::MAX)) => ClientResult::Aborted,
                _ => return,
            },
            // What was there may have been removed.
            Err(Undecided::Refused(TxnRefusal::TooOld(_))) => ClientResult::Undetermined,
            Err(error) => panic!("{error:?}"),
        };
        let mut n = s.clone();
        n.report(id, told);
        out.push(n, "learns its outcome", id, 0);
    }

    fn commit_primary(&self, s: &State, id: usize, out: &mut Steps) {
        let primary = self.program(id).primary;
        if s.is_latched(1 << primary) {
            return;
        }
        let mut n = s.clone();
        let start_ts = s.txns[id].start_ts;
        let region = s.region_of(primary);
        loop {
            let commit_ts = n.txns[id].min_commit_ts;
            let commit = Commit { start_ts, commit_ts, keys: self.masked(1 << primary) };
            let there = &mut n.regions[region];
            match there.data.run(&commit, &mut there.clock) {
                Ok(()) => {
                    n.set_truth(id, commit_ts);
                    if self.config.loses {
                        out.push(n.clone(), "commits, without an answer", id, primary);
                    }
                    n.report(id, ClientResult::Committed(commit_ts));
                }
                Err(Undecided::Refused(TxnRefusal::CommitTsTooLow(ts))) => {
                    n.txns[id].min_commit_ts = ts;
                    if self.validation_of(&n, id).is_none() {
                        continue;
                    }
                    return out.push(n, "has to validate again", id, primary);
                }
                Err(Undecided::Refused(TxnRefusal::RolledBack)) => {
                    n.report(id, ClientResult::Aborted);
                }
                Err(Undecided::Refused(TxnRefusal::Committed(commit_ts))) => {
                    n.report(id, ClientResult::Committed(commit_ts));
                }
                Err(Undecided::Refused(TxnRefusal::TooOld(_))) => {
                    n.report(id, ClientResult::Undetermined);
                }
                Err(_) => n.wrong = Some("a lock has gone without a trace"),
            }
            return out.push(n, "commits", id, primary);
        }
    }

    /// A prewrite, or a write without a transaction, arrives at its leader.
    fn prewrite(&self, s: &State, id: usize, call: Call, out: &mut Steps) {
        let region = s.region_of(bits(call.keys).next().unwrap());
        if !s.regions[region].clock.is_started() {
            return;
        }
        let ticket = s.regions[region].queues.ticket(id);
        if let Some((key, false)) = ticket {
            return Self::lose_patience(s, id, call, key, out);
        }
        let command = self.command(s, id, call);
        let Some((latches, _in_flight)) =
            self.latch(s, &s.regions[region], |it| command.acquire(it))
        else {
            return;
        };
        let mut n = s.clone();
        let there = &mut n.regions[region];
        there.queues.change(Event::Leave { writer: id });
        let mut decided = command.decide(&latches, &there.data, &mut there.clock);
        if matches!(decided, Err(Undecided::NeedsTimestamp)) {
            let issued = self.issue(&mut n);
            let there = &mut n.regions[region];
            there.clock.learn_issued(issued);
            decided = command.decide(&latches, &there.data, &mut there.clock);
        }
        // Without a write, its answer waits until its predecessors have ended.
        if !decided.as_ref().is_ok_and(|it| !it.writes.0.is_empty())
            && try_now(latches.release()).is_none()
        {
            return;
        }
        let refusal = match decided {
            Ok(Decision { decided, writes, .. }) if writes.0.is_empty() => {
                if let Prewritten::Committed(commit_ts) = decided.answer {
                    n.set_truth(id, commit_ts);
                }
                n.txns[id].change_call(call, None);
                self.answer(&mut n, id, call, decided.answer);
                return out.push(n, "is answered again", id, 0);
            }
            Ok(decision) => return self.propose((s, n), (id, call), &command, decision, out),
            Err(Undecided::NeedsTimestamp) => {
                n.wrong = Some("a new timestamp is not enough");
                return out.push(n, "is refused", id, 0);
            }
            // A write without a transaction waits.
            Err(Undecided::Blocked(_)) if s.txns[id].kind == Kind::AtomicWrite => {
                return out.push_if_new(s, n, "waits", id, 0);
            }
            Err(Undecided::Blocked(_)) => None,
            Err(Undecided::Refused(refusal)) => Some(refusal),
        };
        if let Some(TxnRefusal::ConditionFailed(key)) = &refusal {
            n.wrong = n.wrong.or(self.check_failed_condition(s, id, key));
        }
        if let Some(TxnRefusal::Conflict { key, .. }) = &refusal {
            n.wrong = n.wrong.or(self.check_conflict(s, id, key));
        }
        Self::refuse(n, id, call, refusal, out);
    }

    /// The writes of a command go in flight, unless a pessimistic lock is in their way. `s` is the
    /// state before the decision.
    fn propose(
        &self,
        (s, mut n): (&State, State),
        (id, call): (usize, Call),
        command: &SentCommand,
        decision: Decision,
        out: &mut Steps,
    ) {
        let region = s.region_of(bits(call.keys).next().unwrap());
        if let Some(writer) = command.writer() {
            if let Some(lock) = s.regions[region].queues.obstacle(id, writer.start_ts, call.keys) {
                return Self::queue(n, (id, call), self.index_of(&lock.key), writer.may_wait, out);
            }
            n.regions[region].queues.change(Event::Release(writer.start_ts, call.keys));
        }
        let decided_call = Call { is_decided: true, ..call };
        n.txns[id].change_call(call, Some(decided_call));
        // A successor has read versions that are not committed yet. So the explorer checks its
        // conditions later, when it commits.
        if s.txns[id].kind == Kind::AtomicWrite && !s.is_latched(call.keys) {
            self.note_conditions(&mut n, id, decision.decided.visible_from);
        }
        n.regions[region].flights.push(PendingWrites::new(id, decided_call, decision));
        let is_cleanup = |it: &PendingWrites| it.ended.is_some() && it.call.keys & call.keys != 0;
        let follows = s.regions[region].flights.iter().any(is_cleanup);
        out.push(n, if follows { "follows a cleanup" } else { "is decided" }, id, 0);
    }

    /// The client learns that a prewrite is refused. Without a refusal, a lock was in its way.
    pub(crate) fn refuse(
        mut n: State,
        id: usize,
        call: Call,
        refusal: Option<TxnRefusal>,
        out: &mut Steps,
    ) {
        let mut step = "is refused";
        n.txns[id].change_call(call, None);
        if n.txns[id].phase == Phase::Committing {
            match refusal {
                Some(TxnRefusal::ConditionFailed(_)) if n.txns[id].kind == Kind::AtomicWrite => {
                    n.report(id, ClientResult::Aborted);
                }
                Some(TxnRefusal::Committed(commit_ts)) => {
                    n.report(id, ClientResult::Committed(commit_ts));
                }
                Some(TxnRefusal::RolledBack) => n.report(id, ClientResult::Aborted),
                Some(TxnRefusal::TooOld(_)) if call.is_repeated => {
                    // An earlier copy may have done it, and be forgotten.
                    n.report(id, ClientResult::Undetermined);
                }
                refusal => {
                    n.txns[id].refused |= call.keys;
                    if matches!(refusal, Some(TxnRefusal::Conflict { .. })) {
                        n.txns[id].has_conflict = true;
                        step = "has a conflict";
                    }
                }
            }
        }
        out.push(n, step, id, 0);
    }

    /// Notes on what a write without a transaction was decided: it must hold at its commit.
    fn note_conditions(&self, s: &mut State, id: usize, commit_ts: Timestamp) {
        for key in bits(self.program(id).keys()) {
            let data = &s.regions[s.region_of(key)].data;
            let newest = now(read::version_at(data, &self.keys[key], Timestamp::MAX)).unwrap();
            let value = value(newest.map(Found::Version).as_ref());
            s.txns[id].seen[key] = Some(ValueRead { value, at: commit_ts });
        }
    }

    /// The client gets the answer to a prewrite.
    pub(crate) fn answer(&self, s: &mut State, id: usize, call: Call, answer: Prewritten) {
        if s.txns[id].phase != Phase::Committing {
            return;
        }
        match answer {
            Prewritten::Committed(commit_ts) => s.report(id, ClientResult::Committed(commit_ts)),
            Prewritten::Locked(min_commit_ts) => {
                let txn = &mut s.txns[id];
                txn.known |= call.keys;
                txn.min_commit_ts = txn.min_commit_ts.max(min_commit_ts);
                self.advance(s, id);
            }
        }
    }
}

/// The number that a value stands for.
pub(crate) fn number(value: &[u8]) -> u8 {
    str::from_utf8(value).unwrap().parse().unwrap()
}

fn value(found: Option<&Found<Bytes>>) -> u8 {
    found.and_then(Found::value).map_or(0, number)
}
