//! A forwarded call whose answer may be large. Every kind of read takes this way.
//!
//! 1. The call asks its leaders, and holds no budget while it waits for them. It accepts small
//!    answers. If the connection's last answer was large and budget is free, it accepts large ones.
//! 2. When an answer begins to arrive, it takes [budget](crate::frontend::gateway::budget) without
//!    waiting.
//! 3. If there is none, or a leader has said "too large: N", the call waits for budget, and asks
//!    again. The leaders have just answered, so it holds that budget only briefly.
//! 4. If they fall silent after all, the call gives the budget back after [`PATIENCE`], and begins
//!    anew. So do the calls that wait for budget for the same leader.
//!
//! The limit on answers belongs to the connection, or it would be a new field in six structs. The
//! store does not close the connections that hold budget, because that would cut off a client that
//! only reads late. The answer of a batch that has written, or of a lock request, cannot be asked
//! for again, and is never discarded.

mod leaders;
mod shape;
mod try_budget;

pub(crate) use self::leaders::Leaders;
pub(crate) use self::shape::{KEY_OVERHEAD_BYTES, Shape};

use self::shape::RESERVED_BYTES_MAX;
use self::try_budget::TryBudget;
use crate::frontend::gateway::Gateway;
use crate::frontend::gateway::budget::{FREE_BYTES_MAX, KeptReservation, Reservation};
use crate::frontend::gateway::client::LazyClient;
use crate::frontend::gateway::forwarding::{self, ForwardPermit, WaitsFor};
use crate::frontend::gateway::origin::{Origin, ReadKind, SMALL_BYTES_MAX, read_class};
use futures_util::future::LocalBoxFuture;
use pinion_capnp::client::scope::{Scope, TrafficClass};
use pinion_capnp::raw::VALUES_BYTES_MAX;
use pinion_capnp_server::CallContext;
use pinion_client::{ClientError, Error, Refusal, StoreId};
use pinion_runtime::{Instant, boxed, now};
use pinion_types::Oversized;
use std::cell::Cell;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// How long a try holds budget while no answer begins. The client doubts a silent leader after a
/// second, and must get to do that. It doubles each time that it runs out.
const PATIENCE: Duration = Duration::from_millis(1100);

/// After a slow first try it is twice that try's time, up to so many times the usual one.
const PATIENCE_TIMES_MAX: u32 = 4;

/// The time that a try with budget has at least, unless the caller has set the deadline. The first
/// try may have waited for a stuck region until the end.
const RESERVED_TRY_MIN: Duration = Duration::from_secs(1);

/// A call, before its first try.
pub(crate) struct ForwardedRead<'a> {
    pub(crate) gateway: &'a Gateway,
    /// The client that makes the tries.
    pub(crate) client: &'a LazyClient,
    pub(crate) call_context: &'a CallContext,
    pub(crate) shape: Shape<'a>,
    pub(crate) deadline: Instant,
    /// How far the deadline may move for the time in which the call waits for budget.
    pub(crate) extension: Duration,
    /// The call stops waiting for budget when this has no owner.
    pub(crate) wanted: Option<Weak<()>>,
}

/// [`ForwardedRead::run`] passes this to the function that makes a try.
#[derive(Clone, Copy)]
pub(crate) struct ReadAttempt {
    pub(crate) deadline: Instant,
    pub(crate) is_first: bool,
    /// No later try gets more budget.
    pub(crate) is_last: bool,
}

/// How the next try begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Plan {
    First,
    /// It takes none of the core's budget, because an earlier try has held that in vain.
    Small,
    /// It waits for budget for so many bytes.
    Reserve {
        bytes: usize,
        is_last: bool,
    },
}

/// A try that has what it needs.
struct AdmittedTry {
    try_budget: Rc<TryBudget>,
    /// The leader of the first key when the try began.
    leader: Option<StoreId>,
    begun: Instant,
    traffic_class: TrafficClass,
    limit: usize,
    is_reserved: bool,
    is_last: bool,
    _permit: ForwardPermit,
}

/// The tries of a call, without the type of its answer. A try returns the bytes of the answer.
struct ReadTries<'a> {
    start: &'a dyn Fn(ReadAttempt) -> LocalBoxFuture<'a, Result<usize, Error>>,
    discard_answer: &'a dyn Fn(),
}

impl ForwardedRead<'_> {
    /// Makes tries until an answer fits its budget. `bytes_of` says how large an answer is in a
    /// message. It must run in a task: a connection does not poll its calls while its peer reads
    /// nothing.
    pub(crate) async fn run<T>(
        self,
        make_try: impl AsyncFn(ReadAttempt) -> Result<T, Error>,
        bytes_of: impl Fn(&T) -> usize,
    ) -> Result<(T, KeptReservation), Error> {
        let answer = Cell::new(None);
        let one_try = async |attempt| {
            let found = make_try(attempt).await?;
            let bytes = bytes_of(&found);
            answer.set(Some(found));
            Ok(bytes)
        };
        let start = |attempt| boxed(|| one_try(attempt)) as LocalBoxFuture<'_, _>;
        let tries = ReadTries { start: &start, discard_answer: &|| drop(answer.take()) };
        let kept = boxed(|| self.run_tries(&tries)).await?;
        Ok((answer.take().expect("the last try has succeeded"), kept))
    }

    async fn run_tries(mut self, tries: &ReadTries<'_>) -> Result<KeptReservation, Error> {
        let origin = Origin::of(self.call_context);
        let mut plan = Plan::First;
        let mut patience = PATIENCE;
        loop {
            let current = self.begin(&origin, plan).await?;
            let is_first = plan == Plan::First && !current.is_reserved;
            if plan == Plan::First {
                forwarding::count(self.gateway);
            }
            let attempt =
                ReadAttempt { deadline: self.deadline, is_first, is_last: current.is_last };
            let outcome = self.drive(&current, (tries.start)(attempt), patience).await;
            let try_budget = &current.try_budget;
            let mut reservation = try_budget.take_reservation();
            let needed = match outcome {
                None => {
                    plan = Plan::Small;
                    patience *= 2;
                    continue;
                }
                Some(Ok(bytes)) if self.accepts(&current, &mut reservation, bytes) => {
                    origin.note_answer(self.shape.kind, bytes);
                    return Ok(reservation.keep(bytes, origin.budget.clone(), self.call_context));
                }
                Some(Ok(bytes)) => bytes.max(try_budget.used()),
                Some(Err(Error::Failed(ClientError::NoRoom(_)))) if try_budget.missed() > 0 => {
                    try_budget.used()
                }
                Some(Err(error)) => return Err(error),
            };
            (tries.discard_answer)();
            let needed = needed.saturating_add(try_budget.missed());
            if current.is_last {
                return Err(too_many_bytes(needed).into());
            }
            origin.note_answer(self.shape.kind, needed.min(RESERVED_BYTES_MAX));
            plan = self.plan_to_reserve(needed, try_budget.largest_missed());
            patience =
                patience.max((2 * current.begun.elapsed()).min(PATIENCE_TIMES_MAX * PATIENCE));
        }
    }

    /// Whether the answer of a try is delivered. If so, the reservation covers it.
    fn accepts(&self, current: &AdmittedTry, reservation: &mut Reservation, bytes: usize) -> bool {
        // A watch goes on without the regions whose events did not fit. Those must not starve.
        let is_partial = self.shape.kind == ReadKind::Watch && current.try_budget.missed() > 0;
        if is_partial && !current.is_reserved {
            return false;
        }
        // The leaders' messages fitted, and the answer has the same values.
        bytes <= 2 * current.try_budget.used()
            || current.is_last
            || self.shape.write_class.is_some()
            || reservation.try_grow(bytes)
    }

    fn plan_to_reserve(&self, needed: usize, largest: usize) -> Plan {
        let (bytes, is_last) = self.shape.budget_for(needed, largest);
        Plan::Reserve { bytes, is_last }
    }

    fn leader(&self) -> Option<StoreId> {
        self.client.known_leader(self.shape.stored_key)
    }

    fn admit(&self, waits_for: WaitsFor) -> Result<ForwardPermit, Refusal> {
        let waits_for = if self.shape.has_locks { WaitsFor::Urgent } else { waits_for };
        ForwardPermit::new(self.gateway, self.shape.request_bytes, waits_for)
    }

    /// Admits a try, and gives it its budget. A first try waits for nothing.
    async fn begin(&mut self, origin: &Origin, mut plan: Plan) -> Result<AdmittedTry, Error> {
        let core = self.gateway.core_budget();
        let mut reservation = core.reserve(&origin.budget, self.call_context);
        let expected = origin.last_answer_bytes(self.shape.kind);
        let mut expectation = None;
        if plan == Plan::First && self.shape.write_class.is_none() && expected > SMALL_BYTES_MAX {
            expectation = core.expect(&origin.budget, &reservation, expected);
        }
        let mut accepted = expectation.as_ref().map(|_| expected);
        if let Plan::Reserve { bytes, .. } = plan {
            if Box::pin(self.wait_for_budget(origin, &mut reservation, bytes)).await? {
                accepted = Some(bytes);
            } else {
                reservation = core.reserve(&origin.budget, self.call_context);
                plan = Plan::Small;
            }
        }
        let (traffic_class, limit) = match (accepted, self.shape.write_class) {
            // Its answer cannot be discarded, so the limit must be what it can count on.
            (None, Some(traffic_class)) => {
                expectation = origin.budget.expect_small(SMALL_BYTES_MAX);
                (
                    traffic_class,
                    if expectation.is_some() { SMALL_BYTES_MAX } else { FREE_BYTES_MAX },
                )
            }
            (None, None) => {
                (read_class(self.call_context, self.shape.request_bytes), SMALL_BYTES_MAX)
            }
            (Some(bytes), Some(_)) => (TrafficClass::Bulk, bytes),
            (Some(bytes), None) if bytes <= SMALL_BYTES_MAX => {
                (read_class(self.call_context, self.shape.request_bytes), SMALL_BYTES_MAX)
            }
            // The answer may have grown. Few different limits need few messages.
            (Some(bytes), None) => (TrafficClass::Bulk, (2 * bytes).next_power_of_two()),
        };
        let leader = self.leader();
        Ok(AdmittedTry {
            leader,
            begun: now(),
            try_budget: Rc::new(TryBudget::new(
                reservation,
                expectation,
                self.call_context.clone(),
                plan != Plan::Small,
            )),
            traffic_class,
            limit,
            is_reserved: matches!(plan, Plan::Reserve { .. }),
            is_last: matches!(plan, Plan::Reserve { is_last: true, .. }),
            _permit: self.admit(WaitsFor::Leader(leader))?,
        })
    }

    /// Returns `false` if the call's leader has fallen silent in the meantime.
    async fn wait_for_budget(
        &mut self,
        origin: &Origin,
        reservation: &mut Reservation,
        bytes: usize,
    ) -> Result<bool, Refusal> {
        let _permit = self.admit(WaitsFor::Budget)?;
        let leader = self.leader();
        let begun = now();
        let is_gone = || self.wanted.as_ref().is_some_and(|it| it.strong_count() == 0);
        let is_wanted = || !is_gone() && !self.gateway.leaders.was_silent_since(leader, begun);
        let waiting = reservation.wait_for(&origin.budget, bytes, &is_wanted);
        let has_budget = self.gateway.timer.until(self.deadline + self.extension, waiting).await;
        let has_budget = has_budget.filter(|_| !is_gone()).ok_or(Refusal::TimedOut)?;
        let later = (self.deadline + begun.elapsed()).max(now() + RESERVED_TRY_MIN);
        let more = later.since(self.deadline).min(self.extension);
        self.extension = self.extension.saturating_sub(more);
        self.deadline = self.deadline + more;
        Ok(has_budget)
    }

    /// Runs a try. `None` if it was given up.
    async fn drive(
        &self,
        current: &AdmittedTry,
        mut work: LocalBoxFuture<'_, Result<usize, Error>>,
        patience: Duration,
    ) -> Option<Result<usize, Error>> {
        let AdmittedTry { try_budget, traffic_class, limit, .. } = current;
        let scope = Scope::new(*traffic_class).with_limit(*limit).with_budget(try_budget.clone());
        let mut work = pin!(scope.run(work.as_mut()));
        let may_give_up = self.shape.write_class.is_none();
        let mut is_first_silence = true;
        let mut since = current.begun;
        loop {
            if let Some(outcome) = self.gateway.timer.until(since + patience, work.as_mut()).await {
                return Some(outcome);
            }
            if try_budget.heard_at() > since {
                since = try_budget.heard_at();
                continue;
            }
            since = now();
            // The silent region may also be one that the call reads later.
            let is_leader_silent = try_budget.used() == 0 || self.leader() != current.leader;
            if std::mem::take(&mut is_first_silence) && current.is_reserved && is_leader_silent {
                self.gateway.leaders.note_silence(current.leader);
            }
            if !may_give_up {
                // If the answer comes after all, its connection is charged for it.
                try_budget.release();
                continue;
            }
            try_budget.stop_expecting();
            if current.is_reserved || try_budget.has_core_budget() {
                return None;
            }
        }
    }
}

pub(crate) fn too_many_bytes(got: usize) -> Refusal {
    let what = Oversized::other("the bytes of the values of one call");
    Refusal::TooLarge { what, limit: VALUES_BYTES_MAX as u64, got: got as u64 }
}
