//! A small cluster for tests: stores that report, and leaders that do what they are told at once.

use crate::operator::{OperatorResult, Step};
use crate::placement::{Placement, StepKind};
use crate::settings::Settings;
use crate::view::{
    ClusterView, Digest, Heartbeat, NextReport, RegionReport, StoreConfig, StoreState, StoreStatus,
};
use pinion_types::{
    Epoch, Peer, PeerChangeKind, PeerId, PeerRole, Region, RegionId, StoreId, Term,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub(crate) const GIB: u64 = 1 << 30;
/// What a plan may cost. It is more than any test needs.
pub(crate) const BUDGET: usize = 1_000_000;

/// A cluster and its scheduler.
#[derive(Debug, Default)]
pub(crate) struct Model {
    pub(crate) view: ClusterView,
    pub(crate) now: Duration,
    /// What the stores say of themselves.
    pub(crate) status: BTreeMap<StoreId, StoreStatus>,
    /// Stores that do not report.
    pub(crate) away: BTreeSet<StoreId>,
    /// The regions as they are.
    pub(crate) regions: BTreeMap<RegionId, RegionReport>,
    peers: u64,
    sequence: u64,
}

impl Model {
    pub(crate) fn new(settings: Settings) -> Self {
        Self { view: ClusterView::new(settings, Duration::ZERO), ..Self::default() }
    }

    /// Adds a store with 1,000 GiB and one core. `labels` are such as `zone=a rack=1`.
    pub(crate) fn store(&mut self, id: u64, labels: &str) {
        let label = |word: &str| {
            let (name, value) = word.split_once('=').unwrap();
            (name.to_owned(), value.to_owned())
        };
        let config = StoreConfig {
            labels: labels.split_whitespace().map(label).collect(),
            ..StoreConfig::default()
        };
        self.view.configure_store(StoreId(id), config, self.now);
        let status = StoreStatus {
            capacity_bytes: 1000 * GIB,
            cores: 1,
            receives_max: 4,
            sends_max: 2,
            ..StoreStatus::default()
        };
        self.status.insert(StoreId(id), status);
    }

    pub(crate) fn set_state(&mut self, id: u64, state: StoreState) {
        let config = StoreConfig { state, ..self.view.stores[&StoreId(id)].config.clone() };
        self.view.configure_store(StoreId(id), config, self.now);
    }

    /// Adds a region after those that there are. Its replicas are such as `1* 2 3l`: `*` marks the
    /// leader, `l` a learner.
    pub(crate) fn region(&mut self, id: u64, bytes: u64, replicas: &str) {
        let start = if self.regions.is_empty() {
            Vec::new()
        } else {
            vec![b'r', u8::try_from(id).unwrap()]
        };
        if let Some((_, last)) = self.regions.last_key_value() {
            let last = last.region.id;
            self.regions.get_mut(&last).unwrap().region.end.clone_from(&start);
        }
        let (peers, leader) = self.peers(replicas);
        let region =
            Region { id: RegionId(id), start, end: Vec::new(), epoch: Epoch::INITIAL, peers };
        let report = RegionReport { region, leader, term: Term(6), bytes, ..Default::default() };
        self.regions.insert(RegionId(id), report);
    }

    fn peers(&mut self, replicas: &str) -> (Vec<Peer>, Option<StoreId>) {
        let mut leader = None;
        let peers = replicas.split_whitespace().map(|word| {
            let store = StoreId(word.trim_end_matches(['*', 'l']).parse().unwrap());
            if word.ends_with('*') {
                leader = Some(store);
            }
            self.peers += 1;
            let role = if word.ends_with('l') { PeerRole::Learner } else { PeerRole::Voter };
            Peer { id: PeerId(self.peers), store, role }
        });
        (peers.collect(), leader)
    }

    /// Every store that is there reports everything.
    pub(crate) fn report(&mut self) {
        let there: Vec<_> =
            self.status.iter().map(|(store, status)| (*store, status.clone())).collect();
        for (store, status) in there.into_iter().filter(|(store, _)| !self.away.contains(store)) {
            if self.view.stores[&store].config.state == StoreState::Removed {
                continue;
            }
            let led = self.regions.values().filter(|report| report.leader == Some(store));
            let regions: Vec<_> = led.cloned().collect();
            let mut digest = Digest::default();
            for report in &regions {
                digest.add(report.region.id, report.region.epoch);
            }
            self.sequence += 1;
            let heartbeat = Heartbeat {
                store,
                status,
                sequence: self.sequence,
                previous: 0,
                regions,
                digest,
                ..Heartbeat::default()
            };
            assert_eq!(
                self.view.hear(heartbeat, self.now),
                Ok(NextReport::Changes),
                "store {store}"
            );
        }
    }

    /// Lets time pass, with a heartbeat of each store in every second.
    pub(crate) fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.view.pass_time(Duration::from_secs(1), self.now);
            self.elect();
            self.report();
        }
    }

    /// Regions whose leader is away get another one, if a quorum is left.
    fn elect(&mut self) {
        for report in self.regions.values_mut() {
            let voters: Vec<StoreId> = Placement::of(&report.region, None).voters().collect();
            let there: Vec<_> = voters.iter().filter(|id| !self.away.contains(id)).collect();
            let has_leader = report.leader.is_some_and(|leader| !self.away.contains(&leader));
            if !has_leader && there.len() * 2 > voters.len() {
                report.leader = there.first().map(|store| **store);
                report.term.0 += 1;
            }
        }
    }

    /// Plans once. The new operators as text, such as `space 1: 1* 2 3 -> 1* 2 4`.
    pub(crate) fn plan(&mut self) -> Vec<String> {
        let before: BTreeSet<_> = self.view.operators().map(|there| there.region).collect();
        self.view.plan(self.now, BUDGET);
        let new = self.view.operators().filter(|there| !before.contains(&there.region));
        new.map(|operator| {
            let (from, goal) = (text(&operator.from), text(&operator.goal));
            format!("{} {}: {from} -> {goal}", operator.reason, operator.region)
        })
        .collect()
    }

    /// The stores do all that is planned, until nothing is left to do. Returns the operators.
    pub(crate) fn settle(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        for _ in 0..10_000 {
            self.report();
            let planned = self.plan();
            self.execute();
            if planned.is_empty() && self.view.operators().next().is_none() {
                return all;
            }
            all.extend(planned);
        }
        panic!("planning does not end: {:?}", all.split_off(all.len() - 10));
    }

    /// The leaders do their steps, and report, until no operator has a step left.
    pub(crate) fn execute(&mut self) {
        for _ in 0..10 {
            let stores: Vec<StoreId> = self.status.keys().copied().collect();
            let there = stores.into_iter().filter(|store| !self.away.contains(store));
            let steps: Vec<Step> = there.flat_map(|store| self.view.steps_for(store)).collect();
            if steps.is_empty() {
                return;
            }
            for step in steps {
                self.do_step(step);
            }
            self.report();
        }
        panic!("steps without end: {:?}", self.view.operators().next());
    }

    fn do_step(&mut self, step: Step) {
        let report = self.regions.get_mut(&step.region).unwrap();
        if step.epoch != report.region.epoch {
            return;
        }
        match step.kind {
            StepKind::TransferLeader(to) => {
                let target = report.region.peer_on(to).unwrap();
                assert_eq!(target.role, PeerRole::Voter, "only a voter can lead");
                report.leader = Some(to);
                report.term.0 += 1;
            }
            StepKind::ChangePeers(changes) => {
                for change in changes {
                    assert!(
                        change.kind == PeerChangeKind::AddVoter
                            || report.leader != Some(change.store),
                        "the leader's own replica goes: {report:?}"
                    );
                    let there =
                        report.region.peers.iter_mut().find(|peer| peer.store == change.store);
                    match (change.kind, there) {
                        (PeerChangeKind::Remove, _) => {
                            report.region.peers.retain(|peer| peer.store != change.store);
                        }
                        (kind, Some(peer)) => peer.role = role_of(kind),
                        (kind, None) => {
                            self.peers += 1;
                            report.region.peers.push(Peer {
                                id: PeerId(self.peers),
                                store: change.store,
                                role: role_of(kind),
                            });
                        }
                    }
                }
                report.region.epoch.conf_ver += 1;
            }
        }
    }

    /// Where a region is, such as `1* 2 3`.
    pub(crate) fn placement(&self, region: u64) -> String {
        let report = &self.regions[&RegionId(region)];
        text(&Placement::of(&report.region, report.leader))
    }

    /// How the last operator has ended.
    pub(crate) fn last_result(&self) -> Option<OperatorResult> {
        self.view.ended_operators().next().map(|ended| ended.result)
    }
}

fn role_of(kind: PeerChangeKind) -> PeerRole {
    if kind == PeerChangeKind::AddVoter { PeerRole::Voter } else { PeerRole::Learner }
}

/// A placement such as `1* 2 3l`.
pub(crate) fn text(placement: &Placement) -> String {
    let replica = |store: StoreId| match (placement.leader(), placement.has_voter(store)) {
        (Some(leader), _) if leader == store => format!("{store}*"),
        (_, true) => format!("{store}"),
        (_, false) => format!("{store}l"),
    };
    placement.stores().map(replica).collect::<Vec<_>>().join(" ")
}
