//! A worker: one call after the other on its connection.

use super::meter::{Meter, Times};
use super::records::Records;
use super::report::{Kind, Outcome, error_kind};
use super::schedule::{LATE_MAX, Schedule};
use super::ticks::Ticks;
use super::workload::{Action, Generator, key};
use super::{Interface, thin, transaction};
use crate::cli::bench::BenchOptions;
use anyhow::Context as _;
use pinion_client::{
    Atomicity, Changes, Cluster, Error, OperationResult, Operations, RawCall, RawReply, Scan,
    ThinClient,
};
use pinion_runtime::{Instant, now, sleep};
use pinion_types::ColumnFamily;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;
/// How often a run that stops looks whether its last calls are answered.
const LOOK_EVERY: Duration = Duration::from_millis(1);

/// When a run starts, when it counts, and when it ends.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) start: Instant,
    pub(super) begin: Instant,
    pub(super) end: Instant,
}

/// What the workers of one thread share.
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
    schedule: Option<RefCell<Schedule>>,
    ticks: Ticks,
    mode: transaction::Mode,
    /// Whether a call of any thread has failed; `None` if that does not stop the run.
    pub(super) has_failed: Option<Arc<AtomicBool>>,
    /// When the run was stopped before its end.
    stopped: Cell<Option<Instant>>,
    calls_in_flight: Cell<usize>,
    /// The outcome takes the meter.
    meter: RefCell<Option<Meter>>,
    operations: Cell<u64>,
    not_found: Cell<u64>,
    errors: RefCell<BTreeMap<&'static str, u64>>,
    first_error: RefCell<Option<(Instant, Error)>>,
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
            schedule: schedule.map(RefCell::new),
            ticks: Ticks::default(),
            mode: transaction::Mode {
                timeout: arguments.timeout,
                is_serializable: arguments.serializable,
            },
            has_failed: None,
            stopped: Cell::new(None),
            calls_in_flight: Cell::new(0),
            meter: RefCell::new(Some(meter)),
            operations: Cell::new(0),
            not_found: Cell::new(0),
            errors: RefCell::default(),
            first_error: RefCell::new(None),
        }
    }

    /// Lets no further call begin, and waits for those in flight: a write that came after the
    /// cleanup would stay. A worker that waits for its planned time ends when it wakes.
    pub(super) async fn stop(&self) {
        self.stopped.set(Some(now()));
        while self.calls_in_flight.get() > 0 {
            sleep(LOOK_EVERY).await;
        }
    }

    /// Waits from the last call of an open loop to the run's end. The throughput of a low rate
    /// would be too high without this time.
    pub(super) async fn wait_for_end(&self) {
        let is_complete = self.missed(Duration::MAX).last() == Some(&0);
        if is_complete && !self.until_done {
            sleep(self.window.end.since(now())).await;
        }
    }

    /// For each rate, the operations that were due until `end` and were not sent.
    fn missed(&self, end: Duration) -> Vec<u64> {
        let Some(schedule) = self.schedule.as_ref().filter(|_| !self.until_done) else {
            return Vec::new();
        };
        schedule.borrow().missed(end).map(|calls| calls.saturating_mul(self.batch as u64)).collect()
    }

    pub(super) fn take_records(&self) -> Records {
        self.generator.borrow_mut().take_records()
    }

    pub(super) fn take_outcome(&self, busy: u64) -> anyhow::Result<Outcome> {
        let (end, stopped) = (now(), self.stopped.get());
        let overdue = |stopped: Instant| stopped.since(self.window.start).saturating_sub(LATE_MAX);
        self.meter.take().context("the run has ended twice")?.finish(end);
        Ok(Outcome {
            elapsed: end.since(self.window.begin),
            operations: self.operations.get(),
            not_found: self.not_found.get(),
            busy,
            errors: self.errors.take(),
            first_error: self.first_error.take(),
            missed: self.missed(stopped.map_or(Duration::MAX, overdue)),
            is_interrupted: stopped.is_some(),
            ..Outcome::default()
        })
    }

    /// The time of the next call, once it has come. `None` at the run's end. In a closed loop it is
    /// when the last one was done: reading the clock is a good part of what a short call costs.
    async fn next_time(&self, done: Instant, has_failed: bool) -> Option<Instant> {
        let Some(schedule) = &self.schedule else {
            return (self.until_done || done < self.window.end).then_some(done);
        };
        let start = self.window.start;
        let time = start + schedule.borrow_mut().take(done.since(start), has_failed)?;
        if done < time {
            self.ticks.wait(time).await;
        }
        Some(time)
    }

    /// The next step; `None` when there is nothing left to do.
    fn next_step(&self) -> Option<Step> {
        let has_failed = self.has_failed.as_ref().is_some_and(|it| it.load(Ordering::Relaxed));
        if has_failed || self.stopped.get().is_some() {
            return None;
        }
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
                let (start, end) = (key(record).to_vec(), super::records::KEYS.1.to_vec());
                let scan = Scan { family: FAMILY, start, end, limit, ..Scan::default() };
                (Kind::Scan, vec![RawCall::Scan(scan)])
            }
            Action::Transfer(..) | Action::Timestamp | Action::Add(_) => {
                unreachable!("it is refused before")
            }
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
            [Action::Update(_) | Action::Add(_)] => Kind::Update,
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
                None | Some(Action::Timestamp | Action::Add(_)) => break,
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

    fn note_reply(&self, reply: &RawReply, is_write: bool) -> Result<(), Error> {
        match reply {
            RawReply::Value(None) => self.note_not_found(1),
            RawReply::Results(results) => {
                if is_write {
                    Error::check_writes(results)?;
                }
                for result in results.iter() {
                    match result {
                        OperationResult::Error(error) => return Err(error.clone().into()),
                        OperationResult::NotFound => self.note_not_found(1),
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn note_not_found(&self, count: u64) {
        self.not_found.set(self.not_found.get() + count);
    }

    async fn make_calls(
        &self,
        client: &Cluster,
        thin: Option<&ThinClient>,
        calls: Vec<RawCall>,
    ) -> Result<(), Error> {
        for call in calls {
            let is_write = call.is_write();
            let reply = match thin {
                Some(thin) => thin.call(call).await?,
                None => client.call(call).await?,
            };
            self.note_reply(&reply, is_write)?;
        }
        Ok(())
    }

    fn note(&self, kind: Kind, operations: u64, times: Times) {
        if times.done >= self.window.begin {
            self.operations.set(self.operations.get() + operations);
            self.note_latency(Some(kind), times);
        }
    }

    fn note_error(&self, error: Error, times: Times) {
        *self.errors.borrow_mut().entry(error_kind(&error)).or_default() += 1;
        self.first_error.borrow_mut().get_or_insert((times.done, error));
        if times.done >= self.window.begin {
            self.note_latency(None, times);
        }
        if let Some(has_failed) = &self.has_failed {
            has_failed.store(true, Ordering::Relaxed);
        }
    }

    fn note_latency(&self, kind: Option<Kind>, times: Times) {
        if let Some(meter) = &mut *self.meter.borrow_mut() {
            meter.note(kind, times);
        }
    }
}

/// Makes calls until the run ends or the cluster cannot be reached. They go through `thin`, if
/// there is one.
pub(super) async fn work(client: Cluster, thin: Option<ThinClient>, run: Rc<Run>) {
    let mut snapshot = None;
    let (mut done, mut has_failed) = (now(), false);
    while let Some(planned) = run.next_time(done, has_failed).await {
        let Some(step) = run.next_step() else { return };
        let inserts = run.generator.borrow_mut().end_call();
        run.calls_in_flight.update(|calls| calls + 1);
        let sent = if planned > done { now() } else { done };
        let outcome = match step.work {
            Work::Calls(calls) => run.make_calls(&client, thin.as_ref(), calls).await,
            Work::Transaction(steps) => {
                let ran = match &thin {
                    Some(thin) => thin::run(thin, &steps, run.mode).await,
                    None => transaction::run(&client, &steps, run.mode).await,
                };
                ran.map(|absent| run.note_not_found(absent))
            }
            Work::Changes(changes) => match &thin {
                Some(thin) => thin.atomic_write(changes).await.map(drop),
                None => client.atomic_write(changes).await.map(drop),
            },
            Work::Timestamps(count) => client.timestamps(count).await.map(drop),
            Work::Gets(keys) => {
                let got = transaction::get(&client, &mut snapshot, &keys, sent).await;
                got.map(|absent| run.note_not_found(absent))
            }
        };
        (done, has_failed) = (now(), outcome.is_err());
        run.calls_in_flight.update(|calls| calls - 1);
        if let Some(first) = inserts {
            run.generator.borrow_mut().acknowledge(first);
        }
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
