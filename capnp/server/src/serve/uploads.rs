//! The large messages of one connection: the one that is coming, and the memory that the calls and
//! transactions of earlier ones hold. [`Grants`] decides the order among connections.

use super::admission::cost::Kind;
use super::backlog::Backlog;
use super::exports::Target;
use super::pool::{Age, Grant, Grants, Rank, Request, Run, STUCK_AFTER};
use crate::server_txn::{Stage, Transaction};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::Refusal;
use pinion_runtime::{Instant, sleep};
use std::rc::{Rc, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

/// Messages up to this size need no grant, nor do transactions whose writes are that small.
pub(super) const SMALL_BYTES_MAX: usize = 32 << 10;
/// While others wait, a grant is lost unless so many bytes come in each such period. Too many:
/// uploads over a slow network never end. Too few: peers that are gone hold up all large writes.
const FILL_BYTES_MIN: usize = 256 << 10;
const FILL_PERIOD: Duration = Duration::from_millis(500);
/// How often a connection looks at its grants, and the first waiter at the reserve.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A call waits for one part in so many of its time. A flush may take the rest.
const WAIT_PART: u32 = 3;
/// The same for a step of a transaction, which loses its earlier work by a refusal.
const STEP_WAIT_PART: u32 = 2;
/// A call starts only if it has so many times its predicted latency left.
const MARGIN_TIMES: u32 = 2;
/// The least pause before a refused call is sent again.
const RETRY_AFTER_MIN: Duration = Duration::from_millis(50);

/// What the first bytes of a message say about its call.
pub(super) struct Announced {
    pub(super) question: u32,
    pub(super) target: Option<Target>,
    /// The form of its refusal, if it has one.
    pub(super) kind: Option<Kind>,
    pub(super) timeout: Option<Duration>,
    /// Whether its latency shows the core's load.
    pub(super) is_paced: bool,
    /// Whether it commits or cleans up a transaction.
    pub(super) is_ending: bool,
}

/// What becomes of the first message.
pub(super) enum Decision {
    /// It may be read, and handled when it is whole.
    Read,
    Wait,
    /// It is dropped, and its caller may send it again after this time.
    Refuse(Announced, Duration),
    /// It comes too slowly, and nobody can be told so.
    Stalled(Duration),
}

pub(super) struct Uploads {
    grants: Rc<Grants>,
    upload: Option<Upload>,
    backlog: Option<Backlog>,
    calls: Vec<RunningCall>,
    holders: Vec<Holder>,
    /// The time of the last sweep. The runtime's clock may be gone when this is dropped.
    swept: Instant,
    timer: Option<(Instant, LocalBoxFuture<'static, ()>)>,
}

/// The first message of the connection.
struct Upload {
    bytes: usize,
    age: Age,
    call: Option<Announced>,
    /// When its caller gives up, and when it leaves the queue.
    deadline: Option<Instant>,
    waits_until: Option<Instant>,
    state: UploadState,
}

enum UploadState {
    Waiting(Request),
    /// `received` are the bytes that were there at the beginning of the period.
    Filling {
        grant: Grant,
        since: Instant,
        received: usize,
    },
}

struct RunningCall {
    question: u32,
    deadline: Option<Instant>,
    run: Option<Run>,
    grant: Grant,
}

/// A transaction that has memory.
struct Holder {
    transaction: Weak<dyn Transaction>,
    age: Age,
    grant: Grant,
    /// When its last write came.
    wrote: Instant,
}

impl Announced {
    fn transaction(&self) -> Option<&Rc<dyn Transaction>> {
        if let Some(Target::Transaction(it)) = &self.target { Some(it) } else { None }
    }
}

impl Uploads {
    pub(super) fn new(grants: Rc<Grants>) -> Self {
        let (calls, holders, swept) = Default::default();
        Self { grants, upload: None, backlog: None, calls, holders, swept, timer: None }
    }

    pub(super) fn has_upload(&self) -> bool {
        self.upload.is_some()
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.upload, Some(Upload { state: UploadState::Waiting(_), .. }))
    }

    pub(super) fn is_contended(&self) -> bool {
        self.grants.has_waiters()
    }

    /// Whether it has no further use.
    pub(super) fn is_idle(&self) -> bool {
        self.upload.is_none()
            && self.backlog.is_none()
            && self.calls.is_empty()
            && self.holders.is_empty()
    }

    /// The memory of the calls and transactions.
    pub(super) fn granted_bytes(&self) -> usize {
        self.call_bytes() + self.held_bytes()
    }

    pub(super) fn call_bytes(&self) -> usize {
        self.calls.iter().map(|it| it.grant.bytes()).sum()
    }

    fn held_bytes(&self) -> usize {
        self.holders.iter().map(|it| it.grant.bytes()).sum()
    }

    /// Asks for the memory of the first message.
    pub(super) fn announce(&mut self, bytes: usize, call: Option<Announced>, now: Instant) {
        // The later writes of the connection's transactions are behind this message.
        let writing = self.holders.iter().filter(|it| it.is_writing()).map(|it| it.age).min();
        let age = writing.unwrap_or_else(|| self.grants.next_age());
        let sent = self.backlog.get_or_insert_with(|| Backlog::new(now)).add(bytes, now);
        let transaction = call.as_ref().and_then(Announced::transaction);
        let holds = |it| self.holders.iter().any(|holder| holder.is_of(it));
        let rank = if call.as_ref().is_some_and(|it| it.is_ending) {
            Rank::Ending(age)
        } else if transaction.is_some_and(holds) {
            Rank::Holder(age)
        } else {
            Rank::New(age)
        };
        let progress = transaction.and_then(|it| it.progress());
        let timeout = match progress {
            // It will be refused in any case.
            Some(progress) if progress.stage.get() == Stage::Ended => Some(Duration::ZERO),
            Some(progress) => Some(progress.deadline.since(sent)),
            None => call.as_ref().and_then(|it| it.timeout),
        };
        let wait_part = if progress.is_some() { STEP_WAIT_PART } else { WAIT_PART };
        self.upload = Some(Upload {
            bytes,
            age,
            deadline: timeout
                .filter(|_| call.as_ref().is_some_and(|it| it.is_paced))
                .map(|it| sent + it),
            waits_until: timeout.map(|it| sent + it / wait_part),
            call,
            state: UploadState::Waiting(self.grants.request(rank, bytes)),
        });
    }

    /// Decides about the announced message, of which so many bytes are there.
    pub(super) fn decide(&mut self, received: usize, waker: &Waker, now: Instant) -> Decision {
        let held_bytes = self.held_bytes();
        let Some(upload) = &mut self.upload else { return Decision::Read };
        let predicted = self.grants.pace.predict(upload.bytes, now);
        let left = upload.deadline.map_or(Duration::MAX, |deadline| deadline.since(now));
        let UploadState::Waiting(request) = &upload.state else {
            // Its upload may have taken long.
            let is_late = received >= upload.bytes && predicted > left;
            return if is_late { self.refuse(predicted) } else { Decision::Read };
        };
        // A refusal at once would only make its caller send it again.
        let is_paced = upload.call.as_ref().is_some_and(|call| call.is_paced);
        if predicted > left / MARGIN_TIMES || (is_paced && self.grants.has_enough_calls(now)) {
            request.wait(waker);
        } else if let Some(grant) = request.poll(held_bytes, waker, now) {
            upload.state = UploadState::Filling { grant, since: now, received };
            return Decision::Read;
        }
        if upload.waits_until.is_some_and(|until| now >= until) {
            self.grants.pace.note_refusal(now);
            return self.refuse(predicted);
        }
        self.note_pause(now);
        Decision::Wait
    }

    /// Notes that the connection does not read, so that messages may wait in its socket.
    pub(super) fn note_pause(&mut self, now: Instant) {
        self.backlog.get_or_insert_with(|| Backlog::new(now)).has_waited = true;
    }

    /// Takes the grant of the first message away if it is filled too slowly. The connection must
    /// just have been unable to read, so that the core's own pauses do not count.
    pub(super) fn judge_filling(&mut self, there: usize, now: Instant) -> Decision {
        let Some(Upload { age, state: UploadState::Filling { since, received, .. }, .. }) =
            &mut self.upload
        else {
            return Decision::Read;
        };
        if there >= *received + FILL_BYTES_MIN {
            (*since, *received) = (now, there);
            self.grants.note_progress(*age, now);
        } else if now.since(*since) >= FILL_PERIOD && self.grants.has_waiters() {
            return self.refuse(FILL_PERIOD);
        }
        Decision::Read
    }

    fn refuse(&mut self, retry_after: Duration) -> Decision {
        match self.take_upload().and_then(|upload| upload.call) {
            Some(call) => Decision::Refuse(call, retry_after.max(RETRY_AFTER_MIN)),
            None => Decision::Stalled(FILL_PERIOD),
        }
    }

    fn take_upload(&mut self) -> Option<Upload> {
        let upload = self.upload.take()?;
        if self.holders.iter().all(|it| it.age != upload.age) {
            self.grants.retire(upload.age);
        }
        Some(upload)
    }

    /// Passes the grant of the first message on to its call or its transaction, which has at most
    /// `bytes_max` bytes.
    pub(super) fn start(&mut self, bytes_max: usize, now: Instant) {
        let Some(Upload { bytes, age, call, deadline, state, .. }) = self.upload.take() else {
            return;
        };
        if let (Some(call), UploadState::Filling { grant, .. }) = (call, state) {
            match (call.kind, call.transaction()) {
                (Some(Kind::Write), Some(it)) => self.hold(it, age, grant, bytes_max, now),
                // These wait for changes, however long that takes.
                (Some(Kind::Watch | Kind::Poll), _) => {}
                _ => {
                    let run = call.is_paced.then(|| self.grants.pace.start(bytes, now));
                    self.calls.push(RunningCall { question: call.question, deadline, run, grant });
                }
            }
        }
        if self.holders.iter().all(|it| it.age != age) {
            self.grants.retire(age);
        }
    }

    fn hold(
        &mut self,
        transaction: &Rc<dyn Transaction>,
        age: Age,
        grant: Grant,
        bytes_max: usize,
        now: Instant,
    ) {
        if let Some(holder) = self.holders.iter_mut().find(|it| it.is_of(transaction)) {
            // Its writes may replace each other.
            holder.grant.merge(grant, bytes_max);
            holder.wrote = now;
        } else {
            // A connection that always has a transaction must not stay the oldest for ever.
            let is_inherited = self.holders.iter().any(|it| it.age == age);
            let age = if is_inherited { self.grants.next_age() } else { age };
            let transaction = Rc::downgrade(transaction);
            self.holders.push(Holder { transaction, age, grant, wrote: now });
        }
    }

    /// Notes that the socket is empty. Within a message that has waited, its sender may only be
    /// refilling it.
    pub(super) fn end_backlog(&mut self, is_within_message: bool) {
        self.backlog.take_if(|backlog| !(is_within_message && backlog.has_waited));
    }

    /// Frees the memory of the calls and transactions that have ended.
    pub(super) fn sweep(&mut self, is_in_flight: impl Fn(u32) -> bool, now: Instant) {
        self.swept = now;
        for call in self.calls.extract_if(.., |call| !is_in_flight(call.question)) {
            let is_late = call.deadline.is_some_and(|deadline| now >= deadline);
            if let Some(run) = call.run {
                self.grants.pace.end(&run, is_late, now);
            }
        }
        let is_stuck = self.upload.is_none() && self.grants.is_stuck(now);
        self.holders.retain(|holder| {
            let open = holder.transaction.upgrade().filter(|it| it.ended_as().is_none());
            if !holder.is_writing() {
                self.grants.retire(holder.age);
            } else if let Some(idle) =
                open.as_ref().filter(|_| is_stuck && now.since(holder.wrote) >= STUCK_AFTER)
            {
                idle.fail(Refusal::ServerBusy { retry_after: FILL_PERIOD });
            }
            open.is_some()
        });
    }

    /// Wakes the connection when it has to decide or to sweep again. One that is at a bound of its
    /// own decides nothing, so it must not keep others waiting.
    pub(super) fn poll_timer(
        &mut self,
        is_at_bound: bool,
        context: &mut Context<'_>,
        now: Instant,
    ) {
        let look = now + LOOK_EVERY;
        let due = match &self.upload {
            Some(Upload { state: UploadState::Waiting(request), .. }) if is_at_bound => {
                request.leave();
                Some(look)
            }
            Some(Upload { state: UploadState::Waiting(request), waits_until, .. }) => {
                let looks = request.is_first() || !self.holders.is_empty();
                waits_until.iter().copied().chain(looks.then_some(look)).min()
            }
            Some(_) => Some(look),
            None => (!self.holders.is_empty()).then_some(look),
        };
        let Some(due) = due else { return };
        self.timer.take_if(|(at, _)| *at > due || *at <= now);
        let (_, timer) = self.timer.get_or_insert_with(|| (due, Box::pin(sleep(due.since(now)))));
        if timer.as_mut().poll(context).is_ready() {
            self.timer = None;
            context.waker().wake_by_ref();
        }
    }
}

impl Holder {
    fn is_of(&self, transaction: &Rc<dyn Transaction>) -> bool {
        std::ptr::addr_eq(self.transaction.as_ptr(), Rc::as_ptr(transaction))
    }

    /// Whether further writes may come.
    fn is_writing(&self) -> bool {
        let Some(transaction) = self.transaction.upgrade() else { return false };
        transaction.ended_as().is_none()
            && transaction.progress().is_none_or(|it| it.stage.get() != Stage::Ended)
    }
}

impl Drop for Uploads {
    fn drop(&mut self) {
        for run in self.calls.drain(..).filter_map(|call| call.run) {
            self.grants.pace.end(&run, true, self.swept);
        }
        for holder in self.holders.drain(..) {
            self.grants.retire(holder.age);
        }
        self.take_upload();
    }
}
