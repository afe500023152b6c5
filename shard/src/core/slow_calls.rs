//! The log's lines about slow calls.
//!
//! A call carries only the id of its connection. The names are looked up when a line is written, by
//! the core that serves the connection. No line has a key.
//!
//! Keys are left out because logs leave the machine. The store that forwards a call logs the
//! caller, because the leader's connection serves many callers.

use crate::core::Core;
use crate::core::metrics::{CallKind, Metrics};
use crate::core::waits::{SlowStages, Waits};
use pinion_capnp_server::CallerId;
use pinion_runtime::{Instant, now};
use pinion_types::{CoreId, RegionId};
use std::cell::{Cell, OnceCell};
use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

/// Lines in a second at most. If everything is slow, more of them say no more.
const LINES_MAX: u32 = 10;
/// How many of them may be about calls of stores. Most of those are forwarded calls, which also get
/// a line with their real caller.
const STORE_LINES_MAX: u32 = 5;

/// Sends a call to the core of its connection.
type SlowCallRelay = Box<dyn Fn(CoreId, SlowCall)>;

/// A core's log of slow calls.
#[derive(Default)]
pub(crate) struct SlowLog {
    /// Calls that take longer are logged. 0 if none are.
    bound: Cell<Duration>,
    lines: Cell<LineBudget>,
    relay: OnceCell<SlowCallRelay>,
}

/// The lines of the present second.
#[derive(Clone, Copy, Debug, Default)]
struct LineBudget {
    second_began: Instant,
    written: u32,
    of_stores: u32,
    left_out: u64,
}

/// A call, or several that began and ended together. The caller is that of one of them.
#[derive(Clone, Copy)]
pub(super) struct SlowCall {
    pub(super) kind: CallKind,
    pub(super) count: usize,
    pub(super) took: Duration,
    /// Only the kind of the refusal, because its text may quote a key.
    pub(super) refused: Option<&'static str>,
    pub(super) waits: Waits,
}

/// Times a transactional call of the gateway until this is dropped, and logs it if it was slow.
pub(crate) struct ForwardTimer {
    core: Core,
    is_write: bool,
    is_counted: bool,
    begun: Instant,
    caller: CallerId,
    /// 0 if it is not known.
    region: RegionId,
}

impl SlowLog {
    pub(super) fn set_bound(&self, bound: Duration) -> bool {
        self.bound.replace(bound) != bound
    }

    /// Lets the core pass on the slow calls that other cores have sent it.
    pub(crate) fn install_relay(core: &Core) {
        let own = Rc::downgrade(&core.0);
        let relay = move |to, call| {
            let Some(core) = own.upgrade().map(Core) else { return };
            core.try_tell(to, move |core: &Core| core.metrics.log_slow(call));
        };
        core.metrics.slow_log.relay.get_or_init(|| Box::new(relay));
    }

    #[inline]
    pub(super) fn is_slow(&self, took: Duration) -> bool {
        took >= self.bound.get() && !self.bound.get().is_zero()
    }

    /// Takes a line from the second's budget, if one is left.
    fn take_line(&self, is_of_store: bool) -> bool {
        let mut lines = self.lines.get();
        if lines.second_began.elapsed() >= Duration::from_secs(1) {
            if lines.left_out > 0 {
                log::warn!("{} more calls were slow in that second", lines.left_out);
            }
            lines = LineBudget { second_began: now(), ..LineBudget::default() };
        }
        let has_line =
            lines.written < LINES_MAX && (!is_of_store || lines.of_stores < STORE_LINES_MAX);
        lines.written += u32::from(has_line);
        lines.of_stores += u32::from(has_line && is_of_store);
        lines.left_out += u64::from(!has_line);
        self.lines.set(lines);
        has_line
    }
}

impl Metrics {
    /// Logs a call that was slow, if the budget allows.
    #[cold]
    pub(super) fn log_slow(&self, mut call: SlowCall) {
        let log = &self.slow_log;
        if let Some(core) = call.waits.caller.core.take() {
            if let Some(relay) = log.relay.get().filter(|_| log.take_line(false)) {
                relay(core, call);
            }
            return;
        }
        let call_context =
            self.connections().and_then(|pool| pool.call_context_of(call.waits.caller));
        let caller = call_context.as_ref().map(|it| it.presence().caller());
        if !log.take_line(caller.is_none_or(|caller| caller.store().is_some())) {
            return;
        }
        let mut line = call.describe();
        // A string takes all that is written to it.
        let _ = match caller {
            Some(caller) => write!(line, "; from {caller}"),
            None if call.waits.caller == CallerId::default() => Ok(()),
            None => write!(line, "; from a connection that is closed"),
        };
        log::warn!("{line}");
    }

    /// The connection that is being polled.
    #[inline]
    pub(crate) fn running(&self) -> CallerId {
        self.connections().map_or_default(|pool| pool.running())
    }
}

impl SlowCall {
    fn describe(&self) -> String {
        let Self { kind, count, took, refused, waits } = self;
        let region = match waits.region() {
            RegionId(0) => String::new(),
            region => format!(" in region {region}"),
        };
        let parts = SlowStages(waits, *took);
        let mut line = format!("slow call: {}{region} took {took:.1?}: {parts}", kind.name());
        if let Some(reason) = refused {
            let _ = write!(line, "; refused: {reason}");
        }
        if *count > 1 {
            let _ = write!(line, "; one of {count} calls");
        }
        line
    }
}

impl ForwardTimer {
    /// Begins to time a transactional call of the connection that is being polled.
    pub(crate) fn begin(core: &Core, is_write: bool, region: RegionId) -> Self {
        let caller = core.metrics.running();
        let begun = Self::arrival(core);
        Self { core: core.clone(), is_write, is_counted: true, begun, caller, region }
    }

    /// Leaves the call out of the metrics.
    pub(crate) fn only_logged(mut self) -> Self {
        self.is_counted = false;
        self
    }

    /// When the call came that begins now. While a connection is polled, it reads no clock.
    pub(crate) fn arrival(core: &Core) -> Instant {
        let metrics: &Metrics = &core.metrics;
        if metrics.running() == CallerId::default() { now() } else { metrics.arrived() }
    }
}

impl Drop for ForwardTimer {
    fn drop(&mut self) {
        let (metrics, took) = (&self.core.metrics, self.begun.elapsed());
        if self.is_counted {
            metrics.count_forwarded_txn_call(self.is_write, took);
        }
        if metrics.slow_log.is_slow(took) {
            let kind = if self.is_write { CallKind::TxnWrite } else { CallKind::TxnRead };
            let waits = Waits::forwarded(self.region).by(self.caller);
            metrics.log_slow(SlowCall { kind, count: 1, took, refused: None, waits });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{sim, sleep};

    #[test]
    fn calls_of_stores_leave_lines_for_those_of_clients() {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let log = SlowLog::default();
                for _ in 0..2 {
                    sleep(Duration::from_secs(1)).await;
                    let taken = [true, false]
                        .map(|is_of_store| (0..99).filter(|_| log.take_line(is_of_store)).count());
                    assert_eq!(taken, [5, 5]);
                }
            });
        });
    }
}
