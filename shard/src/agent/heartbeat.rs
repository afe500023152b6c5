//! What a store tells the scheduler about itself, and the steps that it executes for it.
//!
//! Core 0 sends a heartbeat once a second, and when a step has ended. It has what has changed in
//! the regions that the store leads. The answer has the next steps. If a heartbeat or its answer is
//! lost, the next one tells everything again. While the scheduler expects steps or their results,
//! it asks for heartbeats many times a second.

use crate::agent::ClusterAgent;
use crate::agent::placement::{PeerSummary, StepUnderWay};
use crate::cluster::system_region::ClusterCall;
use crate::core::Core;
use crate::core::mailbox::NoAnswer;
use crate::core::survey::Survey;
use crate::options::ShardLimits;
use crate::region_changes::transfers::{RECEIVING_MAX, SENDING_MAX};
use crate::replica::{PENDING_LAG, Peer};
use futures_util::future::{Either, select};
use pinion_capnp_server::link::{HEARTBEAT_REGIONS_MAX, SendReport};
use pinion_runtime::cold::join_all;
use pinion_runtime::mailbox::oneshot;
use pinion_runtime::time::timeout;
use pinion_scheduler::view::{Digest, NextReport, RegionReport, SLOW_WRITE, StoreStatus};
use pinion_scheduler::{Heartbeat, HeartbeatReply, Step, StepKind};
use pinion_types::small_map::SmallSet;
use pinion_types::{Refusal, RegionId};
use std::pin::pin;
use std::time::Duration;

/// How long a heartbeat may take, with all attempts. Then the store begins anew.
const ANSWERED_WITHIN: Duration = Duration::from_secs(10);
/// Time between two heartbeats.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// How often a core looks whether it should still lead regions.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The least time between two heartbeats.
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(20);
/// How much longer a store waits that the scheduler has asked to hurry.
const HURRIED_WAIT: Duration = Duration::from_millis(30);
/// A change of a region's size is reported if it is at least so many bytes, and a twentieth.
const SIZE_CHANGE_BYTES: u64 = 8 << 20;
const SIZE_CHANGE_SHARE: u64 = 20;
/// It is also reported if it is over a sixteenth of the size at which regions are split.
const SPLIT_CHANGE_SHARE: u64 = 16;

/// What has changed in the regions that a core leads.
#[derive(Debug, Default)]
struct RegionUpdates {
    changed: Vec<RegionReport>,
    no_longer_led: Vec<RegionId>,
    digest: Digest,
    /// Bytes of this core's regions.
    bytes: u64,
    /// The core has no space for writes, or stops.
    refuses_writes: bool,
    /// How long the disk takes for a write of the log.
    write_time: Option<Duration>,
    /// What the core lacks.
    shortages: SmallSet<String>,
}

impl RegionUpdates {
    fn count(&mut self, region: RegionId, peer: &PeerSummary) {
        self.bytes += peer.bytes;
        if let Some(epoch) = peer.led_in {
            self.digest.add(region, epoch);
        }
    }
}

impl ClusterAgent {
    /// Reports to the scheduler and executes its steps, until the core stops.
    pub(crate) async fn report_to_scheduler(self) {
        // The number of the last heartbeat that was answered; 0 if everything is to be told.
        let mut answered = 0;
        while !self.core.has_failed() {
            answered = match timeout(ANSWERED_WITHIN, self.send_heartbeat(answered)).await {
                Some(Ok(answered)) => answered,
                Some(Err(refusal)) => {
                    log::debug!("the scheduler has not heard this store: {refusal}");
                    pinion_runtime::sleep(LOOK_EVERY).await;
                    0
                }
                None => {
                    log::debug!("the scheduler has not answered within {ANSWERED_WITHIN:?}");
                    0
                }
            };
            pinion_runtime::sleep(HEARTBEAT_PAUSE).await;
            if answered != 0 {
                self.wait_for_news().await;
            }
        }
    }

    /// Whether this core's disk is so slow that another store may have to lead.
    fn has_slow_disk(&self) -> bool {
        self.core.engine().log().write_time().is_some_and(|time| time >= SLOW_WRITE)
    }

    /// Waits until the next heartbeat is due, or the scheduler should hear something at once.
    async fn wait_for_news(&self) {
        if self.placement.is_hurried.get() {
            timeout(HURRIED_WAIT, self.cluster.until_news()).await;
            return;
        }
        let (begun, was_fit) = (pinion_runtime::now(), self.core.is_fit_to_lead());
        // A pause may end a little early.
        let is_due = || begun.elapsed() + LOOK_EVERY / 2 >= HEARTBEAT_EVERY;
        while !is_due() && self.core.is_fit_to_lead() == was_fit {
            let look = pinion_runtime::pause(LOOK_EVERY);
            let news = pin!(self.cluster.until_news());
            if let Either::Left(_) = select(news, pin!(look)).await {
                return;
            }
            if self.has_slow_disk() {
                return;
            }
        }
    }

    /// Sends what is new since the heartbeat `answered`. Returns the number of the last heartbeat;
    /// 0 if the scheduler asks for everything.
    async fn send_heartbeat(&self, answered: u64) -> Result<u64, Refusal> {
        let is_first = answered == 0;
        let cores = self.core.all_cores().map(|core| {
            self.core.call(core, async move |agent: ClusterAgent| agent.news_of_regions(is_first))
        });
        let of_cores: Result<Vec<RegionUpdates>, NoAnswer> =
            join_all(cores).await.into_iter().collect();
        let of_cores = of_cores.map_err(NoAnswer::for_read)?;
        let mut news = RegionUpdates::default();
        for of_core in of_cores {
            news.changed.extend(of_core.changed);
            news.no_longer_led.extend(of_core.no_longer_led);
            news.digest.merge(of_core.digest);
            news.bytes += of_core.bytes;
            news.refuses_writes |= of_core.refuses_writes;
            news.write_time = news.write_time.max(of_core.write_time);
            news.shortages.extend(of_core.shortages);
        }
        let status = self.store_status(&mut news);
        let mut previous = answered;
        loop {
            let rest = news.changed.split_off(news.changed.len().min(HEARTBEAT_REGIONS_MAX));
            let heartbeat = Heartbeat {
                store: self.core.store(),
                status: status.clone(),
                sequence: pinion_runtime::now().as_nanos().max(previous + 1),
                previous,
                regions: std::mem::replace(&mut news.changed, rest),
                no_longer_led: std::mem::take(&mut news.no_longer_led),
                has_more: !news.changed.is_empty(),
                digest: news.digest,
                load: self.changes.load().take_report(),
            };
            let (sequence, has_more) = (heartbeat.sequence, heartbeat.has_more);
            let report = Box::new(SendReport(heartbeat));
            let reply = self.cluster.ask_system_region(ClusterCall::Heartbeat(report)).await?;
            let HeartbeatReply { next_report, steps, slow_call_after, is_hurried, policy, down } =
                reply.heartbeat()?;
            self.cluster.catch_up().learn_down(&self.core, down);
            // One long write must not fill so many heartbeats that the disk counts as slow.
            self.placement.is_hurried.set(is_hurried && status.write_time < Some(SLOW_WRITE));
            self.changes.load().set_policy(policy);
            if self.core.metrics().set_slow_call_bound(slow_call_after) {
                self.core.tell_others(move |core: &Core| {
                    core.metrics().set_slow_call_bound(slow_call_after);
                });
            }
            for step in steps {
                self.core.tell(self.core.core_of(step.region), move |agent: &ClusterAgent| {
                    agent.begin_step(step);
                });
            }
            if next_report == NextReport::Full {
                return Ok(0);
            }
            if !has_more {
                return Ok(sequence);
            }
            previous = sequence;
        }
    }

    /// The state of the whole store, from the news of all its cores. It takes their shortages.
    fn store_status(&self, news: &mut RegionUpdates) -> StoreStatus {
        let free = self.core.engine().available_bytes();
        let cores = u32::try_from(self.core.all_cores().count()).unwrap_or(u32::MAX);
        let times = |each: usize| cores.saturating_mul(u32::try_from(each).unwrap_or(u32::MAX));
        let useful_sends =
            self.changes.snapshots().useful_sends(self.core.live().snapshot_bytes_per_second());
        StoreStatus {
            capacity_bytes: news.bytes + free,
            cores,
            receives_max: times(RECEIVING_MAX),
            sends_max: times(SENDING_MAX).min(useful_sends),
            refuses_writes: news.refuses_writes,
            has_wrong_clock: false,
            write_time: news.write_time,
            replicas: Some(self.core.limits().replicas),
            shortages: std::mem::take(&mut news.shortages).into_iter().collect(),
        }
    }

    /// What has changed in the regions that this core leads since it was last asked, or all of
    /// them.
    fn news_of_regions(&self, all: bool) -> RegionUpdates {
        let (mut news, mut told) = (RegionUpdates::default(), self.placement.told.borrow_mut());
        news.refuses_writes = !self.core.is_fit_to_lead();
        news.write_time = self.core.engine().log().write_time();
        self.core.engine().log().forget_write_time();
        news.shortages.extend(self.core.engine().shortages());
        let mut summaries = self.placement.summaries.borrow_mut();
        if all {
            told.clear();
            *summaries = Survey::default();
        }
        let has_seen_all = summaries.update(self.core.regions(), |peer| {
            if !peer.serves() {
                news.no_longer_led.extend(told.remove(&peer.id()).map(|_| peer.id()));
            } else if told
                .get(&peer.id())
                .is_none_or(|there| is_news(there, peer, self.core.limits()))
            {
                let report = report_of(peer);
                news.changed.push(report.clone());
                told.insert(peer.id(), report);
            }
            Some(PeerSummary {
                bytes: peer.tree().size().bytes(),
                led_in: peer.serves().then(|| peer.region().epoch),
            })
        });
        if has_seen_all {
            let gone = told.extract_if(|id, _| !summaries.facts().contains_key(id));
            news.no_longer_led.extend(gone.map(|(id, _)| id));
        }
        news.no_longer_led.sort_unstable();
        for (id, summary) in summaries.facts() {
            news.count(*id, summary);
        }
        news
    }

    /// Ends a step of the scheduler: an administrator changes the region.
    pub(crate) fn end_step(&self, region: RegionId) {
        self.placement.steps.borrow_mut().remove(&region);
    }

    /// Begins a step of the scheduler, unless it is under way. It replaces another step
    /// for the same region.
    fn begin_step(&self, step: Step) {
        let mut steps = self.placement.steps.borrow_mut();
        if steps.get(&step.region).is_some_and(|there| there.kind == step.kind) {
            return;
        }
        let (canceled, is_canceled) = oneshot::channel();
        let under_way = StepUnderWay { kind: step.kind.clone(), _canceled: canceled };
        steps.insert(step.region, under_way);
        let agent = self.clone();
        pinion_runtime::spawn(async move {
            let execution = pin!(agent.execute_step(&step));
            let Either::Left((outcome, _)) = select(execution, is_canceled).await else { return };
            if let Err(refusal) = outcome {
                log::debug!("region {}: {:?} is not done: {refusal}", step.region, step.kind);
            }
            agent.placement.steps.borrow_mut().remove(&step.region);
            agent.cluster.report_news();
        });
    }

    async fn execute_step(&self, step: &Step) -> Result<(), Refusal> {
        let peer = self.cluster.leading(step.region)?;
        let epoch = peer.region().epoch;
        if epoch != step.epoch {
            let text = format!("the step is for epoch {:?}, not {epoch:?}", step.epoch);
            return Err(Refusal::invalid(text));
        }
        match &step.kind {
            StepKind::ChangePeers(changes) => {
                self.cluster.change_members(step.region, changes).await
            }
            StepKind::TransferLeader(to) => {
                // A new voter ignores a transfer that overtakes the commit of its promotion. Raft
                // waits until it has this entry, which carries the commit index.
                if self.core.is_fit_to_lead() && !self.has_slow_disk() {
                    timeout(LOOK_EVERY, self.proposer.wait_for_entries(&peer)).await;
                }
                self.cluster.transfer_leader(step.region, *to).await
            }
        }
    }
}

fn report_of(peer: &Peer) -> RegionReport {
    let size = peer.tree().size();
    RegionReport {
        region: peer.region().clone(),
        leader: Some(peer.peer().store),
        term: peer.term(),
        bytes: size.bytes(),
        keys: size.keys,
        pending: peer.lagging(PENDING_LAG),
    }
}

/// Whether a region has changed so much since it was told that the scheduler should hear of it.
/// Each region is asked once a second, so nothing is copied.
fn is_news(told: &RegionReport, now: &Peer, limits: &ShardLimits) -> bool {
    let size = now.tree().size();
    let change = told.bytes.abs_diff(size.bytes());
    let matters_for_merges = |told: u64, now: u64, split: u64| {
        (told == 0) != (now == 0) || (split > 0 && told.abs_diff(now) > split / SPLIT_CHANGE_SHARE)
    };
    told.region.epoch != now.region().epoch
        || told.term != now.term()
        || told.pending != now.lagging(PENDING_LAG)
        || change >= SIZE_CHANGE_BYTES.max(told.bytes / SIZE_CHANGE_SHARE)
        || matters_for_merges(told.bytes, size.bytes(), limits.region_split_bytes)
        || matters_for_merges(told.keys, size.keys, limits.region_split_keys)
}
