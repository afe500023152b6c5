//! What an administrator asks of the regions while all else goes on: splits, transfers of
//! leadership, peers added, removed, moved.

use super::callers::{Session, border};
use super::routing::Routes;
use pinion_capnp::admin;
use pinion_capnp::client::ClientError;
use pinion_capnp::{PeerChange, PeerChangeKind, Refusal};
use pinion_types::{PeerRole, Region, StoreId};
use pinion_workload::Random;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// Regions from which on nothing is split any more.
const REGIONS_MAX: usize = 12;
/// How long the administrator rests at most between two requests.
const RESTS_MAX_US: u64 = 1_200_000;
/// How often a request is brought to whoever is said to lead.
const TRIES_MAX: usize = 4;
/// Voters that a region keeps.
const VOTERS_MIN: usize = 2;

/// What was done, as far as the administrator was told.
#[derive(Default)]
pub(crate) struct AdminCounts {
    pub(crate) splits: Cell<u64>,
    pub(crate) transfers: Cell<u64>,
    pub(crate) added: Cell<u64>,
    pub(crate) removed: Cell<u64>,
    pub(crate) moved: Cell<u64>,
    pub(crate) replaced: Cell<u64>,
}

impl AdminCounts {
    /// Whether each of the requests was granted once.
    pub(crate) fn has_each(&self, mix: AdminMix) -> bool {
        let has = |is_enabled: bool, counts: &[&Cell<u64>]| {
            !is_enabled || counts.iter().all(|count| count.get() > 0)
        };
        has(mix.splits, &[&self.splits])
            && has(mix.transfers, &[&self.transfers])
            && has(mix.changes, &[&self.added, &self.removed, &self.moved])
    }
}

/// The kinds of request that an administrator may send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdminMix {
    pub(crate) splits: bool,
    pub(crate) transfers: bool,
    pub(crate) changes: bool,
}

enum AdminRequest {
    Split(Vec<u8>),
    Transfer(StoreId),
    Change(Vec<PeerChange>),
}

/// An administrator, at the clients' host.
pub(crate) struct Administrator {
    session: Rc<Session>,
    routes: Routes,
    random: Random,
    done: Rc<AdminCounts>,
    mix: AdminMix,
}

impl Administrator {
    pub(crate) fn new(
        session: Rc<Session>,
        routes: Routes,
        random: Random,
        done: Rc<AdminCounts>,
        mix: AdminMix,
    ) -> Self {
        Self { session, routes, random, done, mix }
    }

    /// Sends requests until the session stops.
    pub(crate) async fn run(mut self) {
        while !self.session.stopped.get() {
            pinion_runtime::sleep(Duration::from_micros(self.random.below(RESTS_MAX_US))).await;
            self.routes.refresh().await;
            let regions = self.routes.regions();
            if regions.is_empty() {
                continue;
            }
            let region = regions[self.random.index(regions.len())].clone();
            let Some(request) =
                self.draw_request(&region, regions.len()).filter(|request| self.may(request))
            else {
                continue;
            };
            if self.ask(&region, &request).await {
                self.count(&request);
            }
        }
    }

    fn may(&self, request: &AdminRequest) -> bool {
        match request {
            AdminRequest::Split(_) => self.mix.splits,
            AdminRequest::Transfer(_) => self.mix.transfers,
            AdminRequest::Change(_) => self.mix.changes,
        }
    }

    fn draw_request(&mut self, region: &Region, regions: usize) -> Option<AdminRequest> {
        let mut on = |wanted: fn(PeerRole) -> bool| {
            let there: Vec<_> = region
                .peers
                .iter()
                .filter(|peer| wanted(peer.role))
                .map(|peer| peer.store)
                .collect();
            (!there.is_empty()).then(|| there[self.random.index(there.len())])
        };
        let voter = on(|role| role == PeerRole::Voter);
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
        let free: Vec<_> = self
            .routes
            .stores()
            .into_iter()
            .filter(|store| region.peer_on(*store).is_none())
            .collect();
        let (all_free, free) =
            (free.clone(), (!free.is_empty()).then(|| free[self.random.index(free.len())]));
        let change = |kind| move |store| PeerChange { store, kind };
        Some(match self.random.below(14) {
            0..2 if regions < REGIONS_MAX => AdminRequest::Split(border(&mut self.random)),
            2..5 => AdminRequest::Transfer(voter?),
            5..6 => AdminRequest::Change(vec![free.map(change(PeerChangeKind::AddVoter))?]),
            6..7 => AdminRequest::Change(vec![free.map(change(PeerChangeKind::AddLearner))?]),
            7..8 if voters > VOTERS_MIN => {
                AdminRequest::Change(vec![voter.map(change(PeerChangeKind::Remove))?])
            }
            8 if voters > VOTERS_MIN => {
                AdminRequest::Change(vec![voter.map(change(PeerChangeKind::AddLearner))?])
            }
            9..11 => AdminRequest::Change(self.replace_several(region, &all_free)?),
            _ if voters >= VOTERS_MIN => AdminRequest::Change(vec![
                free.map(change(PeerChangeKind::AddVoter))?,
                voter.map(change(PeerChangeKind::Remove))?,
            ]),
            _ => return None,
        })
    }

    /// Several peers replaced at once, as far as there are stores without one: two others take the
    /// places of two voters, or one takes the place of one and another votes no more.
    fn replace_several(&mut self, region: &Region, free: &[StoreId]) -> Option<Vec<PeerChange>> {
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let voters: Vec<_> = voters.map(|peer| peer.store).collect();
        if voters.len() <= VOTERS_MIN {
            return None;
        }
        let first = self.random.index(voters.len());
        let (one, other) = (voters[first], voters[(first + 1) % voters.len()]);
        let change = |store, kind| PeerChange { store, kind };
        match free {
            [] => None,
            [free] => Some(vec![
                change(*free, PeerChangeKind::AddVoter),
                change(one, PeerChangeKind::Remove),
                change(other, PeerChangeKind::AddLearner),
            ]),
            [free, free_too, ..] => Some(vec![
                change(*free, PeerChangeKind::AddVoter),
                change(*free_too, PeerChangeKind::AddVoter),
                change(one, PeerChangeKind::Remove),
                change(other, PeerChangeKind::Remove),
            ]),
        }
    }

    /// Brings a request to the region's leader. Whether it was granted.
    async fn ask(&mut self, region: &Region, request: &AdminRequest) -> bool {
        for _ in 0..TRIES_MAX {
            let store = self.routes.leader(region);
            let Some((_, client)) = self.routes.connect_to(store).await else { return false };
            let client = client.with_timeout(Duration::from_secs(5));
            let answer = match request {
                AdminRequest::Split(key) => client
                    .ask(&admin::Split::raw((std::slice::from_ref(key)).to_vec()))
                    .await
                    .map(drop),
                AdminRequest::Transfer(to) => {
                    client.ask(&admin::TransferLeader { region: region.id, to: *to }).await
                }
                AdminRequest::Change(changes) => client
                    .ask(&admin::ChangePeers { region: region.id, changes: changes.clone() })
                    .await
                    .map(drop),
            };
            let error: Refusal = match answer {
                Ok(()) => return true,
                Err(ClientError::Refused(error)) => error,
                Err(_) => return false,
            };
            let may_ask_again =
                matches!(error, Refusal::NotLeader { .. } | Refusal::ServerBusy { .. });
            self.routes.heed(region, &error).await;
            if !may_ask_again {
                return false;
            }
            pinion_runtime::sleep(Duration::from_millis(20)).await;
        }
        false
    }

    fn count(&self, request: &AdminRequest) {
        let done = &self.done;
        let counter = match request {
            AdminRequest::Split(_) => &done.splits,
            AdminRequest::Transfer(_) => &done.transfers,
            AdminRequest::Change(changes) if changes.len() > 2 => &done.replaced,
            AdminRequest::Change(changes) if changes.len() > 1 => &done.moved,
            AdminRequest::Change(changes) if changes[0].kind == PeerChangeKind::Remove => {
                &done.removed
            }
            AdminRequest::Change(_) => &done.added,
        };
        counter.set(counter.get() + 1);
    }
}
