//! The call with which a store is asked for the faults that it knows of.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::health::{Cause, Fault};
use pinion_types::{ClusterTime, StoreId, WallTime};
use schema::admin::health_params;
use schema::health_answer;

/// Faults of one answer, and bytes of each of their texts, at most.
const FAULTS_MAX: usize = 4096;
const TEXT_BYTES_MAX: usize = 500;

/// Asks a store for the faults that it knows of first hand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskHealth {
    /// The caller is a store that wants to reach another one through this one.
    pub wants_ticket: bool,
}

/// The answer to [`AskHealth`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// The store's own faults, and those that it finds with other stores.
    pub faults: Vec<Fault>,
    /// What a tunnel through the store must begin with, if that was asked for.
    pub ticket: Option<u128>,
    /// The store's wall clock.
    pub clock: WallTime,
    /// The cluster's time as the store carries it on, if that is settled.
    pub time: Option<ClusterTime>,
    /// The cluster's time has been at least this late.
    pub floor: Option<ClusterTime>,
    /// Keys may have expired up to this time before a stop.
    pub reached: Option<ClusterTime>,
}

impl Call for AskHealth {
    type Params = health_params::Owned;
    type Answer = HealthReport;

    fn write(&self, mut params: health_params::Builder<'_>) {
        params.set_wants_ticket(self.wants_ticket);
    }

    fn read(params: health_params::Reader<'_>, _: &RequestLimits) -> Result<Self, DecodeError> {
        Ok(Self { wants_ticket: params.get_wants_ticket() })
    }
}

impl Answer for HealthReport {
    type Results = health_answer::Owned;

    fn write(&self, results: health_answer::Builder<'_>) {
        let mut report = results.init_report();
        if let Some(ticket) = self.ticket {
            report.set_ticket(&ticket.to_le_bytes());
        }
        report.set_clock_ms(self.clock.ms());
        report.set_time_ms(self.time.map_or(0, ClusterTime::ms));
        report.set_floor_ms(self.floor.map_or(0, ClusterTime::ms));
        report.set_reached_ms(self.reached.map_or(0, ClusterTime::ms));
        let mut list = report.init_faults(list_length(self.faults.len().min(FAULTS_MAX)));
        for (index, fault) in (0..list.len()).zip(&self.faults) {
            let mut entry = list.reborrow().get(index);
            entry.set_store_id(fault.store.0);
            entry.set_cause(fault.cause.name());
            entry.set_what(shortened(&fault.what));
        }
    }

    fn write_refusal(refusal: &Refusal, results: health_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(results: health_answer::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        let report = match results.which()? {
            health_answer::Report(report) => report,
            health_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let list = report.get_faults()?;
        check_length("the number of faults", list.len(), list_length(FAULTS_MAX))?;
        let mut faults = Vec::new();
        for entry in list {
            let (cause, what) = (Cause::named(&text(entry.get_cause()?)), text(entry.get_what()?));
            faults.push(Fault::new(StoreId(entry.get_store_id()), cause, shortened(&what)));
        }
        let ticket = report.get_ticket()?.try_into().ok().map(u128::from_le_bytes);
        let clock = WallTime::from_ms(report.get_clock_ms());
        let [time, floor, reached] =
            [report.get_time_ms(), report.get_floor_ms(), report.get_reached_ms()]
                .map(|ms| (ms > 0).then_some(ClusterTime::from_ms(ms)));
        Ok(Ok(Self { faults, ticket, clock, time, floor, reached }))
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
