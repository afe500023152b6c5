//! The heartbeat of a store, and what the scheduler answers.
//!
//! The wire has the load, and the last three fields of the reply, in outer structs. The module
//! `report` reads and writes those.

use super::schema;
use capnp::struct_list;
use pinion_capnp::Refusal;
use pinion_capnp::admin::{read_changes, write_changes};
use pinion_capnp::convert::refusal::read_error;
use pinion_capnp::convert::region::{read_epoch, read_region, write_epoch, write_region};
use pinion_capnp::convert::{
    DecodeError, check_length, list_length, read_shortages, shortages_length, write_shortages,
};
use pinion_capnp::interface::Call;
use pinion_capnp::limits::RequestLimits;
use pinion_scheduler::load::SplitPolicy;
use pinion_scheduler::view::{Digest, NextReport, RegionReport, StoreStatus};
use pinion_scheduler::{Heartbeat, HeartbeatReply, Step, StepKind};
use pinion_types::{PeerId, RegionId, StoreId, Term};
use std::time::Duration;

/// Regions that one heartbeat reports at most.
pub const HEARTBEAT_REGIONS_MAX: usize = 1000;
/// Regions that a store says it leads no more, and steps of an answer, at most: 1,048,576.
const IDS_MAX: u32 = 1 << 20;
/// Peers of a region that lag behind, at most.
const PENDING_MAX: u32 = 64;
/// Words of a region's report besides its range.
const REPORT_WORDS: usize = 32;

pub(super) fn write_heartbeat(
    mut params: schema::store_heartbeat::Builder<'_>,
    heartbeat: &Heartbeat,
) {
    params.set_store_id(heartbeat.store.0);
    params.set_capacity_bytes(heartbeat.status.capacity_bytes);
    params.set_cores(heartbeat.status.cores);
    params.set_receives_max(heartbeat.status.receives_max);
    params.set_sends_max(heartbeat.status.sends_max);
    params.set_refuses_writes(heartbeat.status.refuses_writes);
    let replicas = heartbeat.status.replicas.unwrap_or_default();
    params.set_replicas(u32::try_from(replicas).unwrap_or(u32::MAX));
    params.set_sequence(heartbeat.sequence);
    params.set_previous(heartbeat.previous);
    let write_time = heartbeat.status.write_time.unwrap_or_default().as_micros();
    params.set_write_us(u32::try_from(write_time).unwrap_or(u32::MAX));
    let shortages = &heartbeat.status.shortages;
    write_shortages(params.reborrow().init_shortages(shortages_length(shortages)), shortages);
    params.set_has_more(heartbeat.has_more);
    params.set_regions_led(heartbeat.digest.regions);
    params.set_digest(heartbeat.digest.sum);
    let mut gone = params.reborrow().init_no_longer_led(list_length(heartbeat.no_longer_led.len()));
    for (index, region) in (0..).zip(&heartbeat.no_longer_led) {
        gone.set(index, region.0);
    }
    write_reports(params.init_regions(list_length(heartbeat.regions.len())), &heartbeat.regions);
}

pub(super) fn read_heartbeat(
    params: schema::store_heartbeat::Reader<'_>,
) -> Result<Heartbeat, DecodeError> {
    let (regions, gone) = (params.get_regions()?, params.get_no_longer_led()?);
    let regions_max = u32::try_from(HEARTBEAT_REGIONS_MAX).unwrap_or(u32::MAX);
    check_length("the number of regions", regions.len(), regions_max)?;
    check_length("the number of regions led no more", gone.len(), IDS_MAX)?;
    let (store, sequence) = (StoreId(params.get_store_id()), params.get_sequence());
    if store == StoreId(0) || sequence == 0 {
        return Err(Refusal::invalid("a heartbeat has a store and a number").into());
    }
    Ok(Heartbeat {
        store,
        status: StoreStatus {
            capacity_bytes: params.get_capacity_bytes(),
            cores: params.get_cores(),
            receives_max: params.get_receives_max(),
            sends_max: params.get_sends_max(),
            refuses_writes: params.get_refuses_writes(),
            has_wrong_clock: false,
            replicas: Some(params.get_replicas() as usize),
            write_time: match params.get_write_us() {
                0 => None,
                us => Some(Duration::from_micros(us.into())),
            },
            shortages: read_shortages(params.get_shortages()?)?,
        },
        sequence,
        previous: params.get_previous(),
        regions: regions
            .iter()
            .map(|report| read_report(report, store))
            .collect::<Result<_, _>>()?,
        no_longer_led: gone.iter().map(RegionId).collect(),
        has_more: params.get_has_more(),
        digest: Digest { regions: params.get_regions_led(), sum: params.get_digest() },
        load: None,
    })
}

pub(super) fn heartbeat_words(heartbeat: &Heartbeat) -> usize {
    let bounds = |report: &RegionReport| report.region.start.len() + report.region.end.len();
    let reports = heartbeat.regions.iter().map(|report| bounds(report) / 8 + REPORT_WORDS);
    let shortages = heartbeat.status.shortages.iter().map(|text| text.len() / 8 + 2);
    heartbeat.no_longer_led.len() + reports.sum::<usize>() + shortages.sum::<usize>()
}

fn write_reports(
    mut list: struct_list::Builder<'_, schema::region_report::Owned>,
    reports: &[RegionReport],
) {
    for (index, report) in (0..).zip(reports) {
        let mut entry = list.reborrow().get(index);
        write_region(entry.reborrow().init_region(), &report.region);
        entry.set_term(report.term.0);
        entry.set_approximate_size_bytes(report.bytes);
        entry.set_approximate_keys(report.keys);
        if !report.pending.is_empty() {
            let mut pending = entry.init_peers_pending(list_length(report.pending.len()));
            for (index, peer) in (0..).zip(&report.pending) {
                pending.set(index, peer.0);
            }
        }
    }
}

fn read_report(
    reader: schema::region_report::Reader<'_>,
    leader: StoreId,
) -> Result<RegionReport, DecodeError> {
    let pending = reader.get_peers_pending()?;
    check_length("the number of pending peers", pending.len(), PENDING_MAX)?;
    let region = read_region(reader.get_region()?)?;
    if region.id == RegionId(0) || region.peer_on(leader).is_none() {
        let text = format!("store {leader} can't lead region {}", region.id);
        return Err(Refusal::invalid(text).into());
    }
    Ok(RegionReport {
        region,
        leader: Some(leader),
        term: Term(reader.get_term()),
        bytes: reader.get_approximate_size_bytes(),
        keys: reader.get_approximate_keys(),
        pending: pending.iter().map(PeerId).collect(),
    })
}

pub(super) fn write_reply(results: schema::heartbeat_answer::Builder<'_>, reply: &HeartbeatReply) {
    let mut heard = results.init_heard();
    heard.set_tell_all(reply.next_report == NextReport::Full);
    let slow_call_ms = reply.slow_call_after.as_millis();
    heard.set_slow_call_ms(u32::try_from(slow_call_ms).unwrap_or(u32::MAX));
    let mut list = heard.init_steps(list_length(reply.steps.len()));
    for (index, step) in (0..).zip(&reply.steps) {
        let mut entry = list.reborrow().get(index);
        entry.set_region_id(step.region.0);
        write_epoch(entry.reborrow().init_epoch(), step.epoch);
        match &step.kind {
            StepKind::TransferLeader(to) => entry.set_transfer_leader(to.0),
            StepKind::ChangePeers(changes) => {
                write_changes(entry.init_change_peers(list_length(changes.len())), changes);
            }
        }
    }
}

pub(super) fn read_reply(
    results: schema::heartbeat_answer::Reader<'_>,
) -> Result<Result<HeartbeatReply, Refusal>, DecodeError> {
    let heard = match results.which()? {
        schema::heartbeat_answer::Heard(heard) => heard,
        schema::heartbeat_answer::Error(error) => return Ok(Err(read_error(error?)?)),
    };
    let steps = heard.get_steps()?;
    check_length("the number of steps", steps.len(), IDS_MAX)?;
    let read = |step: schema::step::Reader<'_>| {
        let kind = match step.which()? {
            schema::step::ChangePeers(changes) => StepKind::ChangePeers(read_changes(changes?)?),
            schema::step::TransferLeader(to) => StepKind::TransferLeader(StoreId(to)),
        };
        let (region, epoch) = (RegionId(step.get_region_id()), read_epoch(step.get_epoch()?));
        Ok::<_, DecodeError>(Step { region, epoch, kind })
    };
    Ok(Ok(HeartbeatReply {
        next_report: if heard.get_tell_all() { NextReport::Full } else { NextReport::Changes },
        steps: steps.iter().map(read).collect::<Result<_, _>>()?,
        slow_call_after: Duration::from_millis(heard.get_slow_call_ms().into()),
        is_hurried: false,
        policy: SplitPolicy::default(),
        down: Vec::new(),
    }))
}

pub(super) fn reply_words(reply: &HeartbeatReply) -> usize {
    16 * reply.steps.len()
}

/// Says that an administrator is about to change a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HoldRegion(pub RegionId);

impl Call for HoldRegion {
    type Params = schema::link::hold_region_params::Owned;
    type Answer = ();

    fn write(&self, mut params: schema::link::hold_region_params::Builder<'_>) {
        params.set_region_id(self.0.0);
    }

    fn read(
        params: schema::link::hold_region_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self(RegionId(params.get_region_id())))
    }
}
