//! The call that carries a store's heartbeat to the scheduler, and its answer.

use super::heartbeat::{
    heartbeat_words, read_heartbeat, read_reply, reply_words, write_heartbeat, write_reply,
};
use super::schema;
use pinion_capnp::Refusal;
use pinion_capnp::admin::{read_load, write_load};
use pinion_capnp::convert::refusal::write_error;
use pinion_capnp::convert::{DecodeError, check_length, list_length};
use pinion_capnp::interface::{Answer, Call};
use pinion_capnp::limits::RequestLimits;
use pinion_scheduler::load::LoadReport;
use pinion_scheduler::{Heartbeat, HeartbeatReply};
use pinion_types::{RegionId, StoreId};

/// Ranges that are not split by load, at most.
const RANGES_MAX: u32 = 1000;
/// Stores that are down, at most.
const STORES_MAX: u32 = 1 << 16;

/// Sends a store's heartbeat to the scheduler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendReport(pub Heartbeat);

impl Call for SendReport {
    type Params = schema::store_report::Owned;
    type Answer = ReportAnswer;

    fn write(&self, mut params: schema::store_report::Builder<'_>) {
        write_heartbeat(params.reborrow().init_heartbeat(), &self.0);
        if let Some(report) = &self.0.load {
            let mut there = params.init_load();
            there.set_processor_us(report.processor_us);
            let mut regions = there.init_regions(list_length(report.regions.len()));
            for (index, (region, load)) in (0..).zip(&report.regions) {
                let mut entry = regions.reborrow().get(index);
                entry.set_region_id(region.0);
                write_load(entry.init_load(), *load);
            }
        }
    }

    fn read(
        params: schema::store_report::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        let mut heartbeat = read_heartbeat(params.get_heartbeat()?)?;
        if params.has_load() {
            let there = params.get_load()?;
            let load = heartbeat.load.insert(LoadReport::default());
            let (regions, max) = (there.get_regions()?, list_length(LoadReport::REGIONS_MAX));
            check_length("the number of loads", regions.len(), max)?;
            load.processor_us = there.get_processor_us();
            for entry in regions {
                load.regions.push((RegionId(entry.get_region_id()), read_load(entry.get_load()?)));
            }
        }
        Ok(Self(heartbeat))
    }

    fn words(&self) -> usize {
        heartbeat_words(&self.0) + self.0.load.as_ref().map_or(0, |load| 6 * load.regions.len())
    }
}

/// The scheduler's answer to [`SendReport`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportAnswer(pub HeartbeatReply);

impl Answer for ReportAnswer {
    type Results = schema::directions::Owned;

    fn write(&self, mut results: schema::directions::Builder<'_>) {
        write_reply(results.reborrow().init_answer(), &self.0);
        results.set_is_hurried(self.0.is_hurried);
        let mut down = results.reborrow().init_down(list_length(self.0.down.len()));
        for (index, store) in (0..).zip(&self.0.down) {
            down.set(index, store.0);
        }
        let mut policy = results.init_policy();
        policy.set_splits_raw(self.0.policy.splits_raw);
        policy.set_splits_transactional(self.0.policy.splits_transactional);
        policy.set_split_load_us(self.0.policy.split_load_us);
        policy.set_is_overloaded(self.0.policy.is_overloaded);
        let mut ranges = policy.init_unsplit(list_length(self.0.policy.unsplit.len()));
        for (index, (start, end)) in (0..).zip(&self.0.policy.unsplit) {
            let mut range = ranges.reborrow().get(index);
            range.set_start_key(start);
            range.set_end_key(end);
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::directions::Builder<'_>) -> bool {
        write_error(results.init_answer().init_error(), refusal);
        true
    }

    fn read(results: schema::directions::Reader<'_>) -> Result<Result<Self, Refusal>, DecodeError> {
        let mut reply = match read_reply(results.get_answer()?)? {
            Ok(reply) => reply,
            Err(refusal) => return Ok(Err(refusal)),
        };
        reply.is_hurried = results.get_is_hurried();
        let down = results.get_down()?;
        check_length("the number of stores", down.len(), STORES_MAX)?;
        reply.down = down.iter().map(StoreId).collect();
        let there = results.get_policy()?;
        let policy = &mut reply.policy;
        policy.splits_raw = there.get_splits_raw();
        policy.splits_transactional = there.get_splits_transactional();
        policy.split_load_us = there.get_split_load_us();
        policy.is_overloaded = there.get_is_overloaded();
        let ranges = there.get_unsplit()?;
        check_length("the number of ranges", ranges.len(), RANGES_MAX)?;
        for range in ranges {
            policy.unsplit.push((range.get_start_key()?.to_vec(), range.get_end_key()?.to_vec()));
        }
        Ok(Ok(Self(reply)))
    }

    fn words(&self) -> usize {
        reply_words(&self.0) + 8 * self.0.policy.unsplit.len() + self.0.down.len()
    }
}
