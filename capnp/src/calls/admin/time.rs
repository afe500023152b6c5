//! The calls that tell the cluster's time, and the dates of timestamps.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use capnp::struct_list;
use pinion_types::time::{Calendar, Date};
use pinion_types::{ClusterTime, TimeBounds, Timestamp};

/// Dates in one answer at most: more than any oracle keeps.
const DATES_MAX: u32 = 65_536;

/// Asks for the cluster's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskTime;

/// Asks when the timestamps were issued.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskCalendar;

impl Call for AskTime {
    type Params = schema::admin::time_params::Owned;
    type Answer = TimeBounds;

    fn write(&self, _: schema::admin::time_params::Builder<'_>) {}

    fn read(
        _: schema::admin::time_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for TimeBounds {
    type Results = schema::time_answer::Owned;

    fn write(&self, results: schema::time_answer::Builder<'_>) {
        let mut time = results.init_time();
        time.set_earliest_ms(self.earliest.ms());
        time.set_latest_ms(self.latest.ms());
    }

    fn write_refusal(refusal: &Refusal, results: schema::time_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::time_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let time = match results.which()? {
            schema::time_answer::Time(time) => time?,
            schema::time_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        Ok(Ok(bounds(time.get_earliest_ms(), time.get_latest_ms())))
    }
}

impl Call for AskCalendar {
    type Params = schema::admin::calendar_params::Owned;
    type Answer = Calendar;

    fn write(&self, _: schema::admin::calendar_params::Builder<'_>) {}

    fn read(
        _: schema::admin::calendar_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for Calendar {
    type Results = schema::calendar_answer::Owned;

    fn write(&self, results: schema::calendar_answer::Builder<'_>) {
        let mut list = results.init_dates(list_length(self.dates().len()));
        for (index, date) in (0..).zip(self.dates()) {
            let mut there = list.reborrow().get(index);
            there.set_ts(date.ts.0);
            there.set_earliest_ms(date.time.earliest.ms());
            there.set_latest_ms(date.time.latest.ms());
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::calendar_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::calendar_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        match results.which()? {
            schema::calendar_answer::Dates(dates) => read_calendar(dates?).map(Ok),
            schema::calendar_answer::Error(error) => Ok(Err(read_error(error?)?)),
        }
    }

    fn words(&self) -> usize {
        3 * self.dates().len()
    }
}

/// Reads an oracle's calendar, which has no gaps.
fn read_calendar(
    list: struct_list::Reader<'_, schema::date::Owned>,
) -> Result<Calendar, DecodeError> {
    check_length("the number of dates", list.len(), DATES_MAX)?;
    let date = |there: schema::date::Reader<'_>| Date {
        ts: Timestamp(there.get_ts()),
        time: bounds(there.get_earliest_ms(), there.get_latest_ms()),
        follows_gap: false,
    };
    let out_of_order = || capnp::Error::failed("the dates are out of order".to_owned()).into();
    Calendar::from_dates(list.iter().map(date).collect()).ok_or_else(out_of_order)
}

fn bounds(earliest_ms: u64, latest_ms: u64) -> TimeBounds {
    TimeBounds {
        earliest: ClusterTime::from_ms(earliest_ms),
        latest: ClusterTime::from_ms(latest_ms),
    }
}
