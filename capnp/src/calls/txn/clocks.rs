//! Timestamps of the past, and trouble with the stores' wall clocks.

use crate::admin::StoreClock;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length};
use crate::generated::txn_capnp::txn_kv::{clock_report_params, timestamp_ago_params};
use crate::generated::txn_capnp::{clock_report_answer, past_timestamp_answer};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::{Refusal, StoreId, Timestamp};
use std::fmt;
use std::time::Duration;

/// The most items in a list of a report: more than a cluster has stores.
const ITEMS_MAX: u32 = 65_536;

/// Asks for the timestamp of the state as it was so long ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampAgo(pub Duration);

impl Call for TimestampAgo {
    type Params = timestamp_ago_params::Owned;
    type Answer = PastTimestamp;

    fn write(&self, mut params: timestamp_ago_params::Builder<'_>) {
        params.set_age_ms(u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX));
    }

    fn read(
        params: timestamp_ago_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(Duration::from_millis(params.get_age_ms())))
    }
}

/// The answer to [`TimestampAgo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PastTimestamp(pub Timestamp);

impl Answer for PastTimestamp {
    type Results = past_timestamp_answer::Owned;

    fn write(&self, mut results: past_timestamp_answer::Builder<'_>) {
        results.set_ts(self.0.0);
    }

    fn write_refusal(refusal: &Refusal, results: past_timestamp_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: past_timestamp_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        Ok(match results.which()? {
            past_timestamp_answer::Ts(ts) => Ok(Self(Timestamp(ts))),
            past_timestamp_answer::Error(error) => Err(read_error(error?)?),
        })
    }
}

/// Asks for a [`ClockReport`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskClocks;

impl Call for AskClocks {
    type Params = clock_report_params::Owned;
    type Answer = ClockReport;

    fn write(&self, _: clock_report_params::Builder<'_>) {}

    fn read(_: clock_report_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

/// Trouble with the stores' wall clocks. It is empty if there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockReport {
    /// The latest jumps of the time that most stores agree about, the oldest first.
    pub jumps: Vec<ClockJump>,
    /// The stores whose clocks are far from the oracle's time.
    pub offsets: Vec<StoreClock>,
}

/// A jump of the time that most stores agree about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockJump {
    /// How far the clocks went forward, in milliseconds; negative if they went back.
    pub by_ms: i64,
    /// For how many milliseconds the cluster has run since.
    pub ago_ms: u64,
    /// Whether a new oracle found it. The cluster may have been down for that long instead.
    pub is_at_start: bool,
}

impl fmt::Display for ClockJump {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.by_ms.unsigned_abs() / 1000;
        match (self.by_ms > 0, self.is_at_start) {
            (true, true) => {
                write!(f, "the cluster was down for {seconds} s, or the clocks jumped forward")
            }
            (true, false) => write!(f, "the clocks jumped forward by {seconds} s"),
            (false, _) => write!(f, "the clocks jumped back by {seconds} s"),
        }
    }
}

impl Answer for ClockReport {
    type Results = clock_report_answer::Owned;

    fn write(&self, results: clock_report_answer::Builder<'_>) {
        let mut report = results.init_report();
        let mut list = report.reborrow().init_jumps(list_length(self.jumps.len()));
        for (index, jump) in (0..).zip(&self.jumps) {
            let mut there = list.reborrow().get(index);
            there.set_by_ms(jump.by_ms);
            there.set_ago_ms(jump.ago_ms);
            there.set_at_start(jump.is_at_start);
        }
        let mut list = report.init_offsets(list_length(self.offsets.len()));
        for (index, clock) in (0..).zip(&self.offsets) {
            let mut there = list.reborrow().get(index);
            there.set_store_id(clock.store.0);
            there.set_ahead_ms(clock.ahead_ms);
        }
    }

    fn write_refusal(refusal: &Refusal, results: clock_report_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: clock_report_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let report = match results.which()? {
            clock_report_answer::Report(report) => report,
            clock_report_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let (jumps, offsets) = (report.get_jumps()?, report.get_offsets()?);
        check_length("the number of jumps", jumps.len(), ITEMS_MAX)?;
        check_length("the number of clocks", offsets.len(), ITEMS_MAX)?;
        let jumps = jumps.iter().map(|jump| ClockJump {
            by_ms: jump.get_by_ms(),
            ago_ms: jump.get_ago_ms(),
            is_at_start: jump.get_at_start(),
        });
        let offsets = offsets.iter().map(|clock| StoreClock {
            store: StoreId(clock.get_store_id()),
            ahead_ms: clock.get_ahead_ms(),
        });
        Ok(Ok(Self { jumps: jumps.collect(), offsets: offsets.collect() }))
    }
}
