//! Overloads that come from many programs, with keys that collide and deadlines of a second.
//!
//! The tests play 64 programs. `PINION_SIM_PROGRAMS` names other numbers, such as `1,64,1000`.

use super::bed::{TestBed, key};
use super::loads;
use super::offered::{
    EndedCall, MakeCall, Outcome, TIMEOUT, bounded, capacity, offer, with_key_pauses, with_window,
};
use super::overload::{RAW_CALLS_MAX, TRANSACTIONS_MAX, any_of, count};
use pinion_capnp::client::{Client, ClientError, RemoteTransaction};
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, ServerTxnResult, Single, Step, is_retryable};
use pinion_client::{
    Cluster, Error, Operation, Options, Refusal, Transaction, TxnOptions, TxnRefusal, Zone,
};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, random_u64, sleep};
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

const ACCOUNTS: u64 = 20_000;
const REGIONS: u64 = 16;
/// The bound of a thin client on its atomic writes.
const ATOMIC_WRITES_MAX: usize = 128;
const VALUE: &[u8] = &[7; 100];
/// Each multiple of the capacity, and the share of the capacity that must then succeed.
const FLOORS: [(f64, f64); 2] = [(3.0, 0.7), (10.0, 0.5)];
/// The time of an overload, and its beginning, whose successes do not count.
const OVERLOAD: Duration = Duration::from_secs(6);
const ONSET: Duration = Duration::from_secs(3);
/// The load after an overload, as a share of the capacity, and its time.
const LIGHT: f64 = 0.2;
const AFTER: Duration = Duration::from_millis(2500);

/// Makes the calls of one program, without and with the flow control of a thin client.
type Program = [MakeCall; 2];

/// The store that a load runs on.
struct Setup {
    zone: Zone,
    /// Its processor is so many times slower than a real one, so that a test needs fewer calls.
    slowdown: u32,
    /// The capacity is the best rate of so many callers.
    callers: &'static [usize],
}

const TRANSACTIONS: Setup = Setup { zone: Zone::Transactional, slowdown: 20, callers: &[64, 512] };
/// A lock passes on as quickly as the disk and the network allow, so the processor must not hide
/// their times.
const ONE_LOCK: Setup = Setup { zone: Zone::Transactional, slowdown: 2, callers: &[4, 64] };
const RAW: Setup = Setup { zone: Zone::Raw, slowdown: 40, callers: &[256, 4096] };

impl Setup {
    /// `PINION_SIM_SLOWDOWN` replaces the slowdown. With 40, one packet from each of 1,000 programs
    /// takes a whole deadline.
    fn slowdown(&self) -> u32 {
        std::env::var("PINION_SIM_SLOWDOWN").map_or(self.slowdown, |times| times.parse().unwrap())
    }
}

/// The outcome of a transaction that had so much `time`, by the answer to its last step.
fn outcome_of(
    answer: Option<Result<ServerTxnResult, ClientError>>,
    is_commit: bool,
    time: Duration,
) -> Outcome {
    match answer {
        Some(Ok(Ok(_))) => Outcome::Done,
        Some(Ok(Err(Failure::Refused(TxnRefusal::Store(Refusal::Undetermined))))) => {
            Outcome::Unknown
        }
        Some(Ok(Err(Failure::Refused(TxnRefusal::Store(Refusal::TimedOut))))) => Outcome::Failed,
        Some(Ok(Err(Failure::Refused(refusal)))) => {
            Outcome::of(&Err::<(), _>(Error::Txn(refusal)), time)
        }
        Some(Ok(Err(Failure::LockWait(_)))) => Outcome::QueueTooLong,
        None | Some(Err(_)) if is_commit => Outcome::Unknown,
        _ => Outcome::Failed,
    }
}

/// Reads and writes keys, and tries again after a conflict.
async fn rewrite(transaction: RemoteTransaction, read: Step, deadline: Instant) -> Outcome {
    let time = deadline.since(now());
    let step = async |step: &Step| timeout(deadline.since(now()), transaction.call(step)).await;
    let (Step::Get(keys) | Step::Lock(keys)) = &read else { unreachable!("it is a read") };
    let put = |key: &Key| Mutation::new(key.clone(), Change::Put(VALUE.into()));
    loop {
        let mut answer = step(&read).await;
        let is_commit = matches!(answer, Some(Ok(Ok(_))));
        if is_commit {
            drop(transaction.call(&Step::Write(keys.iter().map(put).collect())));
            answer = step(&Step::Commit).await;
        }
        match answer {
            Some(Ok(Err(Failure::Refused(TxnRefusal::Store(_)) | Failure::LockWait(_)))) => {}
            Some(Ok(Err(failure))) if is_retryable(&failure) && now() < deadline => {
                drop(transaction.call(&Step::Restart));
                continue;
            }
            _ => {}
        }
        return outcome_of(answer, is_commit, time);
    }
}

fn two_accounts() -> [Vec<u8>; 2] {
    let from = random_u64() % ACCOUNTS;
    [from, (from + 1 + random_u64() % (ACCOUNTS - 1)) % ACCOUNTS].map(key)
}

fn one_more() -> Operation {
    Operation::Add(1, i64::MIN..=i64::MAX)
}

async fn server_transactions(address: SocketAddr, read: fn() -> Step) -> MakeCall {
    let host = Client::connect(address).await.unwrap().host().await.unwrap();
    Rc::new(move |time| {
        Box::pin(rewrite(host.begin(Begin::within(time)).unwrap(), read(), now() + time))
    })
}

async fn thin_transfers(address: SocketAddr) -> Program {
    let read = || Step::Get(two_accounts().map(|account| Key::new(&account)).into());
    let call = server_transactions(address, read).await;
    [call.clone(), bounded::<TRANSACTIONS_MAX>(call)]
}

async fn thin_locks(address: SocketAddr) -> Program {
    let call = server_transactions(address, || Step::Lock(vec![Key::new(&key(0))])).await;
    [call.clone(), with_key_pauses(bounded::<TRANSACTIONS_MAX>(call))]
}

async fn thin_additions(address: SocketAddr) -> Program {
    let client = Client::connect(address).await.unwrap();
    client.host().await.unwrap();
    let call: MakeCall = Rc::new(move |time| {
        let client = client.with_timeout(time);
        Box::pin(async move {
            let add = Single::AtomicEdit(vec![Edit::Computed(Key::new(&key(0)), one_more(), None)]);
            let host = client.host().await.unwrap();
            outcome_of(timeout(time, host.call(add)).await, true, time)
        })
    });
    [call.clone(), bounded::<ATOMIC_WRITES_MAX>(call)]
}

async fn thin_puts(address: SocketAddr) -> Program {
    let call = loads::stock_put(&Client::connect(address).await.unwrap());
    [call.clone(), with_window(bounded::<RAW_CALLS_MAX>(call))]
}

/// A Rust client that knows all regions.
async fn connect(address: SocketAddr) -> Cluster {
    let client = Cluster::connect(&[address], Options::default()).await.unwrap();
    client.regions().await.unwrap();
    client
}

/// Runs `work` for two accounts, which all tries of a transaction share.
async fn routed(
    address: SocketAddr,
    work: impl AsyncFn(&Transaction, &[Vec<u8>]) -> Result<(), Error> + Copy + 'static,
) -> Program {
    let client = connect(address).await;
    let call: MakeCall = Rc::new(move |timeout| {
        let client = client.clone();
        let options = TxnOptions { timeout, ..TxnOptions::default() };
        Box::pin(async move {
            let accounts = two_accounts();
            let work = async |transaction: &Transaction| work(transaction, &accounts).await;
            Outcome::of(&client.transact(options, work).await, timeout)
        })
    });
    [call.clone(), call]
}

async fn routed_transfers(address: SocketAddr) -> Program {
    let work = async |transaction: &Transaction, accounts: &[Vec<u8>]| {
        transaction.batch_get(accounts).await?;
        accounts.iter().try_for_each(|account| transaction.put(account, VALUE))
    };
    routed(address, work).await
}

async fn routed_locks(address: SocketAddr) -> Program {
    let work = async |transaction: &Transaction, _: &[Vec<u8>]| {
        transaction.lock(&[key(0)]).await?;
        transaction.put(&key(0), VALUE)
    };
    routed(address, work).await
}

async fn routed_additions(address: SocketAddr) -> Program {
    let work =
        async |transaction: &Transaction, _: &[Vec<u8>]| transaction.compute(&key(0), one_more());
    routed(address, work).await
}

async fn routed_puts(address: SocketAddr) -> Program {
    let call = loads::routed_put(&connect(address).await);
    [call.clone(), call]
}

/// Offers so many `times` the capacity, and then a light load. Returns whether the floors hold.
async fn holds(name: &str, call: &MakeCall, capacity: f64, (times, floor): (f64, f64)) -> bool {
    let calls = offer(call, &[(times * capacity, OVERLOAD), (LIGHT * capacity, AFTER)]).await;
    let counted = ONSET..OVERLOAD;
    let successes = count(&calls, |it| it.is_success() && counted.contains(&(it.due + it.took)));
    let share = successes / counted.end.saturating_sub(counted.start).as_secs_f64() / capacity;
    let offered = count(&calls, |call| call.due < OVERLOAD);
    let unknown = count(&calls, |call| call.outcome == Outcome::Unknown) / offered;
    let refused =
        count(&calls, |call| matches!(call.outcome, Outcome::Shed(_) | Outcome::QueueTooLong))
            / offered;
    let failed = calls.iter().filter(|call| !call.is_success()).map(|call| call.due);
    let recovery = failed.max().unwrap_or_default().saturating_sub(OVERLOAD);
    let in_second =
        |second| count(&calls, |it| it.is_success() && (it.due + it.took).as_secs() == second);
    let by_second: Vec<_> = (0..OVERLOAD.as_secs()).map(|it| in_second(it) / capacity).collect();
    println!(
        "{name} at {times} times {capacity:.0} a second: {share:.2} of the capacity, {:.2} % \
         unknown, {:.1} % refused, {recovery:.2?} to recover; by second {by_second:.2?}",
        100.0 * unknown,
        100.0 * refused
    );
    share >= floor && unknown <= 0.01 && recovery <= 2 * TIMEOUT
}

/// Plays a load for each number of programs.
fn check(name: &str, setup: &Setup, program: impl AsyncFn(SocketAddr) -> Program + Sync) {
    let numbers = std::env::var("PINION_SIM_PROGRAMS").unwrap_or_else(|_| "64".to_owned());
    let mut all_hold = true;
    for number in numbers.split(',').map(|number| number.parse::<usize>().unwrap()) {
        all_hold &= TestBed::run(1, setup.zone, REGIONS, async |bed| {
            let mut programs = Vec::new();
            for _ in 0..number {
                programs.push(program(bed.address).await);
            }
            let [plain, paced] =
                [0, 1].map(|at| any_of(programs.iter().map(|it| it[at].clone()).collect()));
            // Each program finds its regions.
            offer(&plain, &[(2000.0, Duration::from_millis(2) * u32::try_from(number).unwrap())])
                .await;
            bed.hosts[0].set_slowdown(setup.slowdown());
            let mut best: f64 = 0.0;
            for callers in setup.callers {
                best = best.max(capacity(&plain, *callers).await);
            }
            let below = offer(&paced, &[(0.7 * best, 2 * TIMEOUT)]).await;
            let mut all_hold = below.iter().all(EndedCall::is_success);
            let name = format!("{name} of {number} programs");
            let failed = count(&below, |call| !call.is_success());
            println!("{name} at 0.7 of the capacity: {failed} of {} fail", below.len());
            for floor in FLOORS {
                // The clients forget the last overload.
                sleep(4 * TIMEOUT).await;
                all_hold &= holds(&name, &paced, best, floor).await;
            }
            all_hold
        });
    }
    assert!(all_hold, "{name}");
}

#[test]
fn transfers_through_a_store() {
    check("thin transfers", &TRANSACTIONS, thin_transfers);
}

#[test]
fn transfers_of_rust_clients() {
    check("routed transfers", &TRANSACTIONS, routed_transfers);
}

#[test]
fn additions_through_a_store() {
    check("thin additions", &TRANSACTIONS, thin_additions);
}

#[test]
fn additions_of_rust_clients() {
    check("routed additions", &TRANSACTIONS, routed_additions);
}

#[test]
fn locks_through_a_store() {
    check("thin locks", &ONE_LOCK, thin_locks);
}

#[test]
fn locks_of_rust_clients() {
    check("routed locks", &ONE_LOCK, routed_locks);
}

#[test]
fn puts_through_a_store() {
    check("thin puts", &RAW, thin_puts);
}

#[test]
fn puts_of_rust_clients() {
    check("routed puts", &RAW, routed_puts);
}
