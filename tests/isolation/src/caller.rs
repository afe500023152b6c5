//! A client that runs random transactions, atomic writes and snapshots, one after the other.

use crate::history::{Access, Event, History, KEYS, Kind, Mix};
use crate::host::Host;
use crate::order::ObservedTimestamp;
use crate::runner::Runner;
use futures_util::future::try_join_all;
use pinion_client::{
    At, Changes, Cluster, Condition, Error, Footprint, Operation, Snapshot, Timestamp, TxnOptions,
    TxnScan,
};
use pinion_runtime::{now, sleep};
use pinion_txn::{Change, Key, Mutation};
use pinion_workload::Random;
use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

/// Steps of a transaction at most.
const STEPS_MAX: u64 = 4;
/// How long a commit is tried. Its outcome may be unknown then.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long reads that must succeed are tried, and how long they rest in between.
const READS_WITHIN: Duration = Duration::from_mins(1);
const READ_AGAIN_AFTER: Duration = Duration::from_millis(50);
/// Of so many calls, one is an atomic write and one is a snapshot. The others are transactions.
const CHOICES: u64 = 8;
/// How long a snapshot stays unread at most. A read would make later writes commit above it.
const UNREAD_MAX_US: u64 = 100_000;
/// Bytes by which a large value is longer than a small one.
const PADDING_BYTES: usize = 4 << 10;

/// What a transaction does next.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// It reads a key.
    Get(u64),
    /// It reads all keys in use, from this one on.
    Scan(u64),
    /// It writes a value to a key.
    Write(u64, u64),
}

impl Step {
    /// Its key, if it is a get.
    fn got_key(self) -> Option<u64> {
        match self {
            Self::Get(key) => Some(key),
            Self::Scan(_) | Self::Write(..) => None,
        }
    }

    /// What is known of it before it is done.
    fn planned(self) -> Vec<Access> {
        match self {
            Self::Get(key) => vec![Access::Read { key, found: None }],
            Self::Scan(first) => {
                (first..first + KEYS).map(|key| Access::Read { key, found: None }).collect()
            }
            Self::Write(key, value) => vec![Access::Write { key, value }],
        }
    }
}

/// A client with one transaction at a time.
pub struct Caller {
    client: Cluster,
    history: Rc<History>,
    random: Random,
    session: u64,
    /// Stores that run its transactions; without any, the client does.
    hosts: Vec<SocketAddr>,
    server_commits: u64,
    quota_refusals: u64,
    has_large_values: bool,
    large_reads: Cell<u64>,
    /// What its last transaction has used, if the client ran that and the commit failed.
    footprint: Option<Footprint>,
}

impl Caller {
    /// A caller that has done nothing yet.
    pub fn new(client: Cluster, history: Rc<History>, random: Random) -> Self {
        let session = history.fresh_session();
        Self {
            client,
            history,
            random,
            session,
            hosts: Vec::new(),
            server_commits: 0,
            quota_refusals: 0,
            has_large_values: false,
            large_reads: Cell::new(0),
            footprint: None,
        }
    }

    /// The same caller, which lets a random one of these stores run each transaction.
    #[must_use]
    pub fn through(self, hosts: Vec<SocketAddr>) -> Self {
        Self { hosts, ..self }
    }

    /// The same caller, half of whose writes are large.
    #[must_use]
    pub fn with_large_values(self) -> Self {
        Self { has_large_values: true, ..self }
    }

    /// How many large values it has read.
    pub fn large_reads(&self) -> u64 {
        self.large_reads.get()
    }

    /// How many transactions stores have committed for it.
    pub fn server_commits(&self) -> u64 {
        self.server_commits
    }

    /// How many of its transactions a quota has refused.
    pub fn quota_refusals(&self) -> u64 {
        self.quota_refusals
    }

    /// Runs one transaction, changes one key without, or reads a snapshot.
    pub async fn once(&mut self) {
        match self.random.below(CHOICES) {
            0 => {
                let write = self.write();
                self.play(&[write], true).await;
            }
            1 => self.read_snapshot().await,
            _ => {
                let count = 1 + self.random.below(STEPS_MAX);
                let steps: Vec<Step> = (0..count).map(|_| self.any_step()).collect();
                self.play(&steps, false).await;
            }
        }
    }

    /// Takes a snapshot, gives the others time to write, and then reads all keys in use.
    async fn read_snapshot(&mut self) {
        let keys = self.history.keys();
        let planned = Step::Scan(keys.start).planned();
        self.history.note(self.session, Event::Begun, &planned);
        let Ok(snapshot) = self.snapshot().await else {
            return self.history.note(self.session, Event::Aborted, &planned);
        };
        let note_reads = self.history.note_snapshot(self.session, &planned);
        sleep(Duration::from_micros(self.random.below(UNREAD_MAX_US))).await;
        let names: Vec<_> = keys.clone().map(|key| self.history.key_name(key)).collect();
        let Ok(values) = snapshot.batch_get(&names).await else { return };
        let reads = keys
            .zip(values)
            .map(|(key, value)| Access::Read { key, found: Some(self.decode(value.as_deref())) });
        note_reads(&reads.collect::<Vec<_>>());
    }

    async fn snapshot(&self) -> Result<Snapshot, Error> {
        let floor = self.history.order.begin();
        let snapshot = self.client.snapshot(At::Now).await?;
        self.history.order.end(floor, ObservedTimestamp::Snapshot(snapshot.read_ts()));
        Ok(snapshot)
    }

    /// Reads all keys that were ever in use, once more. What this session wrote must be there.
    /// Whether they could be read within a minute.
    pub async fn read_all(&mut self) -> bool {
        let deadline = now() + READS_WITHIN;
        let end = self.history.keys().end;
        for first in (0..end).step_by(usize::try_from(KEYS).expect("there are few")) {
            while !self.play(&[Step::Scan(first)], false).await {
                if now() >= deadline {
                    return false;
                }
                sleep(READ_AGAIN_AFTER).await;
            }
        }
        true
    }

    fn any_key(&mut self) -> u64 {
        self.history.keys().start + self.random.below(KEYS)
    }

    fn write(&mut self) -> Step {
        Step::Write(self.any_key(), self.history.fresh_value())
    }

    fn any_step(&mut self) -> Step {
        match self.random.below(8) {
            0 => Step::Scan(self.history.keys().start),
            1..4 => Step::Get(self.any_key()),
            _ => self.write(),
        }
    }

    /// Does steps and remembers them. Whether they committed.
    async fn play(&mut self, steps: &[Step], is_atomic: bool) -> bool {
        let mut host = None;
        if !self.hosts.is_empty() {
            let address = self.hosts[self.random.index(self.hosts.len())];
            let Ok(connected) = Host::connect(address, TIMEOUT).await else { return false };
            host = Some(connected);
        }
        let planned: Vec<Access> = steps.iter().flat_map(|step| step.planned()).collect();
        self.history.note(self.session, Event::Begun, &planned);
        let done = match steps {
            [Step::Write(key, value)] if is_atomic => {
                self.change(host.as_ref(), *key, *value).await.map(|()| planned.clone())
            }
            steps => {
                let floor = self.history.order.begin();
                let done = self.transact(host.as_ref(), steps).await;
                let writes = steps.iter().any(|step| matches!(step, Step::Write(..)));
                let told =
                    if writes { ObservedTimestamp::Commit } else { ObservedTimestamp::Snapshot };
                done.map(|(accesses, ts)| {
                    self.history.order.end(floor, told(ts));
                    accesses
                })
            }
        };
        match &done {
            Ok(accesses) => self.history.note(self.session, Event::Committed, accesses),
            Err(error) if error.is_undetermined() => {
                self.history.note(self.session, Event::Unknown, &planned);
                // What comes next may come before it.
                self.session = self.history.fresh_session();
            }
            Err(_) => self.history.note(self.session, Event::Aborted, &planned),
        }
        self.quota_refusals += u64::from(done.as_ref().is_err_and(|it| it.quota().is_some()));
        self.server_commits += u64::from(host.is_some() && done.is_ok());
        done.is_ok()
    }

    /// Whether to use a feature that plain histories lack.
    fn sometimes(&mut self) -> bool {
        self.history.mix != Mix::Plain && self.random.below(3) == 0
    }

    async fn begin<'a>(&mut self, host: Option<&'a Host>) -> Result<Runner<'a>, Error> {
        let is_serializable = self.history.mix == Mix::Serializable || self.sometimes();
        let (is_pessimistic, from_replicas) = (self.sometimes(), self.sometimes());
        if let Some(host) = host {
            return Ok(Runner::Store(host.client.begin_with(|options| {
                options.is_serializable = is_serializable;
                options.is_pessimistic = is_pessimistic;
                options.from_replica = from_replicas;
            })?));
        }
        let options = TxnOptions { timeout: TIMEOUT, ..TxnOptions::default() };
        let transaction = self.client.begin(options).await?;
        transaction.set_serializable(is_serializable);
        transaction.set_pessimistic(is_pessimistic);
        transaction.set_from_replicas(from_replicas);
        if let Some(footprint) = self.footprint.take().filter(|_| self.history.mix != Mix::Plain) {
            transaction.follow(footprint).await?;
        }
        Ok(Runner::Client(Box::new(transaction)))
    }

    async fn transact(
        &mut self,
        host: Option<&Host>,
        steps: &[Step],
    ) -> Result<(Vec<Access>, Timestamp), Error> {
        let transaction = self.begin(host).await?;
        // An append that reads nothing may follow a version that the snapshot lacks. That is
        // serializable, but no snapshot isolation.
        let may_append =
            (self.history.mix, self.history.kind()) == (Mix::Serializable, Kind::Lists);
        let appends = may_append && self.sometimes();
        let mut done = Vec::new();
        let get = async |key| {
            let value = transaction.get(&self.history.key_name(key)).await?;
            Ok::<_, Error>(Access::Read { key, found: Some(self.decode(value.as_deref())) })
        };
        for steps in
            steps.chunk_by(|a, b| a.got_key().zip(b.got_key()).is_some_and(|(a, b)| a <= b))
        {
            match steps[0] {
                // Gets of ascending keys are made together, so that they share a call.
                Step::Get(_) => {
                    let keys = steps.iter().filter_map(|step| step.got_key());
                    done.extend(try_join_all(keys.map(&get)).await?);
                }
                Step::Scan(first) => {
                    let keys = first..first + KEYS;
                    let mut pairs = Vec::new();
                    for (start, end) in self.history.ranges(keys.clone()) {
                        let scan = TxnScan { start, end, limit: usize::MAX };
                        pairs.extend(transaction.scan(scan).await?);
                    }
                    done.extend(keys.map(|key| {
                        let name = self.history.key_name(key);
                        let pair = pairs.iter().find(|(there, _)| *there == name);
                        let found = self.decode(pair.map(|(_, value)| &**value));
                        Access::Read { key, found: Some(found) }
                    }));
                }
                Step::Write(key, value) => {
                    let name = self.history.key_name(key);
                    done.push(Access::Write { key, value });
                    if let (true, Runner::Client(own)) = (appends, &transaction) {
                        own.compute(&name, Operation::append(&self.appended(None, value)))?;
                        continue;
                    }
                    let before = match self.history.kind() {
                        Kind::Lists => transaction.get(&name).await?,
                        Kind::Registers => None,
                    };
                    transaction.put(&name, &self.appended(before.as_deref(), value))?;
                }
            }
        }
        Ok((done, transaction.commit(&mut self.footprint).await?))
    }

    /// Writes a value without a transaction. A list must be as it was when it was read.
    async fn change(&mut self, host: Option<&Host>, key: u64, value: u64) -> Result<(), Error> {
        let name = self.history.key_name(key);
        let (condition, value) = match self.history.kind() {
            Kind::Registers => (None, self.appended(None, value)),
            Kind::Lists => {
                let before = self.snapshot().await?.get(&name).await?;
                let list = self.appended(before.as_deref(), value);
                (Some(before.map_or(Condition::Absent, Condition::Equals)), list)
            }
        };
        let changes = match condition.clone() {
            Some(condition) => Changes::default().put_if(condition, &name, &value),
            None => Changes::default().put(&name, &value),
        };
        let floor = self.history.order.begin();
        let commit_ts = match host {
            Some(host) if self.random.below(2) == 0 => {
                let change = Change::Put(value.into());
                host.write_without_header(Mutation { key: Key::new(&name), change, condition })
                    .await?
            }
            Some(host) => host.client.atomic_write(changes).await?,
            None => self.client.atomic_write(changes).await?,
        };
        self.history.order.end(floor, ObservedTimestamp::Commit(commit_ts));
        Ok(())
    }

    /// A key's values, as text with a blank after each. A large one has its padding after a colon.
    fn decode(&self, value: Option<&[u8]>) -> Vec<u64> {
        let text = std::str::from_utf8(value.unwrap_or_default()).expect("all values are text");
        assert!(value.is_none() || text.ends_with(' '), "a value is cut short");
        self.large_reads.update(|count| count + u64::from(text.len() > PADDING_BYTES));
        let number = |item: &str| {
            let (number, rest) = item.split_at(item.find(':').unwrap_or(item.len()));
            let number = number.parse().expect("they are numbers");
            assert!(rest.is_empty() || rest == padding(number), "value {number} has other bytes");
            number
        };
        text.split_terminator(' ').map(number).collect()
    }

    /// The list with one more value. The others lose their padding, so that it stays short.
    fn appended(&self, before: Option<&[u8]>, value: u64) -> Vec<u8> {
        let list: Vec<_> = self.decode(before).iter().chain([&value]).map(u64::to_string).collect();
        let is_large = self.has_large_values && value.is_multiple_of(2);
        let padding = if is_large { padding(value) } else { String::new() };
        format!("{}{padding} ", list.join(" ")).into_bytes()
    }
}

fn padding(value: u64) -> String {
    format!(":{value:015}").repeat(PADDING_BYTES / 16)
}
