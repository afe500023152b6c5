//! Stops and pauses machines, sets one clock wrong, and removes stores.
//!
//! At most one clock is wrong at a time. With two stores no majority can tell which, so the cluster
//! shrinks to two only if all clocks are right or it has found the wrong one.
//!
//! Days pass only while no store runs, because that costs nothing. A store that is away at such an
//! outage, or that stays away after it, has been away for days by itself.

use super::campaign::Scene;
use super::{DAY, HOUR, MINUTE, SECOND};
use crate::support::cluster::{Cluster, Store};
use futures_util::future::join_all;
use pinion_runtime::sim::Host;
use pinion_runtime::{Instant, now, sleep};
use pinion_types::CoreId;
use pinion_workload::Random;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// How long the stores may take to agree about the time after a change.
const CALM_AFTER: Duration = Duration::from_secs(8);
/// How long they take to find a clock that is far off.
const FOUND_AFTER: Duration = Duration::from_secs(3);
/// How long the callers are busier after a change.
const BUSY_FOR: Duration = Duration::from_secs(2);
/// The callers' core on which stores are removed.
const OPERATOR: CoreId = CoreId(50);

/// What the callers know of the faults.
#[derive(Default)]
pub(super) struct Conditions {
    /// It grows with each change.
    pub(super) changes: Cell<u64>,
    /// Whether a change has just happened.
    pub(super) is_fresh: Cell<bool>,
    /// Whether the stores that run have had the time and the means to find the right time.
    pub(super) is_calm: Cell<bool>,
    /// The most by which a clock has been ahead since the cluster was last calm.
    pub(super) doubt: Cell<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    Stopped(Instant),
    Paused(Instant),
    Removed,
}

#[derive(Clone, Copy, Debug)]
struct WrongClock {
    index: usize,
    by: Duration,
    is_ahead: bool,
}

/// The machines of a cluster, in the hands of the seed.
pub(super) struct Machines<'a> {
    cluster: &'a Cluster<'a>,
    callers: &'a Host,
    scene: &'a Rc<Scene>,
    random: Random,
    states: Vec<State>,
    wrong: Option<WrongClock>,
}

/// Lets a machine go on whose monotonic clock has stood still. Its wall clock has not.
pub(super) fn resume_after(host: &Host, paused_for: Duration) {
    host.put_wall_clock_forward(paused_for);
    host.resume();
}

pub(super) fn step_clock(host: &Host, by: Duration, is_forward: bool) {
    if is_forward { host.put_wall_clock_forward(by) } else { host.put_wall_clock_back(by) }
}

/// A time from two seconds to three days. Each order of magnitude is about as likely.
pub(super) fn seconds_to_days(random: &mut Random) -> Duration {
    let limits = [2 * SECOND, 6 * SECOND, 30 * SECOND, 2 * MINUTE, HOUR, DAY, 3 * DAY];
    let index = random.index(limits.len() - 1);
    between(random, limits[index], limits[index + 1])
}

pub(super) fn between(random: &mut Random, from: Duration, to: Duration) -> Duration {
    let micros = u64::try_from(to.saturating_sub(from).as_micros()).unwrap();
    from + Duration::from_micros(random.below(micros + 1))
}

impl<'a> Machines<'a> {
    pub(super) fn new(
        cluster: &'a Cluster<'a>,
        callers: &'a Host,
        scene: &'a Rc<Scene>,
        random: Random,
    ) -> Self {
        let states = vec![State::Running; cluster.stores.len()];
        Self { cluster, callers, scene, random, states, wrong: None }
    }

    /// Makes one change, and lets the cluster run for a while.
    pub(super) async fn step(&mut self) {
        let changes = &self.scene.conditions.changes;
        let before = changes.get();
        while changes.get() == before {
            let is_whole = self.away().is_empty();
            match self.random.below(12) {
                0..4 => self.outage().await,
                4..8 if self.wrong.is_none() => self.change_clock(),
                4 => self.change_clock(),
                8 if is_whole => self.remove_one().await,
                _ if is_whole => self.take_one_away().await,
                _ => self.bring_back(&self.away()).await,
            }
        }
        let rest = match self.random.below(6) {
            0 => between(&mut self.random, Duration::ZERO, SECOND),
            1 => CALM_AFTER + 2 * SECOND,
            _ => between(&mut self.random, 2 * SECOND, 5 * SECOND),
        };
        self.rest(rest).await;
    }

    /// Brings all stores back, and waits until the cluster is calm. A wrong clock stays wrong.
    pub(super) async fn calm_down(&mut self) {
        self.bring_back(&self.away()).await;
        self.rest(CALM_AFTER).await;
    }

    fn those(&self, is_wanted: impl Fn(State) -> bool) -> Vec<usize> {
        (0..self.states.len()).filter(|index| is_wanted(self.states[*index])).collect()
    }

    fn members(&self) -> Vec<usize> {
        self.those(|state| state != State::Removed)
    }

    fn away(&self) -> Vec<usize> {
        self.those(|state| matches!(state, State::Stopped(_) | State::Paused(_)))
    }

    fn choose(&mut self, among: &[usize]) -> usize {
        among[self.random.index(among.len())]
    }

    fn ahead(&self) -> Duration {
        self.wrong.filter(|wrong| wrong.is_ahead).map_or_default(|wrong| wrong.by)
    }

    /// Tells the callers of a change that begins or has just ended.
    fn disturb(&self) {
        let conditions = &self.scene.conditions;
        conditions.changes.update(|changes| changes + 1);
        conditions.is_fresh.set(true);
        conditions.is_calm.set(false);
        conditions.doubt.update(|doubt| doubt.max(self.ahead()));
        log::debug!("-- the machines are {:?}, with {:?}", self.states, self.wrong);
    }

    async fn rest(&self, time: Duration) {
        let conditions = &self.scene.conditions;
        sleep(time.min(BUSY_FOR)).await;
        conditions.is_fresh.set(false);
        sleep(time.min(CALM_AFTER).saturating_sub(BUSY_FOR)).await;
        let away_max = usize::from(self.wrong.is_none() && self.members().len() > 2);
        if time >= CALM_AFTER && self.away().len() <= away_max {
            conditions.is_calm.set(true);
            conditions.doubt.set(Duration::ZERO);
        }
        sleep(time.saturating_sub(CALM_AFTER)).await;
    }

    async fn take_one_away(&mut self) {
        let index = self.choose(&self.members());
        if self.random.below(2) == 0 {
            self.pause(&[index]);
            self.scene.count("pauses of one machine");
        } else {
            self.stop(&[index]).await;
            self.scene.count("stops of one store");
        }
    }

    fn pause(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.cluster.stores[*index].host.pause_with_clocks();
            self.states[*index] = State::Paused(now());
        }
        self.disturb();
    }

    async fn stop(&mut self, indexes: &[usize]) {
        self.disturb();
        if self.random.below(2) == 0 {
            join_all(indexes.iter().map(|index| self.cluster.stop(*index))).await;
        } else {
            for &index in indexes {
                self.cluster.cut_power(index);
            }
        }
        for index in indexes {
            self.states[*index] = State::Stopped(now());
        }
        self.disturb();
    }

    async fn bring_back(&mut self, indexes: &[usize]) {
        let mut starts = Vec::new();
        for &index in indexes {
            let store = &self.cluster.stores[index];
            match std::mem::replace(&mut self.states[index], State::Running) {
                State::Paused(since) => {
                    resume_after(&store.host, since.elapsed());
                    self.scene.count_if(since.elapsed() > DAY, "pauses of over a day");
                }
                State::Stopped(since) => {
                    starts.push(self.cluster.restart(index, store.cores.get()));
                    self.scene.count_if(since.elapsed() > DAY, "stops of over a day");
                    let is_wrong = self.wrong.is_some_and(|wrong| wrong.index == index);
                    self.scene.count_if(is_wrong, "starts with a wrong clock");
                }
                state => unreachable!("a store that is {state:?} cannot come back"),
            }
        }
        self.disturb();
        join_all(starts).await;
    }

    /// Stops or pauses all stores that run. All come back afterwards, or all but one.
    async fn outage(&mut self) {
        let running = self.those(|state| state == State::Running);
        let is_pause = self.random.below(2) == 0;
        if is_pause {
            self.pause(&running);
            self.scene.count("pauses of all machines");
        } else {
            self.stop(&running).await;
            self.scene.count("stops of all stores");
        }
        // The callers' retries would make days expensive. Their clocks go on.
        self.callers.pause();
        sleep(seconds_to_days(&mut self.random)).await;
        if !is_pause && self.random.below(3) == 0 {
            self.change_clock();
        }
        self.callers.resume();
        let mut back = self.away();
        if self.random.below(3) == 0 {
            back.remove(self.random.index(back.len()));
            self.scene.count("outages after which a store stays away");
        }
        self.scene.count_if(self.members().len() == 2, "outages of two stores");
        self.bring_back(&back).await;
    }

    /// Sets a clock wrong, or the wrong one right. Nobody sets the clock of a paused machine.
    fn change_clock(&mut self) {
        let index = match self.wrong {
            Some(wrong) => wrong.index,
            None if self.members().len() > 2 => self.choose(&self.members()),
            None => return,
        };
        if matches!(self.states[index], State::Paused(_)) {
            return;
        }
        let (by, is_forward) = if let Some(wrong) = self.wrong.take() {
            self.scene.count("clocks set right");
            (wrong.by, !wrong.is_ahead)
        } else {
            let by = seconds_to_days(&mut self.random);
            let is_ahead = self.random.below(2) == 0;
            self.wrong = Some(WrongClock { index, by, is_ahead });
            self.scene.count(if is_ahead { "clocks set ahead" } else { "clocks set behind" });
            (by, is_ahead)
        };
        step_clock(&self.cluster.stores[index].host, by, is_forward);
        self.disturb();
    }

    /// Loses a store, and removes it from the cluster.
    async fn remove_one(&mut self) {
        let members = self.members();
        if members.len() == 2 {
            return;
        }
        if self.wrong.is_none() && self.random.below(3) > 0 {
            self.change_clock();
        }
        self.rest(FOUND_AFTER).await;
        let index = self.choose(&members);
        let wrong = self.wrong.filter(|wrong| wrong.index != index);
        let is_hidden = wrong.is_some_and(|it| !self.cluster.stores[it.index].has_wrong_clock());
        if (members.len() == 3 && is_hidden) || !self.has_replicas_only_on(&members) {
            return;
        }
        self.cluster.cut_power(index);
        self.states[index] = State::Removed;
        self.disturb();
        self.wrong = wrong;
        let scene = self.scene.clone();
        let remove = async move {
            let (admin, begun) = (scene.admin().await, now());
            while let Err(error) = admin.remove_store(Store::id(index)).await {
                assert!(begun.elapsed() < MINUTE, "a store cannot be removed: {error}");
                sleep(SECOND).await;
            }
        };
        self.callers.spawn_core(OPERATOR, remove).await.expect("the callers' host is up");
        self.disturb();
        self.scene.count(match (members.len(), wrong) {
            (3, Some(_)) => "removals down to two stores, of which one has a wrong clock",
            (3, None) => "removals down to two stores with right clocks",
            _ => "removals down to three stores",
        });
    }

    /// Whether the replicas of a removed store have been replaced, so that another can be lost.
    fn has_replicas_only_on(&self, members: &[usize]) -> bool {
        let shards = members.iter().flat_map(|index| self.cluster.stores[*index].shards());
        let mut peers = shards.flat_map(|shard| pinion_shard::testing::peers(&shard));
        let is_member = |store| members.iter().any(|index| Store::id(*index) == store);
        peers.all(|peer| peer.region.peers.iter().all(|it| is_member(it.store)))
    }
}
