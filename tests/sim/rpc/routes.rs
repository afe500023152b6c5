//! One seeded sequence of raw gets, puts and deletes has the same answers on every route.
//!
//! Each route gets a new cluster, and plays the sequence while regions split, change cores and
//! leaders, a store is killed, and the disks are full. Every answer must be that of the model, so
//! all routes agree with each other too. A store has three routes:
//!
//! - *local*: a batch of calls that this core leads;
//! - *remote*: a batch for another core or store;
//! - *single*: the slow path, with a future for each call.
//!
//! A batch may hand any call to the slow path, and the answers would not show that. So the test
//! also checks which calls were forwarded, and what one more call of a group allocates.
//!
//! `PINION_SIM_FROM=N` plays another seed, and `PINION_SIM_SEEDS=N` plays up to [`SEEDS_MAX`].

mod caller;
mod changes;
mod sequence;

use crate::support::client::{Client, connect};
use crate::support::cluster::{Cluster, Store};
use crate::support::scenario::FAMILY;
use crate::support::seeds::from_environment;
use crate::support::store::WITH_GATEWAYS;
use caller::{CallForm, EntryCore, Route, RouteCaller};
use futures_util::join;
use pinion_client::Remaining;
use pinion_runtime::sim::{Config, meter, run};
use pinion_runtime::sleep;
use pinion_shard::testing;
use pinion_types::RegionId;
use sequence::{Action, Answer, Call, Group, Phase, Sequence};
use std::time::Duration;

/// The twelve plays of one seed take several seconds.
const SEEDS_MAX: u64 = 4;
/// The sizes of the two groups whose allocations are compared. Both fit into one batch.
const PROBE_SIZES: [u8; 2] = [8, 56];
/// How often each of them is sent. The cheapest counts, because stores also work in the background.
const PROBE_REPEATS: usize = 5;
/// A further call allocates once or twice in a batch, and at least ten times on the slow path.
const LISTED_ALLOCATIONS_MAX: u64 = 4;

#[test]
fn local_batches_give_the_answers_of_the_model() {
    for form in [CallForm::Plain, CallForm::PlainWithContext, CallForm::Each, CallForm::EachBatch] {
        play(Route { stores: 3, entry: EntryCore::Leader, form });
    }
}

#[test]
fn remote_batches_for_another_core_give_the_answers_of_the_model() {
    play(Route { stores: 1, entry: EntryCore::OtherCore, form: CallForm::Plain });
    play(Route { stores: 1, entry: EntryCore::OtherCore, form: CallForm::EachBatch });
    play(Route { stores: 3, entry: EntryCore::OtherCore, form: CallForm::Each });
    play(Route { stores: 3, entry: EntryCore::OtherCore, form: CallForm::Plain });
}

#[test]
fn remote_batches_for_another_store_give_the_answers_of_the_model() {
    play(Route { stores: 3, entry: EntryCore::OtherStore, form: CallForm::Plain });
}

#[test]
fn single_calls_give_the_answers_of_the_model() {
    play(Route { stores: 3, entry: EntryCore::Leader, form: CallForm::Batch });
    play(Route { stores: 1, entry: EntryCore::OtherCore, form: CallForm::Batch });
    play(Route { stores: 3, entry: EntryCore::OtherStore, form: CallForm::Batch });
}

fn play(route: Route) {
    let first = from_environment("PINION_SIM_FROM").unwrap_or(1);
    for seed in first..first + crate::support::seeds::count(1, SEEDS_MAX) {
        println!("seed {seed}: {route:?}");
        // A short read would divide a group into several batches.
        run(Config { short_transfer_percent: 0, ..Config::new(seed) }, |simulation| {
            WITH_GATEWAYS.set(true);
            let cluster = Cluster::start(simulation, &vec![2; route.stores]);
            cluster.wait_for_voters(route.stores);
            simulation.block_on(async {
                let client = connect(&cluster).await;
                changes::spread_regions(&cluster, &client).await;
                let caller = RouteCaller::new(&cluster, route);
                let mut player =
                    SequenceRunner { cluster: &cluster, client: &client, caller, route };
                let sequence = Sequence::new(seed);
                for phase in &sequence.phases {
                    player.play_phase(phase).await;
                }
                check_stored(&client, &sequence).await;
                player.check_allocations().await;
            });
        });
    }
}

struct SequenceRunner<'a> {
    cluster: &'a Cluster<'a>,
    /// Makes the changes.
    client: &'a Client,
    caller: RouteCaller<'a>,
    route: Route,
}

impl SequenceRunner<'_> {
    async fn play_phase(&mut self, phase: &Phase) {
        let change = changes::make(self.cluster, self.client, &phase.change);
        self.caller.expect_lost_writes(phase.change.kills_a_store());
        join!(change, play_groups(&mut self.caller, &phase.during));
        // The caller and the gateways still know the regions as they were.
        play_groups(&mut self.caller, &phase.after).await;
        self.caller.expect_lost_writes(false);
        for group in &phase.settled {
            self.caller.find_leaders().await;
            let (before, locations) = (self.forwarded(), self.locations().await);
            play_groups(&mut self.caller, std::slice::from_ref(group)).await;
            if self.locations().await != locations {
                println!("the scheduler has moved a leader, so calls may have taken any route");
                continue;
            }
            let forwarded = self.forwarded() - before;
            let calls = group.len() as u64;
            if self.route.is_forwarded() {
                assert!(forwarded >= calls, "{forwarded} of {calls} calls were forwarded");
            } else {
                assert_eq!(forwarded, 0, "calls were forwarded after {:?}", phase.change);
            }
        }
    }

    /// The store and the core of each region's leader.
    async fn locations(&self) -> Vec<(RegionId, usize, u16)> {
        let leaders = caller::leaders(self.cluster).await;
        leaders.iter().map(|leader| (leader.region.id, leader.store_index, leader.core)).collect()
    }

    fn forwarded(&self) -> u64 {
        let shards = self.cluster.stores.iter().flat_map(Store::shards);
        shards.map(|shard| testing::calls_forwarded(&shard)).sum()
    }

    /// Checks that small calls travel in batches, unless this is the slow path.
    async fn check_allocations(&mut self) {
        meter::run_steadily();
        sleep(Duration::from_secs(1)).await;
        self.caller.find_leaders().await;
        let value = b"probe".to_vec();
        let put = (Action::Put { value: value.clone(), ttl: None }, Answer::Done);
        let get = (Action::Get, Answer::Value(value));
        for (action, expected) in [put, get] {
            let mut cheapest = [u64::MAX; 2];
            for (size, cheapest) in PROBE_SIZES.into_iter().zip(&mut cheapest) {
                let call = |number| Call {
                    family: FAMILY,
                    key: vec![b'z', number],
                    action: action.clone(),
                    expected: expected.clone(),
                };
                let group: Group = (0..size).map(call).collect();
                for _ in 0..PROBE_REPEATS {
                    let before = pinion_sim::allocations();
                    let skipped_before = self.caller.skipped();
                    play_groups(&mut self.caller, std::slice::from_ref(&group)).await;
                    // A skipped operation was sent again, perhaps in another batch.
                    if self.caller.skipped() == skipped_before {
                        *cheapest = (pinion_sim::allocations() - before).min(*cheapest);
                    }
                }
                assert!(*cheapest < u64::MAX, "`Raw.each` always skips {action:?}");
            }
            let calls = u64::from(PROBE_SIZES[1] - PROBE_SIZES[0]);
            let allocations = cheapest[1].saturating_sub(cheapest[0]);
            let cost = format!("{action:?}: {allocations} allocations for {calls} further calls");
            println!("{cost}");
            let is_listed = allocations < calls * LISTED_ALLOCATIONS_MAX;
            assert_eq!(is_listed, self.route.form != CallForm::Batch, "another route ran {cost}");
        }
    }
}

async fn play_groups(caller: &mut RouteCaller<'_>, groups: &[Group]) {
    for group in groups {
        for (call, answer) in group.iter().zip(caller.send(group).await) {
            assert_eq!(answer, call.expected, "{call:?}");
        }
    }
}

/// Reads all keys with another client. A route that confused the families of both its writes and
/// its reads would agree with the model until here.
async fn check_stored(client: &Client, sequence: &Sequence) {
    for (family, key) in sequence::all_keys() {
        let stored = sequence.model.get(&(family, key.clone()));
        let value = client.get(family, &key).await.unwrap();
        assert!(value.as_deref() == stored.map(|it| &it.value[..]), "{family:?} {key:?}");
        match (client.time_to_live(family, &key).await.unwrap(), stored.map(|it| it.ttl)) {
            (Remaining::NotFound, None) | (Remaining::Forever, Some(None)) => {}
            (Remaining::For(left), Some(Some(ttl))) if (ttl / 2..=ttl).contains(&left) => {}
            other => panic!("{family:?} {key:?} has another time to live: {other:?}"),
        }
    }
}
