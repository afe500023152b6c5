//! A worker: one call after the other on its connection.

use super::meter::{Meter, Times};
use super::report::{Kind, Outcome, error_kind};
use super::schedule::Schedule;
use super::ticks::Ticks;
use super::workload::{Action, Generator, key};
use super::{Interface, transaction};
use crate::cli::bench::BenchOptions;
use pinion_client::{Atomicity, Changes, Cluster, Error, Operations, RawCall, RawReply, Scan};
use pinion_runtime::{Instant, now};
use pinion_types::ColumnFamily;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// When a run starts, when it counts, and when it ends.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) start: Instant,
    pub(super) begin: Instant,
    pub(super) end: Instant,
}

/// What all workers of a run share.
pub(super) struct Run {
    generator: RefCell<Generator>,
    interface: Interface,
    window: Window,
    /// A load ends with its records alone.
    until_done: bool,
    batch: usize,
    in_one_call: bool,
    from_snapshot: bool,
    /// When calls are due, in an open loop.
    schedule: Option<Schedule>,
    ticks: Ticks,
    /// Calls planned so far.
    planned: Cell<u64>,
    meter: Meter,
    operations: Cell<u64>,
    not_found: Cell<u64>,
    errors: RefCell<BTreeMap<&'static str, u64>>,
    first_error: RefCell<Option<Error>>,
}

/// What is done and measured as one.
struct Step {
    kind: Kind,
    operations: u64,
    work: Work,
}

/// What a step consists of.
enum Work {
    /// One call, or the two of a read-modify-write.
    Calls(Vec<RawCall>),
    Transaction(Vec<transaction::Step>),
    /// All or nothing, without a transaction.
    Changes(Changes),
    /// Gets of the worker's snapshot.
    Gets(Vec<Vec<u8>>),
    /// So many timestamps, in one call of the client.
    Timestamps(u32),
}

impl Run {
    pub(super) fn new(
        generator: Generator,
        window: Window,
        arguments: &BenchOptions,
        interface: Interface,
        schedule: Option<Schedule>,
        meter: Meter,
    ) -> Self {
        Self {
            generator: RefCell::new(generator),
            interface,
            window,
            until_done: arguments.workload == crate::cli::bench::Workload::Load,
            batch: arguments.batch,
            in_one_call: arguments.one_call,
            from_snapshot: arguments.snapshot,
            schedule,
            ticks: Ticks::default(),
            planned: Cell::new(0),
            meter,
            operations: Cell::new(0),
            not_found: Cell::new(0),
            errors: RefCell::default(),
            first_error: RefCell::new(None),
        }
    }

    pub(super) fn into_outcome(self, busy: u64) -> anyhow::Result<Outcome> {
        let end = now();
        Ok(Outcome {
            elapsed: end.since(self.window.begin),
            operations: self.operations.get(),
            not_found: self.not_found.get(),
            busy,
            errors: self.errors.into_inner(),
            first_error: self.first_error.into_inner(),
            records: self.generator.into_inner().records(),
            latencies: self.meter.finish(end)?,
        })
    }

    /// The time of the next call, once it has come. `None` at the run's end. In a closed loop it is
    /// when the last one was done: reading the clock is a good part of what a short call costs.
    async fn next_time(&self, done: Instant) -> Option<Instant> {
        let Some(schedule) = &self.schedule else {
            return (self.until_done || done < self.window.end).then_some(done);
        };
        let planned = self.planned.replace(self.planned.get() + 1);
        let time = self.window.start + schedule.time(planned);
        if time >= self.window.end && !self.until_done {
            return None;
        }
        if done < time {
            self.ticks.wait(time).await;
        }
        Some(time)
    }

    /// The next step; `None` when there is nothing left to do.
    fn next_step(&self) -> Option<Step> {
        let mut generator = self.generator.borrow_mut();
        if self.interface == Interface::Txn {
            return self.next_transaction(&mut generator);
        }
        if self.batch > 1 {
            return self.next_batch(&mut generator);
        }
        let put = |record, generator: &mut Generator| RawCall::Put {
            family: FAMILY,
            key: key(record).to_vec(),
            value: generator.value().to_vec(),
            ttl: None,
        };
        let get = |record| RawCall::Get { family: FAMILY, key: key(record).to_vec() };
        let (kind, calls) = match generator.next()? {
            Action::Read(record) => (Kind::Read, vec![get(record)]),
            Action::Update(record) => (Kind::Update, vec![put(record, &mut generator)]),
            Action::Insert(record) => (Kind::Insert, vec![put(record, &mut generator)]),
            Action::ReadModifyWrite(record) => {
                (Kind::ReadModifyWrite, vec![get(record), put(record, &mut generator)])
            }
            Action::Scan(record, limit) => {
                let scan =
                    Scan { family: FAMILY, start: key(record).to_vec(), limit, ..Scan::default() };
                (Kind::Scan, vec![RawCall::Scan(scan)])
            }
            Action::Transfer(..) | Action::Timestamp => unreachable!("it is refused before"),
        };
        Some(Step { kind, operations: 1, work: Work::Calls(calls) })
    }

    fn next_transaction(&self, generator: &mut Generator) -> Option<Step> {
        if self.from_snapshot {
            return self.next_gets(generator);
        }
        let actions: Vec<_> = std::iter::from_fn(|| generator.next()).take(self.batch).collect();
        let kind = match actions.as_slice() {
            [] => return None,
            [Action::Read(_)] => Kind::Read,
            [Action::Update(_)] => Kind::Update,
            [Action::Insert(_)] => Kind::Insert,
            [Action::Scan(..)] => Kind::Scan,
            [Action::ReadModifyWrite(_)] => Kind::ReadModifyWrite,
            [Action::Transfer(..)] => Kind::Transfer,
            [Action::Timestamp] => Kind::Timestamp,
            _ => Kind::Batch,
        };
        let operations = actions.len() as u64;
        if actions.contains(&Action::Timestamp) {
            let count = u32::try_from(operations).unwrap_or(u32::MAX);
            return Some(Step { kind, operations, work: Work::Timestamps(count) });
        }
        let steps = actions.into_iter().flat_map(|action| transaction::Step::of(action, generator));
        let work = match self.in_one_call {
            true => Work::Changes(transaction::changes(steps)),
            false => Work::Transaction(steps.collect()),
        };
        Some(Step { kind, operations, work })
    }

    fn next_gets(&self, generator: &mut Generator) -> Option<Step> {
        let key_of = |action| match action {
            Action::Read(record) => key(record).to_vec(),
            _ => unreachable!("what writes is refused before"),
        };
        let keys: Vec<_> =
            std::iter::from_fn(|| generator.next()).take(self.batch).map(key_of).collect();
        let kind = match keys.len() {
            0 => return None,
            1 => Kind::Read,
            _ => Kind::Batch,
        };
        Some(Step { kind, operations: keys.len() as u64, work: Work::Gets(keys) })
    }

    fn next_batch(&self, generator: &mut Generator) -> Option<Step> {
        let mut operations = Operations::with_capacity(self.batch, self.batch * 128);
        while operations.len() < self.batch {
            match generator.next() {
                None | Some(Action::Timestamp) => break,
                Some(
                    Action::Read(record) | Action::Scan(record, _) | Action::Transfer(record, _),
                ) => {
                    operations.get(FAMILY, &key(record));
                }
                Some(
                    Action::Update(record)
                    | Action::Insert(record)
                    | Action::ReadModifyWrite(record),
                ) => {
                    operations.put(FAMILY, &key(record), generator.value(), None);
                }
            }
        }
        if operations.is_empty() {
            return None;
        }
        let count = operations.len() as u64;
        let atomicity = Atomicity::PerRegion;
        Some(Step {
            kind: Kind::Batch,
            operations: count,
            work: Work::Calls(vec![RawCall::Batch { operations, atomicity }]),
        })
    }

    fn note_reply(&self, reply: &RawReply) -> Result<(), Error> {
        match reply {
            RawReply::Value(None) => self.note_not_found(1),
            RawReply::Results(results) => {
                if let Some(error) = results.first_error() {
                    return Err(error.clone().into());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn note_not_found(&self, count: u64) {
        self.not_found.set(self.not_found.get() + count);
    }

    async fn make_calls(&self, client: &Cluster, calls: Vec<RawCall>) -> Result<(), Error> {
        for call in calls {
            self.note_reply(&client.call(call).await?)?;
        }
        Ok(())
    }

    fn note(&self, kind: Kind, operations: u64, times: Times) {
        if times.done >= self.window.begin {
            self.operations.set(self.operations.get() + operations);
            self.meter.note(Some(kind), times);
        }
    }

    fn note_error(&self, error: Error, times: Times) {
        *self.errors.borrow_mut().entry(error_kind(&error)).or_default() += 1;
        self.first_error.borrow_mut().get_or_insert(error);
        if times.done >= self.window.begin {
            self.meter.note(None, times);
        }
    }
}

/// Makes calls until the run ends or the cluster cannot be reached.
pub(super) async fn work(client: Cluster, run: Rc<Run>) {
    let mut snapshot = None;
    let mut done = now();
    while let Some(planned) = run.next_time(done).await {
        let Some(step) = run.next_step() else { return };
        let sent = if planned > done { now() } else { done };
        let outcome = match step.work {
            Work::Calls(calls) => run.make_calls(&client, calls).await,
            Work::Transaction(steps) => {
                transaction::run(&client, &steps).await.map(|absent| run.note_not_found(absent))
            }
            Work::Changes(changes) => client.atomic_write(changes).await.map(drop),
            Work::Timestamps(count) => client.timestamps(count).await.map(drop),
            Work::Gets(keys) => {
                let got = transaction::get(&client, &mut snapshot, &keys, sent).await;
                got.map(|absent| run.note_not_found(absent))
            }
        };
        done = now();
        let times = Times { planned, sent, done };
        match outcome {
            Ok(()) => run.note(step.kind, step.operations, times),
            Err(
                error @ (Error::Refused(_)
                | Error::Undetermined(_)
                | Error::Txn(_)
                | Error::TxnUndetermined { .. }
                | Error::TimedOut { .. }),
            ) => run.note_error(error, times),
            Err(error) => return run.note_error(error, times),
        }
    }
}
