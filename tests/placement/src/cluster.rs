//! Stores in virtual time: they report, execute steps, fail one in a hundred, stop and come back.
//!
//! A step that sends data takes as long as the data at [`RATE_BYTES_PER_S`]. Nothing else of Raft
//! is here.

use crate::stopwatch::Stopwatch;
use pinion_scheduler::plan::Component;
use pinion_scheduler::view::{
    Condition, Digest, NextReport, RegionReport, StoreConfig, StoreState, StoreStatus,
};
use pinion_scheduler::{ClusterView, Heartbeat, Placement, Settings, Step, StepKind};
use pinion_types::map::{HashMap, HashSet};
use pinion_types::{
    Epoch, Peer, PeerChangeKind, PeerId, PeerRole, Region, RegionId, StoreId, Term,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::time::Duration;

/// Bytes a second of each snapshot.
pub(crate) const RATE_BYTES_PER_S: u64 = 25 << 20;
/// What a step takes without data, and what a snapshot takes besides it.
const STEP_TAKES: Duration = Duration::from_millis(20);
const SNAPSHOT_TAKES: Duration = Duration::from_millis(200);
/// One step in so many fails.
const FAILS: u32 = 100;
/// How long a region has no leader when its store stops.
const ELECTION_TAKES: Duration = Duration::from_secs(1);
const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Regions of one heartbeat at most.
const REGIONS_MAX: usize = 1000;
/// Stores that one plan may look at.
const BUDGET: usize = 5000;
/// The time between two plans, and after one that was not finished.
const PLAN_EVERY: Duration = Duration::from_millis(50);
const PLAN_AGAIN: Duration = Duration::from_millis(5);

/// A cluster and its scheduler.
pub(crate) struct Cluster {
    pub(crate) view: ClusterView,
    pub(crate) now: Duration,
    pub(crate) stores: Vec<Store>,
    /// Region n is at index n - 1.
    pub(crate) regions: Vec<RegionReport>,
    pub(crate) done: Totals,
    pub(crate) stopwatch: Stopwatch,
    random: fastrand::Rng,
    events: BinaryHeap<Reverse<(Duration, u64, Event)>>,
    events_count: u64,
    steps: HashMap<RegionId, StepKind>,
    peers: u64,
    next_plan: Duration,
    counted: Duration,
}

/// A store.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) is_up: bool,
    is_draining: bool,
    pub(crate) status: StoreStatus,
    /// Regions that it leads, and those that the scheduler has not heard of.
    pub(crate) led: BTreeSet<RegionId>,
    news: BTreeSet<RegionId>,
    no_longer_led: Vec<RegionId>,
    answered: u64,
    digest: Digest,
    /// Heartbeats of before a stop count for nothing.
    incarnation: u64,
}

/// What has happened so far.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) bytes_moved: u64,
    /// Replicas that came to a store and left it again.
    pub(crate) moved_twice: usize,
    arrived: HashSet<(RegionId, StoreId)>,
    pub(crate) last_move: Duration,
    /// When the scheduler had planned something last.
    pub(crate) last_change: Duration,
    /// Replicas that came to a store while it was drained.
    pub(crate) moved_to_draining: usize,
    /// By the number of live voters: how many repairs began, and when the last one did.
    pub(crate) repairs: BTreeMap<usize, (usize, Duration)>,
    /// Repairs that began while a region with the same leader and fewer live voters waited.
    pub(crate) repairs_out_of_order: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Heartbeat { store: usize, incarnation: u64, follows: bool },
    Done { region: RegionId, fails: bool },
    Elect(RegionId),
}

impl Cluster {
    pub(crate) fn new(settings: Settings, seed: u64) -> Self {
        Self {
            view: ClusterView::new(settings, Duration::ZERO),
            now: Duration::ZERO,
            stores: Vec::new(),
            regions: Vec::new(),
            done: Totals::default(),
            stopwatch: Stopwatch::default(),
            random: fastrand::Rng::with_seed(seed),
            events: BinaryHeap::new(),
            events_count: 0,
            steps: HashMap::default(),
            peers: 0,
            next_plan: Duration::ZERO,
            counted: Duration::ZERO,
        }
    }

    /// Adds a store in a zone, a rack and a host of its own.
    pub(crate) fn add_store(&mut self, zone: usize, rack: usize, capacity_bytes: u64) {
        let index = self.stores.len();
        let labels = [("zone", zone), ("rack", rack), ("host", index)];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_string()));
        let config = StoreConfig { labels: labels.into(), ..StoreConfig::default() };
        self.view.configure_store(id(index), config, self.now);
        let status = StoreStatus {
            capacity_bytes,
            cores: 16,
            receives_max: 16,
            sends_max: 8,
            replicas: Some(self.view.settings().replicas),
            write_time: Some(Duration::from_millis(1)),
            ..StoreStatus::default()
        };
        self.stores.push(Store { is_up: true, status, ..Store::default() });
        // The stores do not all report at the same moment.
        let offset = HEARTBEAT_EVERY.mul_f64(self.random.f64());
        self.schedule(offset, Event::Heartbeat { store: index, incarnation: 0, follows: true });
    }

    /// Adds a region with voters on these stores, of which the first leads.
    pub(crate) fn add_region(&mut self, bytes: u64, voters: &[usize]) {
        let region = RegionId(self.regions.len() as u64 + 1);
        // The first region begins before all keys, and the last ends after them.
        let start = if region.0 == 1 { Vec::new() } else { key(region.0) };
        if let Some(last) = self.regions.last_mut() {
            last.region.end.clone_from(&start);
        }
        let peers = voters.iter().map(|store| {
            self.peers += 1;
            Peer { id: PeerId(self.peers), store: id(*store), role: PeerRole::Voter }
        });
        let peers = peers.collect();
        let epoch = Epoch::INITIAL;
        self.regions.push(RegionReport {
            region: Region { id: region, start, end: Vec::new(), epoch, peers },
            leader: None,
            term: Term(5),
            bytes,
            ..RegionReport::default()
        });
        self.lead(region, voters[0]);
    }

    /// Splits a region at these keys. Returns all parts, which have its leader and its stores.
    pub(crate) fn split(&mut self, region: RegionId, borders: Vec<Vec<u8>>) -> Vec<Region> {
        self.steps.remove(&region);
        let mut part = self.region(region).clone();
        let store = &mut self.stores[store_index(part.leader.expect("a leader splits"))];
        store.digest.remove(region, part.region.epoch);
        part.region.epoch.version += 1;
        part.bytes /= borders.len() as u64 + 1;
        let mut parts = Vec::new();
        for end in borders.into_iter().chain([part.region.end.clone()]) {
            let id = part.region.id;
            part.region.end.clone_from(&end);
            store.led.insert(id);
            store.news.insert(id);
            store.digest.add(id, part.region.epoch);
            match self.regions.get_mut(region_index(id)) {
                Some(there) => there.clone_from(&part),
                None => self.regions.push(part.clone()),
            }
            parts.push(part.region.clone());
            (part.region.id, part.region.start) = (RegionId(self.regions.len() as u64 + 1), end);
        }
        parts
    }

    pub(crate) fn set_state(&mut self, index: usize, state: StoreState) {
        self.stores[index].is_draining = state == StoreState::Draining;
        let there = self.view.stores().find(|there| there.store == id(index));
        let config = StoreConfig { state, ..there.expect("the store is there").config };
        self.view.configure_store(id(index), config, self.now);
    }

    /// How many regions have too few voters on running stores, whatever the scheduler believes.
    pub(crate) fn regions_lacking_voters(&self) -> usize {
        let is_live = |peer: &&Peer| {
            peer.role == PeerRole::Voter && self.stores[store_index(peer.store)].is_up
        };
        let voters =
            self.regions.iter().map(|report| report.region.peers.iter().filter(is_live).count());
        voters.filter(|voters| *voters < self.view.settings().replicas).count()
    }

    fn schedule(&mut self, after: Duration, event: Event) {
        self.events_count += 1;
        self.events.push(Reverse((self.now + after, self.events_count, event)));
    }

    fn region(&mut self, region: RegionId) -> &mut RegionReport {
        &mut self.regions[region_index(region)]
    }

    /// Gives a region another leader.
    fn lead(&mut self, region: RegionId, index: usize) {
        let there = self.region(region);
        let (before, epoch) = (there.leader.replace(id(index)), there.region.epoch);
        there.term.0 += 1;
        if let Some(before) = before {
            let store = &mut self.stores[store_index(before)];
            store.led.remove(&region);
            store.news.remove(&region);
            store.no_longer_led.push(region);
            store.digest.remove(region, epoch);
        }
        let store = &mut self.stores[index];
        store.led.insert(region);
        store.news.insert(region);
        store.digest.add(region, epoch);
    }

    /// Another store becomes the scheduler: it knows the list of stores, and nothing else. What the
    /// last one knew.
    pub(crate) fn begin_anew(&mut self) -> ClusterView {
        let stores: Vec<_> = self.view.stores().collect();
        let view = self.stopwatch.measure(self.now, || {
            let mut view = ClusterView::new(self.view.settings().clone(), self.now);
            for there in stores {
                view.configure_store(there.store, there.config, self.now);
            }
            view
        });
        (self.counted, self.next_plan) = (self.now, self.now);
        std::mem::replace(&mut self.view, view)
    }

    /// A store is gone, and others lead its regions soon.
    pub(crate) fn stop(&mut self, index: usize) {
        let store = &mut self.stores[index];
        store.is_up = false;
        store.incarnation += 1;
        let led: Vec<RegionId> = store.led.iter().copied().collect();
        for region in led {
            self.steps.remove(&region);
            self.schedule(ELECTION_TAKES, Event::Elect(region));
        }
    }

    /// A store is back, with what it had.
    pub(crate) fn start(&mut self, index: usize) {
        let store = &mut self.stores[index];
        store.is_up = true;
        store.answered = 0;
        let incarnation = store.incarnation;
        self.schedule(
            Duration::ZERO,
            Event::Heartbeat { store: index, incarnation, follows: true },
        );
    }

    /// Lets so much time pass.
    pub(crate) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(Reverse((at, _, _))) = self.events.peek()
            && *at <= end
        {
            let Some(Reverse((at, _, event))) = self.events.pop() else { break };
            self.now = at;
            match event {
                Event::Heartbeat { store, incarnation, follows } => {
                    self.heartbeat(store, incarnation, follows);
                }
                Event::Done { region, fails } => self.finish(region, fails),
                Event::Elect(region) => self.elect(region),
            }
        }
        self.now = end;
    }

    /// Runs until nothing was planned for `quiet`, or `limit` has passed.
    pub(crate) fn rest(&mut self, quiet: Duration, limit: Duration) {
        let begun = self.now;
        while self.now < begun + limit
            && (self.view.operators().next().is_some()
                || self.now < self.done.last_change.max(begun) + quiet)
        {
            self.run(Duration::from_secs(1));
        }
    }

    fn elect(&mut self, region: RegionId) {
        let report = self.region(region).clone();
        let leader = report.leader.map(store_index);
        if leader.is_some_and(|leader| self.stores[leader].is_up) {
            return;
        }
        let voters: Vec<usize> =
            Placement::of(&report.region, None).voters().map(store_index).collect();
        let able: Vec<usize> =
            voters.iter().copied().filter(|index| self.stores[*index].is_up).collect();
        match able.len() * 2 > voters.len() {
            true => {
                let next = able[self.random.usize(..able.len())];
                self.lead(region, next);
            }
            false => self.schedule(ELECTION_TAKES, Event::Elect(region)),
        }
    }

    fn heartbeat(&mut self, index: usize, incarnation: u64, follows: bool) {
        if !self.stores[index].is_up || self.stores[index].incarnation != incarnation {
            return;
        }
        if follows {
            self.schedule(HEARTBEAT_EVERY, Event::Heartbeat { store: index, incarnation, follows });
        }
        loop {
            let heartbeat = self.next_heartbeat(index);
            let has_more = heartbeat.has_more;
            let sequence = heartbeat.sequence;
            let before = self.view.operators_begun();
            let (next_report, steps) = self.take_heartbeat(heartbeat);
            if self.view.operators_begun() != before {
                self.done.last_change = self.now;
                self.note_repairs();
            }
            for step in steps {
                self.begin(step);
            }
            match next_report {
                NextReport::Full => self.stores[index].answered = 0,
                NextReport::Changes => self.stores[index].answered = sequence,
            }
            if !has_more && next_report == NextReport::Changes {
                return;
            }
        }
    }

    /// Does what the scheduler's driver in a real store does, in the same stretches.
    fn take_heartbeat(&mut self, mut heartbeat: Heartbeat) -> (NextReport, Vec<Step>) {
        let (now, store) = (self.now, heartbeat.store);
        let mut stretch = || {
            if self.view.hear_part(&mut heartbeat, now) {
                return None;
            }
            if now.saturating_sub(self.counted) >= HEARTBEAT_EVERY {
                self.view.pass_time(now.saturating_sub(self.counted), now);
                self.counted = now;
            }
            let next_report = self.view.hear(std::mem::take(&mut heartbeat), now);
            if now >= self.next_plan {
                let has_more = self.view.plan(now, BUDGET);
                self.next_plan = now + if has_more { PLAN_AGAIN } else { PLAN_EVERY };
            }
            Some((next_report.expect("the store is known"), self.view.steps_for(store)))
        };
        loop {
            if let Some(answer) = self.stopwatch.measure(now, &mut stretch) {
                return answer;
            }
        }
    }

    /// Counts the repairs that have just begun, and those that overtook a more urgent one.
    fn note_repairs(&mut self) {
        let view = &self.view;
        let new = view.operators().filter(|operator| operator.begun == self.now);
        let new: Vec<_> = new.filter(|operator| operator.reason == Component::Missing).collect();
        if new.is_empty() {
            return;
        }
        let down = view.stores().filter(|store| store.condition == Condition::Down);
        let down: Vec<StoreId> = down.map(|store| store.store).collect();
        let running: HashSet<RegionId> = view.operators().map(|operator| operator.region).collect();
        let live_voters = |region: &RegionId| {
            let peers = self.regions[region_index(*region)].region.peers.iter();
            peers.filter(|peer| peer.role == PeerRole::Voter && !down.contains(&peer.store)).count()
        };
        for operator in new {
            let voters = live_voters(&operator.region);
            let leader = operator.from.leader().expect("a leader executes the steps");
            let mut led = self.stores[store_index(leader)].led.iter();
            let overtakes =
                led.any(|other| live_voters(other) < voters && !running.contains(other));
            self.done.repairs_out_of_order += usize::from(overtakes);
            let repairs = self.done.repairs.entry(voters).or_default();
            *repairs = (repairs.0 + 1, self.now);
        }
    }

    fn next_heartbeat(&mut self, index: usize) -> Heartbeat {
        let store = &mut self.stores[index];
        if store.answered == 0 {
            store.news = store.led.clone();
            store.no_longer_led.clear();
        }
        let told: Vec<RegionId> = store.news.iter().take(REGIONS_MAX).copied().collect();
        if told.len() == store.news.len() {
            store.news.clear();
        } else {
            store.news = store.news.split_off(&RegionId(told[told.len() - 1].0 + 1));
        }
        let mut heartbeat = Heartbeat {
            store: id(index),
            status: store.status.clone(),
            sequence: store.answered + 1,
            previous: store.answered,
            no_longer_led: std::mem::take(&mut store.no_longer_led),
            has_more: !store.news.is_empty(),
            digest: store.digest,
            regions: Vec::with_capacity(told.len()),
            load: None,
        };
        heartbeat.regions.extend(told.into_iter().map(|region| self.region(region).clone()));
        heartbeat
    }

    fn begin(&mut self, step: Step) {
        if self.steps.get(&step.region) == Some(&step.kind) {
            return;
        }
        let bytes = self.region(step.region).bytes;
        let now = Placement::of(&self.region(step.region).region, None);
        let takes = match &step.kind {
            StepKind::ChangePeers(changes)
                if changes.iter().any(|change| {
                    change.kind != PeerChangeKind::Remove && !now.has(change.store)
                }) =>
            {
                SNAPSHOT_TAKES + Duration::from_millis(bytes * 1000 / RATE_BYTES_PER_S)
            }
            _ => STEP_TAKES,
        };
        let fails = self.random.u32(..FAILS) == 0;
        self.steps.insert(step.region, step.kind);
        self.schedule(takes, Event::Done { region: step.region, fails });
    }

    fn finish(&mut self, region: RegionId, fails: bool) {
        let Some(kind) = self.steps.remove(&region) else { return };
        let Some(leader) = self.region(region).leader.map(store_index) else { return };
        if !fails {
            match kind {
                StepKind::TransferLeader(to) if self.stores[store_index(to)].is_up => {
                    self.lead(region, store_index(to));
                }
                StepKind::TransferLeader(_) => {}
                StepKind::ChangePeers(changes) => self.change_peers(region, leader, &changes),
            }
        }
        let incarnation = self.stores[leader].incarnation;
        self.schedule(STEP_TAKES, Event::Heartbeat { store: leader, incarnation, follows: false });
    }

    fn change_peers(
        &mut self,
        region: RegionId,
        leader: usize,
        changes: &[pinion_types::PeerChange],
    ) {
        let (now, bytes) = (self.now, self.region(region).bytes);
        let before = self.region(region).region.epoch;
        for change in changes {
            let peer = PeerId(self.peers + 1);
            let role = match change.kind {
                PeerChangeKind::AddVoter => PeerRole::Voter,
                _ => PeerRole::Learner,
            };
            let peers = &mut self.region(region).region.peers;
            let there = peers.iter_mut().find(|peer| peer.store == change.store);
            match (change.kind, there) {
                (PeerChangeKind::Remove, _) => {
                    peers.retain(|peer| peer.store != change.store);
                    let twice = self.done.arrived.remove(&(region, change.store));
                    self.done.moved_twice += usize::from(twice);
                }
                (_, Some(there)) => there.role = role,
                (_, None) => {
                    peers.push(Peer { id: peer, store: change.store, role });
                    self.peers += 1;
                    self.done.bytes_moved += bytes;
                    self.done.last_move = now;
                    let target = &self.stores[store_index(change.store)];
                    self.done.moved_to_draining += usize::from(target.is_draining);
                    self.done.arrived.insert((region, change.store));
                }
            }
        }
        self.region(region).region.epoch.conf_ver += 1;
        let after = self.region(region).region.epoch;
        let store = &mut self.stores[leader];
        store.digest.remove(region, before);
        store.digest.add(region, after);
        store.news.insert(region);
    }
}

/// The id of the store at an index.
pub(crate) fn id(index: usize) -> StoreId {
    StoreId(index as u64 + 1)
}

pub(crate) fn store_index(store: StoreId) -> usize {
    usize::try_from(store.0 - 1).expect("stores fit in memory")
}

pub(crate) fn region_index(region: RegionId) -> usize {
    usize::try_from(region.0 - 1).expect("regions fit in memory")
}

pub(crate) fn key(number: u64) -> Vec<u8> {
    [b"r".as_slice(), &number.to_be_bytes()].concat()
}
