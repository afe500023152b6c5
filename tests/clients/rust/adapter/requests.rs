//! Turns each request into calls of the client.

use crate::notices;
use crate::session_locks::SessionLocks;
use crate::words::{bytes, present, time, word};
use anyhow::{Context as _, Result, bail};
use futures_util::future::{LocalBoxFuture, try_join_all};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use pinion_client::security::Secret;
use pinion_client::{
    At, Client, ClientBuilder, ColumnFamily, Commits, Condition, Credentials, Error, ErrorKind,
    Event, EventKind, Lease, LeaseId, Lock, LockOptions, OperationResult, Operations, Options,
    Reader, Scan, ScanStream, SendSnapshot, SendTransaction, SendWatcher, Timestamp, TxnOptions,
    TxnRange, WatchFrom, WatchRange,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// The words after `ok`.
type Answer = Result<Vec<String>>;

/// The adapter's own ways to end a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("the future was dropped")]
    Cancelled,
    #[error("the step `fail` has ended the transaction")]
    Abandoned,
    #[error("a range deletion takes both of its bounds")]
    Inexpressible,
}

#[derive(Default)]
pub(crate) struct Adapter {
    client: RefCell<Option<Client>>,
    timeout: Cell<Duration>,
    /// A watch of transactional keys has `Commits`.
    watch: Cell<Option<(SendWatcher, Option<Commits>)>>,
    /// With its open scans.
    snapshot: Cell<Option<(SendSnapshot, Vec<ScanStream<'static>>)>>,
    watches: Cell<Vec<SendWatcher>>,
    lease: RefCell<Option<Rc<Lease>>>,
    lock: Cell<Option<Lock>>,
    session_locks: SessionLocks,
}

impl Adapter {
    pub(crate) async fn play(&self, request: &str) -> Answer {
        let words: Vec<&str> = request.split(' ').collect();
        if let ["connect", addresses, timeout, _failover, certs, token, ref options @ ..] =
            words[..]
        {
            let id = options.iter().find_map(|option| option.strip_prefix("cluster="));
            let cluster = id.map(|id| u64::from_str_radix(id, 16)).transpose()?;
            let follows = options.contains(&"follow");
            let options = Options { call_timeout: time(timeout)?, cluster, ..Options::default() };
            let builder = Client::builder(addresses.split(',')).follow_replaced_cluster(follows);
            self.connect(builder, options, present(certs), present(token)).await?;
            return Ok(Vec::new());
        }
        let client = self.client.borrow().clone().context("no client is connected")?;
        match words[..] {
            ["transact", ref steps @ ..] => return self.transact(&client, steps).await,
            ["snapshot", kind] => self.take_snapshot(&client, kind).await?,
            ["read", ref steps @ ..] => return self.read(steps).await,
            ["release"] => self.snapshot.set(None),
            ["watch", keys, start, end] => {
                let is_txn = keys == "txn";
                let range = if is_txn { WatchRange::txn } else { WatchRange::raw };
                let range = range(&bytes(start)?, &bytes(end)?);
                let watcher = client.watch(&range, WatchFrom::Now).await?;
                self.watch.set(Some((watcher, is_txn.then(Commits::default))));
            }
            ["read-past", kind, key, at] => {
                let end = match read_past(&client, kind, &bytes(key)?, Timestamp(at.parse()?)).await
                {
                    Ok(()) => "served",
                    Err(error) if error.is_retryable() => "retryable",
                    Err(_) => "final",
                };
                return Ok(vec![end.to_owned()]);
            }
            ["next"] => return self.next().await,
            ["lease" | "lease-keys" | "lease-lost" | "revoke" | "lock" | "unlock", ..] => {
                return self.coordinate(&client, &words).await;
            }
            [request, ..] if request.starts_with("session-") => {
                return self.session_locks.play(&client, self.lease()?.id(), &words).await;
            }
            ["look-up", host] => drop(std::net::ToSocketAddrs::to_socket_addrs(&(host, 0))?),
            ["notices"] => return Ok(notices::counts()),
            ["watches", count, key] => {
                let key = bytes(key)?;
                let range = WatchRange::raw(&key, &[&key[..], &[0]].concat());
                let begin = |_| client.watch(&range, WatchFrom::Now);
                self.watches.set(try_join_all((0..count.parse::<usize>()?).map(begin)).await?);
            }
            ["flood", _, "next"] => {
                let next = async |mut watcher: SendWatcher| watcher.next().await.map(drop);
                return Ok(count_ends(self.watches.take().into_iter().map(next)).await);
            }
            ["flood", count, "nest", prefix, levels] => {
                let prefix = bytes(prefix)?;
                let levels = levels.parse()?;
                let key = |number: usize| [&prefix, number.to_string().as_bytes()].concat();
                let start = |number| nest(&client, self.txn_options(), key(number), levels);
                return Ok(count_ends((0..count.parse()?).map(start)).await);
            }
            ["flood", count, ref call @ ..] => return flood(&client, count.parse()?, call).await,
            _ => return raw(&client, &words).await,
        }
        Ok(Vec::new())
    }

    /// Plays a request about the lease or the lock.
    async fn coordinate(&self, client: &Client, words: &[&str]) -> Answer {
        match *words {
            ["lease", ttl] => {
                let lease = client.hold_lease(time(ttl)?).await?;
                self.lease.replace(Some(Rc::new(lease)));
            }
            ["lease-keys"] => return lease_keys(client, self.lease()?.id()).await,
            ["lease-lost"] => self.lease()?.lost().await,
            // `Lease::revoke` would consume the lease, which other requests still use.
            ["revoke"] => client.revoke_lease(self.lease()?.id()).await?,
            ["lock", name, ttl] => {
                let options = LockOptions::default().ttl(time(ttl)?);
                let lock = client.lock(&bytes(name)?, options).await?;
                let fence = lock.fence();
                self.lock.set(Some(lock));
                return Ok(vec![fence.to_string()]);
            }
            ["unlock"] => self.lock.take().context("no lock is held")?.release().await?,
            _ => bail!("unknown request {words:?}"),
        }
        Ok(Vec::new())
    }

    async fn connect(
        &self,
        builder: ClientBuilder,
        options: Options,
        certs: Option<&str>,
        token: Option<&str>,
    ) -> Result<()> {
        self.snapshot.take();
        self.watch.take();
        self.lease.take();
        self.lock.take();
        self.session_locks.clear();
        self.client.take();
        self.watches.take();
        self.timeout.set(options.call_timeout);
        notices::forget();
        let mut credentials = certs.map(Credentials::open).transpose()?.unwrap_or_default();
        if let Some(token) = token {
            credentials = credentials.with_token(Secret::new(token));
        }
        let client = builder.options(options).credentials(credentials).connect().await?;
        self.client.replace(Some(client));
        Ok(())
    }

    fn lease(&self) -> Result<Rc<Lease>> {
        self.lease.borrow().clone().context("no lease was granted")
    }

    fn txn_options(&self) -> TxnOptions {
        TxnOptions { timeout: self.timeout.get(), ..TxnOptions::default() }
    }

    async fn transact(&self, client: &Client, steps: &[&str]) -> Answer {
        let options = self.txn_options();
        let lease = self.lease().ok().map(|lease| lease.id());
        let locks = &self.session_locks;
        client.transact_with(options, async |txn| attempt(txn, steps, lease, locks).await).await
    }

    async fn take_snapshot(&self, client: &Client, kind: &str) -> Result<()> {
        let snapshot = match kind {
            "held" => client.hold_snapshot(At::Now).await?,
            _ => client.snapshot(At::Now).await?,
        };
        self.snapshot.set(Some((snapshot, Vec::new())));
        Ok(())
    }

    async fn read(&self, steps: &[&str]) -> Answer {
        let (snapshot, mut scans) = self.snapshot.take().context("no snapshot was taken")?;
        let mut values = Vec::new();
        for step in steps.as_chunks().0 {
            match *step {
                ["get", key, _] => values.push(get(&snapshot, key).await?),
                ["scan", prefix, kind] => scans.push(snapshot.scan(range_of(prefix, kind)?)),
                ["take", _, count] => values.extend(take(&mut scans, count.parse()?).await?),
                [name, ..] => bail!("unknown step {name:?}"),
            }
        }
        self.snapshot.set(Some((snapshot, scans)));
        Ok(values)
    }

    async fn next(&self) -> Answer {
        let (mut watcher, mut commits) = self.watch.take().context("no watch has begun")?;
        let events = next_events(&mut watcher, commits.as_mut()).await;
        let later = self.watch.take();
        self.watch.set(later.or(Some((watcher, commits))));
        let mut words = Vec::new();
        for event in events? {
            let value = if let EventKind::Put(value) = event.kind { Some(value) } else { None };
            words.extend([word(Some(&event.key)), word(value.as_deref())]);
        }
        Ok(words)
    }
}

async fn lease_keys(client: &Client, id: LeaseId) -> Result<Vec<String>> {
    let keys = client.describe_lease(id).await?.keys;
    Ok(vec![keys.len().to_string(), word(keys.last().map(Vec::as_slice))])
}

async fn read_past(client: &Client, kind: &str, key: &[u8], at: Timestamp) -> Result<(), Error> {
    let end = [key, &[0xff]].concat();
    if kind == "watch" {
        let mut watcher = client.watch(&WatchRange::txn(key, &end), WatchFrom::After(at)).await?;
        while watcher.next().await?.events.is_empty() {}
        return Ok(());
    }
    let snapshot = client.snapshot(At::Timestamp(at)).await?;
    if kind == "get" {
        return snapshot.get(key).await.map(drop);
    }
    snapshot.scan(TxnRange::new(key, &end)).try_next().await.map(drop)
}

async fn next_events(
    watcher: &mut SendWatcher,
    mut commits: Option<&mut Commits>,
) -> Result<Vec<Event>> {
    loop {
        let batch = watcher.next().await?;
        let events = match &mut commits {
            Some(commits) => commits.push(batch).into_iter().flat_map(|it| it.events).collect(),
            None => batch.events,
        };
        if !events.is_empty() {
            return Ok(events);
        }
    }
}

async fn raw(client: &Client, request: &[&str]) -> Answer {
    let mut words = Vec::new();
    match *request {
        ["get", key] => words.push(word(client.get(FAMILY, &bytes(key)?).await?.as_deref())),
        ["put", key, value, ttl] => {
            let ttl = Some(time(ttl)?).filter(|ttl| !ttl.is_zero());
            client.put(FAMILY, &bytes(key)?, &bytes(value)?, ttl).await?;
        }
        ["put-ttl", key, value, microseconds] => {
            let ttl = Duration::from_micros(microseconds.parse()?);
            client.put(FAMILY, &bytes(key)?, &bytes(value)?, Some(ttl)).await?;
        }
        ["delete-range", start, end] => {
            client.delete_range(FAMILY, &bytes(start)?, &bytes(end)?).await?;
        }
        ["delete-prefix", prefix] => client.delete_prefix(FAMILY, &bytes(prefix)?).await?,
        ["delete-unset"] => bail!(Ended::Inexpressible),
        ["delete-all"] => client.delete_all(FAMILY).await?,
        ["batch", mode, ref steps @ ..] => return batch(client, mode, steps).await,
        ["delete", key] => client.delete(FAMILY, &bytes(key)?).await?,
        ["cas", key, expected, value] => {
            let key = bytes(key)?;
            let value = bytes(value)?;
            let expected = present(expected).map(bytes).transpose()?;
            let swap = client.compare_and_swap(FAMILY, &key, expected.as_deref(), &value, None);
            words.push(swap.await?.0.to_string());
        }
        ["batch-get", ref keys @ ..] => {
            let keys = keys.iter().map(|key| bytes(key)).collect::<Result<Vec<_>>>()?;
            words.extend(client.batch_get(FAMILY, &keys).await?.iter().map(result_word));
        }
        ["batch-put", ref pairs @ ..] => {
            let mut puts = Operations::default();
            for [key, value] in pairs.as_chunks().0 {
                puts.put(FAMILY, &bytes(key)?, &bytes(value)?, None);
            }
            client.batch_put(puts).await?;
        }
        ["scan" | "scan-limit", start, end, ref limit @ ..] => {
            let mut scan = Scan { start: bytes(start)?, end: bytes(end)?, ..Scan::default() };
            if let [limit] = limit {
                scan.limit = limit.parse()?;
            }
            let mut pairs = client.scan_stream(scan);
            while let Some((key, value)) = pairs.try_next().await? {
                words.extend([word(Some(&key)), word(Some(&value))]);
            }
        }
        _ => bail!("unknown request {:?}", request.first()),
    }
    Ok(words)
}

async fn batch(client: &Client, mode: &str, steps: &[&str]) -> Answer {
    let mut operations = Operations::default();
    for step in steps.as_chunks().0 {
        match *step {
            ["get", key, _] => operations.get(FAMILY, &bytes(key)?),
            ["put", key, value] => operations.put(FAMILY, &bytes(key)?, &bytes(value)?, None),
            ["delete", key, _] => operations.delete(FAMILY, &bytes(key)?),
            [name, ..] => bail!("unknown step {name:?}"),
        }
    }
    let ended = if mode == "results" {
        client.batch_returning_errors(operations).await
    } else {
        client.batch(operations).await
    };
    let (how, results) = match ended {
        Err(Error::Batch(error)) => ("raised", error.results),
        ended => ("returned", ended?),
    };
    Ok(std::iter::once(how.to_owned()).chain(results.iter().map(result_word)).collect())
}

fn result_word(result: OperationResult<'_>) -> String {
    match result {
        OperationResult::Value(value) => word(Some(value)),
        OperationResult::NotFound => word(None),
        OperationResult::Done => "done".to_owned(),
        OperationResult::Error(_) => "refused".to_owned(),
    }
}

async fn attempt(
    txn: &SendTransaction,
    steps: &[&str],
    lease: Option<LeaseId>,
    locks: &SessionLocks,
) -> Answer {
    let mut values = Vec::new();
    let mut scans = Vec::new();
    for step in steps.as_chunks().0 {
        match *step {
            ["get", key, _] => values.push(get(txn, key).await?),
            ["scan", prefix, kind] => scans.push(txn.scan(range_of(prefix, kind)?)),
            ["take", _, count] => values.extend(take(&mut scans, count.parse()?).await?),
            ["put", key, value] => txn.put(&bytes(key)?, &bytes(value)?)?,
            ["delete", key, _] => txn.delete(&bytes(key)?)?,
            ["increase", key, amount] => {
                let key = bytes(key)?;
                let text = txn.get(&key).await?.unwrap_or("0".into());
                let sum = str::from_utf8(&text)?.parse::<i64>()? + amount.parse::<i64>()?;
                txn.put(&key, sum.to_string().as_bytes())?;
            }
            ["fill", prefix, count] => {
                for number in 0..count.parse::<u32>()? {
                    txn.put(&[bytes(prefix)?, format!("{number:05}").into()].concat(), b"v")?;
                }
            }
            ["get-many", prefix, count] => {
                let prefix = bytes(prefix)?;
                let key = |number: u32| [&prefix, format!("{number:05}").as_bytes()].concat();
                txn.batch_get(&Vec::from_iter((0..count.parse()?).map(key))).await?;
            }
            ["insert", key, value] => {
                txn.put_if(Condition::Absent, &bytes(key)?, &bytes(value)?).await?;
            }
            ["lock-within", key, limit] => values.push(lock_within(txn, key, limit).await?),
            ["check", key, _] => txn.check_if(Condition::Exists, &bytes(key)?).await?,
            ["attach-many", prefix, count] => {
                let lease = lease.context("no lease was granted")?;
                for number in 0..count.parse::<u32>()? {
                    let key = [bytes(prefix)?, format!("{number:05}").into()].concat();
                    txn.put_leased(&key, b"v", lease).await?;
                }
            }
            ["attach", key, value] => {
                let lease = lease.context("no lease was granted")?;
                txn.put_leased(&bytes(key)?, &bytes(value)?, lease).await?;
            }
            ["demand", label, _] => txn.demand_lock(&*locks.get(label)?).await?,
            // The answer could come before a first poll returns.
            ["drop", key, _] => drop(txn.get(&bytes(key)?)),
            ["sleep", _, pause] => tokio::time::sleep(time(pause)?).await,
            ["fail", ..] => bail!(Ended::Abandoned),
            [name, ..] => bail!("unknown step {name:?}"),
        }
    }
    Ok(values)
}

async fn get(reader: &impl Reader, key: &str) -> Result<String> {
    Ok(word(reader.get(&bytes(key)?).await?.as_deref()))
}

async fn lock_within(txn: &SendTransaction, key: &str, limit: &str) -> Result<String> {
    match txn.lock_within(&[bytes(key)?], time(limit)?).await {
        Err(error) if error.kind() == ErrorKind::LockHeld => Ok(word(Some(b"held"))),
        values => Ok(word(values?[0].as_deref())),
    }
}

fn range_of(prefix: &str, kind: &str) -> Result<TxnRange> {
    let start = bytes(prefix)?;
    // No key of a scenario has this byte.
    let range = TxnRange::new(&start, &[&start[..], &[0xff]].concat());
    Ok(range.reverse(kind == "reverse").keys_only(kind == "keys"))
}

async fn take(scans: &mut Vec<ScanStream<'_>>, count: usize) -> Answer {
    let scan = scans.last_mut().context("no scan is open")?;
    let pairs: Vec<_> = scan.take(count).try_collect().await?;
    if pairs.len() < count {
        scans.truncate(scans.len() - 1);
    }
    let (key, value) = pairs.last().map(|(key, value)| (&key[..], &value[..])).unzip();
    Ok(vec![word(Some(pairs.len().to_string().as_bytes())), word(key), word(value)])
}

async fn flood(client: &Client, count: usize, call: &[&str]) -> Answer {
    let key = bytes(call.get(1).context("a call has a key")?)?;
    let value = call.get(2).map(|value| bytes(value)).transpose()?;
    let start = |_| -> LocalBoxFuture<'_, Result<(), Error>> {
        match &value {
            Some(value) => client.put(FAMILY, &key, value, None).boxed_local(),
            None => client.get(FAMILY, &key).map(|value| value.map(drop)).boxed_local(),
        }
    };
    Ok(count_ends((0..count).map(start)).await)
}

fn nest(
    client: &Client,
    options: TxnOptions,
    key: Vec<u8>,
    levels: u32,
) -> LocalBoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let work = async |txn: &SendTransaction| {
            txn.get(&key).await?;
            txn.put(&key, b"v")?;
            match levels.checked_sub(1) {
                Some(left) => nest(client, options.clone(), [&key[..], b"/"].concat(), left).await,
                None => Ok(()),
            }
        };
        client.transact_with(options.clone(), work).await
    })
}

async fn count_ends(
    calls: impl Iterator<Item = impl Future<Output = Result<(), Error>>>,
) -> Vec<String> {
    let mut calls: FuturesUnordered<_> = calls.collect();
    let [mut done, mut undetermined, mut failed] = [0_usize; 3];
    while let Some(result) = calls.next().await {
        match result {
            Ok(()) => done += 1,
            Err(error) if error.is_undetermined() => undetermined += 1,
            Err(_) => failed += 1,
        }
    }
    [done, undetermined, failed].map(|count| count.to_string()).to_vec()
}
