//! Sends groups of calls on one route, and retries them only where a client has to.

use super::sequence::{Action, Answer, Call, all_keys};
use super::{Cluster, Store};
use crate::support::scenario::{LOOK_EVERY, WITHIN};
use crate::support::store::PORT;
use futures_util::future::join_all;
use pinion_capnp::raw::{OperationBatch, Progress, RegionOperations};
use pinion_capnp::{
    Client as Connection, ClientError, Context, Operation, OperationKind, OperationResult,
    RawReply, RawRequest,
};
use pinion_client::{Operations, Refusal, Zone};
use pinion_runtime::{now, sleep};
use pinion_shard::testing;
use pinion_types::Region;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the finished parts of a batch wait for the others.
const PATIENCE: Duration = Duration::from_millis(10);
/// How long a group may take with all its retries.
const GROUP_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    /// The size of the cluster. Each store has two cores.
    pub(super) stores: usize,
    pub(super) entry: EntryCore,
    pub(super) form: CallForm,
}

/// The core that gets a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryCore {
    Leader,
    /// The other core of the leader's store.
    OtherCore,
    OtherStore,
}

/// The calls that carry a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallForm {
    /// Pipelined gets, puts and deletes.
    Plain,
    PlainWithContext,
    /// One `Raw.each`.
    Each,
    /// The same with `isBatch`.
    EachBatch,
    /// A `Raw.batch` for each operation. No batch takes those.
    Batch,
}

impl Route {
    fn has_context(self) -> bool {
        matches!(self.form, CallForm::PlainWithContext | CallForm::Each | CallForm::EachBatch)
    }

    /// Whether the calls pass through a gateway.
    pub(super) fn is_forwarded(self) -> bool {
        self.stores > 1 && self.entry != EntryCore::Leader && !self.has_context()
    }
}

#[derive(Clone)]
pub(super) struct Leader {
    pub(super) region: Region,
    pub(super) store_index: usize,
    pub(super) core: u16,
}

impl Leader {
    pub(super) fn of<'a>(leaders: &'a [Self], key: &[u8]) -> &'a Self {
        let stored = Zone::Raw.stored(key);
        leaders.iter().find(|leader| leader.region.contains(&stored)).unwrap()
    }
}

/// Waits until each key has exactly one leader that serves.
pub(super) async fn leaders(cluster: &Cluster<'_>) -> Vec<Leader> {
    let begun = now();
    let keys: Vec<_> = all_keys().iter().map(|(_, key)| Zone::Raw.stored(key)).collect();
    loop {
        let mut leaders = Vec::new();
        for (store_index, shards) in cluster.stores.iter().map(Store::shards).enumerate() {
            for shard in shards {
                let core = shard.core().0;
                let serving = testing::peers(&shard).into_iter().filter(|peer| peer.serves);
                leaders.extend(serving.map(|peer| Leader {
                    region: peer.region,
                    store_index,
                    core,
                }));
            }
        }
        if keys.iter().all(|key| leaders.iter().filter(|it| it.region.contains(key)).count() == 1) {
            return leaders;
        }
        assert!(begun.elapsed() < 2 * WITHIN, "a region has no leader");
        sleep(LOOK_EVERY).await;
    }
}

type RouteResult = Result<Answer, ClientError>;
/// The index of a store, and one of its cores.
type Core = (usize, u16);

pub(super) struct RouteCaller<'a> {
    cluster: &'a Cluster<'a>,
    route: Route,
    /// Where the regions were at the last look.
    leaders: Vec<Leader>,
    connections: BTreeMap<Core, Connection>,
    expects_lost_writes: bool,
    skipped: Cell<usize>,
}

impl<'a> RouteCaller<'a> {
    pub(super) fn new(cluster: &'a Cluster<'a>, route: Route) -> Self {
        Self {
            cluster,
            route,
            leaders: Vec::new(),
            connections: BTreeMap::new(),
            expects_lost_writes: false,
            skipped: Cell::new(0),
        }
    }

    /// The operations that `Raw.each` has skipped so far.
    pub(super) fn skipped(&self) -> usize {
        self.skipped.get()
    }

    pub(super) async fn find_leaders(&mut self) {
        self.leaders = leaders(self.cluster).await;
    }

    /// Says whether a store may die, so that connections end and outcomes are unknown.
    pub(super) fn expect_lost_writes(&mut self, are_expected: bool) {
        self.expects_lost_writes = are_expected;
    }

    /// Returns an answer for each call.
    pub(super) async fn send(&mut self, group: &[Call]) -> Vec<Answer> {
        let begun = now();
        let mut answers = vec![None; group.len()];
        if self.leaders.is_empty() {
            self.find_leaders().await;
        }
        loop {
            let mut shares = BTreeMap::<Core, Vec<usize>>::new();
            for index in (0..group.len()).filter(|index| answers[*index].is_none()) {
                shares.entry(self.entry_for(&group[index])).or_default().push(index);
            }
            for core in shares.keys() {
                self.connect(*core).await;
            }
            let send_share = async |(core, indexes): (&Core, &Vec<usize>)| {
                let calls: Vec<_> = indexes.iter().map(|index| &group[*index]).collect();
                self.send_to(*core, &calls).await
            };
            let outcomes = join_all(shares.iter().map(send_share)).await;
            for (&index, outcome) in shares.values().flatten().zip(outcomes.concat()) {
                answers[index] = self.conclude(&group[index], outcome);
            }
            if answers.iter().all(Option::is_some) {
                return answers.into_iter().flatten().collect();
            }
            assert!(begun.elapsed() < GROUP_TIME_MAX, "{outcomes:?}");
            sleep(LOOK_EVERY).await;
            self.find_leaders().await;
        }
    }

    /// Returns `None` if the call has to be sent again.
    fn conclude(&self, call: &Call, outcome: RouteResult) -> Option<Answer> {
        let refusal = match outcome {
            Ok(answer) => return Some(answer),
            Err(ClientError::Refused(refusal)) => refusal,
            Err(ClientError::StoppedDuringCall | ClientError::Closed(_) | ClientError::Io(_))
                if self.expects_lost_writes =>
            {
                return None;
            }
            Err(error) => panic!("{call:?}: {error}"),
        };
        let is_retried = match refusal {
            // Without a context, the store has to find the region itself.
            Refusal::NotLeader { .. }
            | Refusal::RegionNotFound(_)
            | Refusal::NoRegionForKey
            | Refusal::EpochNotMatch { .. }
            | Refusal::KeyNotInRegion { .. }
            | Refusal::StaleCommand => self.route.has_context(),
            Refusal::ServerBusy { .. } => self.route.has_context() || self.expects_lost_writes,
            // No other call has this key, so a write may be done twice.
            Refusal::Undetermined => self.expects_lost_writes,
            _ => false,
        };
        (!is_retried).then_some(Answer::Refused(refusal))
    }

    fn entry_for(&self, call: &Call) -> Core {
        let Leader { store_index, core, .. } = *Leader::of(&self.leaders, &call.key);
        match self.route.entry {
            EntryCore::Leader => (store_index, core),
            EntryCore::OtherCore => (store_index, 1 - core),
            EntryCore::OtherStore => {
                let others =
                    (1..self.route.stores).map(|step| (store_index + step) % self.route.stores);
                let mut running = others.filter(|it| !self.cluster.stores[*it].shards().is_empty());
                (running.next().unwrap(), 0)
            }
        }
    }

    /// Leaves no connection if the store is down.
    async fn connect(&mut self, (store_index, core): Core) {
        // A connection stops sending `Raw.each` for a while after a store has skipped many parts.
        let is_reusable = !matches!(self.route.form, CallForm::Each | CallForm::EachBatch);
        self.connections
            .retain(|at, it| *at != (store_index, core) || (is_reusable && !it.is_closed()));
        if !self.connections.contains_key(&(store_index, core)) {
            let address = self.cluster.stores[store_index].host.address(PORT + core);
            let connected = Connection::connect(address).await;
            self.connections.extend(connected.map(|connection| ((store_index, core), connection)));
        }
    }

    async fn send_to(&self, core: Core, calls: &[&Call]) -> Vec<RouteResult> {
        let Some(connection) = self.connections.get(&core) else {
            return vec![Err(ClientError::Io("the store is down".to_owned())); calls.len()];
        };
        let mut operations = RegionOperations::default();
        for call in calls {
            let region = &Leader::of(&self.leaders, &call.key).region;
            let context =
                Context { region: region.id, epoch: Some(region.epoch), ..Context::default() };
            operations.push(context, operation(call));
        }
        let requests = (0..calls.len()).map(|index| operations.request(index));
        match self.route.form {
            CallForm::Plain => {
                let plain = |request: RawRequest| RawRequest::new(request.call);
                join_all(requests.map(|request| send_plain(connection, plain(request)))).await
            }
            CallForm::PlainWithContext => {
                join_all(requests.map(|it| send_plain(connection, it))).await
            }
            CallForm::Each | CallForm::EachBatch => {
                let mut each = OperationBatch::batch(operations.clone(), PATIENCE);
                each.is_batch = self.route.form == CallForm::EachBatch;
                send_each(connection, &each, &self.skipped).await
            }
            CallForm::Batch => {
                join_all(calls.iter().map(|call| send_batch(connection, call))).await
            }
        }
    }
}

fn operation(call: &Call) -> Operation<'_> {
    let kind = match &call.action {
        Action::Get => OperationKind::Get,
        Action::Put { value, ttl } => OperationKind::Put { value, ttl: *ttl },
        Action::Delete => OperationKind::Delete,
    };
    Operation { family: call.family, key: &call.key, kind }
}

async fn send_plain(connection: &Connection, request: RawRequest) -> RouteResult {
    Ok(match connection.call(&request).await? {
        RawReply::Done => Answer::Done,
        RawReply::Value(None) => Answer::NotFound,
        RawReply::Value(Some(value)) => Answer::Value(value.to_vec()),
        other => panic!("{other:?}"),
    })
}

/// Redeems the tickets, and sends the skipped operations as calls of their own.
async fn send_each(
    connection: &Connection,
    each: &OperationBatch,
    skipped: &Cell<usize>,
) -> Vec<RouteResult> {
    let answer = match connection.each(each).await {
        Ok(answer) => answer,
        Err(error) => return vec![Err(error); each.operations.len()],
    };
    let mut redeemed = BTreeMap::new();
    for progress in &answer.progress {
        if let Progress::Pending(ticket) = *progress
            && !redeemed.contains_key(&ticket)
        {
            let outcome = connection.outcome(ticket).await;
            redeemed.insert(ticket, outcome.map(|()| Answer::Done));
        }
    }
    let finish = async |index: usize| match answer.progress[index] {
        Progress::Finished => outcome_of(answer.results.at(index)),
        Progress::Pending(ticket) => redeemed[&ticket].clone(),
        Progress::Skipped => {
            skipped.update(|count| count + 1);
            send_plain(connection, each.operations.request(index)).await
        }
    };
    join_all((0..each.operations.len()).map(finish)).await
}

async fn send_batch(connection: &Connection, call: &Call) -> RouteResult {
    let mut operations = Operations::default();
    operations.push(operation(call));
    outcome_of(connection.batch(operations).await?.at(0))
}

fn outcome_of(result: OperationResult<'_>) -> RouteResult {
    match result {
        OperationResult::Done => Ok(Answer::Done),
        OperationResult::NotFound => Ok(Answer::NotFound),
        OperationResult::Value(value) => Ok(Answer::Value(value.to_vec())),
        OperationResult::Error(refusal) => Err(refusal.clone().into()),
    }
}
