//! Shared calls are linearizable while regions split, leaders change and stores fail.

use super::{Client, Cluster, FAMILY, Store, connect};
use crate::support::seeds;
use crate::support::store::REPLICAS;
use futures_util::future::join_all;
use pinion_client::{MoveToCore, OperationResult, Operations, Refusal};
use pinion_linearizability::{
    CallId, History, Limits, Operation, Outcome, ValueId, Verdict, check,
};
use pinion_runtime::sim::{Config, run};
use pinion_runtime::{now, random_u64, sleep};
use pinion_types::CoreId;
use std::cell::{Cell, RefCell};
use std::time::Duration;

const STORES: usize = 3;
const KEYS: u64 = 48;
/// Operations that a caller starts together. Their keys differ.
const TOGETHER: u64 = 8;
/// Operations that fill a batch of gets and a batch of puts for eight cores.
const BURST: u64 = 170;

fn key(number: u64) -> Vec<u8> {
    format!("key{:02}", number % KEYS).into_bytes()
}

fn found(value: Option<&[u8]>) -> Outcome {
    Outcome::Read(value.map(|value| ValueId(u64::from_le_bytes(value.try_into().unwrap()))))
}

#[derive(Default)]
struct BatchSession {
    history: RefCell<History>,
    invoked: Cell<u32>,
    done: Cell<u64>,
    ends: Cell<bool>,
}

/// A put if it has a value, otherwise a get.
struct Invocation {
    call: CallId,
    key: Vec<u8>,
    value: Option<[u8; 8]>,
}

impl BatchSession {
    fn invoke(&self, key: Vec<u8>) -> Invocation {
        self.invoked.update(|count| count + 1);
        let number = self.invoked.get();
        let value = random_u64().is_multiple_of(2).then_some(u64::from(number));
        let operation = match value {
            Some(value) => Operation::put(key.clone(), ValueId(value)),
            None => Operation::get(key.clone()),
        };
        let call = self.history.borrow_mut().invoke_at(now().as_nanos(), number, operation);
        Invocation { call, key, value: value.map(u64::to_le_bytes) }
    }

    /// An error says whether the operation may have been done.
    fn complete(&self, invoked: &Invocation, result: Result<Outcome, bool>) {
        self.done.update(|done| done + u64::from(result.is_ok()));
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(true) if invoked.value.is_some() => Outcome::Unknown,
            Err(_) => Outcome::Refused,
        };
        self.history.borrow_mut().complete_at(now().as_nanos(), invoked.call, outcome);
    }

    async fn single(&self, client: &Client, invoked: &Invocation) {
        let result = match &invoked.value {
            Some(value) => {
                client.put(FAMILY, &invoked.key, value, None).await.map(|()| Outcome::Written)
            }
            None => client.get(FAMILY, &invoked.key).await.map(|value| found(value.as_deref())),
        };
        self.complete(invoked, result.map_err(|error| error.is_undetermined()));
    }

    async fn batch(&self, client: &Client, all: &[Invocation]) {
        let mut operations = Operations::default();
        for Invocation { key, value, .. } in all {
            match value {
                Some(value) => operations.put(FAMILY, key, value, None),
                None => operations.get(FAMILY, key),
            }
        }
        let results = client.send_batch(operations, pinion_client::Atomicity::PerRegion).await;
        for (index, invoked) in all.iter().enumerate() {
            let result = match results.as_ref().map(|results| results.at(index)) {
                Ok(OperationResult::Done) => Ok(Outcome::Written),
                Ok(OperationResult::NotFound) => Ok(found(None)),
                Ok(OperationResult::Value(value)) => Ok(found(Some(value))),
                Ok(OperationResult::Error(refusal)) => Err(*refusal == Refusal::Undetermined),
                Err(error) => Err(error.is_undetermined()),
            };
            self.complete(invoked, result);
        }
    }

    async fn call(&self, client: &Client) {
        while !self.ends.get() {
            let (first, step) = (random_u64() % KEYS, 1 + random_u64() % (KEYS / TOGETHER));
            let all: Vec<_> = (0..TOGETHER).map(|n| self.invoke(key(first + n * step))).collect();
            match random_u64() % 2 {
                0 => self.batch(client, &all).await,
                _ => drop(join_all(all.iter().map(|invoked| self.single(client, invoked))).await),
            }
            sleep(Duration::from_millis(random_u64() % 80)).await;
        }
    }
}

/// Injects one kind of fault, and ends it. The administrator's calls may be refused.
async fn inject_fault(cluster: &Cluster<'_>, administrator: &Client) {
    let (simulation, index) = (cluster.simulation, usize::try_from(random_u64()).unwrap() % STORES);
    let (store, key) = (&cluster.stores[index], key(random_u64()));
    let time = Duration::from_millis(random_u64() % 3000);
    match random_u64() % 7 {
        0 | 1 => drop(administrator.split(&[key]).await),
        2 | 3 => {
            if let Ok(info) = administrator.region(&key).await {
                drop(administrator.transfer_leader(info.region.id, Store::id(index)).await);
            }
        }
        4 => simulation.cut_connections(simulation.driver(), &store.host),
        5 => {
            for other in 1..STORES {
                simulation.partition(&store.host, &cluster.stores[(index + other) % STORES].host);
            }
            sleep(time).await;
            simulation.heal_all();
        }
        _ => {
            cluster.cut_power(index);
            sleep(time).await;
            cluster.restart(index, store.cores.get()).await;
        }
    }
}

#[test]
fn batches_are_linearizable_under_faults() {
    let done: u64 = seeds::play("batches_are_linearizable", 4, 100, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[1, 2, 1]);
            cluster.wait_for_voters(REPLICAS);
            let session = BatchSession::default();
            simulation.block_on(async {
                let administrator = connect(&cluster).await;
                administrator.split(&[8, 16, 24, 32, 40].map(key)).await.unwrap();
                let clients = join_all((0..4).map(|_| connect(&cluster))).await;
                let callers = join_all(clients.iter().map(|client| session.call(client)));
                futures_util::join!(callers, async {
                    for _ in 0..10 {
                        inject_fault(&cluster, &administrator).await;
                        sleep(Duration::from_millis(300)).await;
                    }
                    session.ends.set(true);
                });
            });
            let verdict = check(&session.history.borrow(), &Limits::default());
            assert!(matches!(verdict, Ok(Verdict::Linearizable { .. })), "{verdict:?}");
            session.done.get()
        })
    });
    assert!(done > 100, "only {done} operations were done");
}

/// Injects one kind of fault for the cores of a single store, and ends it.
async fn inject_core_fault(cluster: &Cluster<'_>, administrator: &Client) {
    let (store, key) = (&cluster.stores[0], key(random_u64()));
    let core = CoreId(u16::try_from(random_u64() % u64::from(store.cores.get())).unwrap());
    let time = Duration::from_millis(random_u64() % 200);
    match random_u64() % 8 {
        0 => drop(administrator.split(&[key]).await),
        1 | 2 => {
            if let Ok(info) = administrator.region(&key).await {
                let call = MoveToCore { region: info.region.id, core, dry_run: false };
                drop(administrator.move_to_core(Store::id(0), call).await);
            }
        }
        3 => cluster.simulation.cut_connections(cluster.simulation.driver(), &store.host),
        4 => {
            cluster.cut_power(0);
            cluster.restart(0, store.cores.get()).await;
        }
        kind => {
            store.host.pause_core(core);
            sleep(time).await;
            if kind == 5 {
                cluster.simulation.cut_connections(cluster.simulation.driver(), &store.host);
            }
            store.host.resume();
        }
    }
}

#[test]
fn batches_across_cores_are_linearizable_under_faults() {
    let done: u64 = seeds::play("batches_across_cores_are_linearizable", 4, 100, |seed| {
        run(Config::new(seed), |simulation| {
            let cluster = Cluster::start(simulation, &[8]);
            let session = BatchSession::default();
            simulation.block_on(async {
                let (administrator, client) = (connect(&cluster).await, connect(&cluster).await);
                administrator.split(&[6, 12, 18, 24, 30, 36, 42].map(key)).await.unwrap();
                sleep(Duration::from_secs(1)).await;
                // The first bursts find the regions and their cores.
                for burst in 0..10 {
                    let all: Vec<_> = (0..BURST).map(|n| session.invoke(key(n))).collect();
                    let calls = async {
                        sleep(Duration::from_micros(random_u64() % 2000)).await;
                        join_all(all.iter().map(|invoked| session.single(&client, invoked))).await;
                    };
                    futures_util::join!(calls, async {
                        sleep(Duration::from_micros(random_u64() % 4000)).await;
                        if burst > 1 {
                            inject_core_fault(&cluster, &administrator).await;
                        }
                    });
                    // After a failure the next burst would wait for its connections, and so split.
                    join_all((0..KEYS).map(async |n| drop(client.get(FAMILY, &key(n)).await)))
                        .await;
                }
            });
            let verdict = check(&session.history.borrow(), &Limits::default());
            assert!(matches!(verdict, Ok(Verdict::Linearizable { .. })), "{verdict:?}");
            session.done.get()
        })
    });
    assert!(done > BURST, "only {done} operations were done");
}
