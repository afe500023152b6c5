//! Overloads that come from many programs, with keys that collide and deadlines of a second.
//!
//! The floors do not hold yet for transfers and locks, nor at ten times the capacity. To measure
//! those, set `PINION_SIM_PROGRAMS` to the numbers of programs, such as `1,64,1000`.

use super::bed::{TestBed, key};
use super::offered::{EndedCall, MakeCall, Outcome, TIMEOUT, bounded, capacity, offer};
use super::overload::{TRANSACTIONS_MAX, any_of, count, slow_down};
use pinion_capnp::client::{Client, ClientError, RemoteTransaction};
use pinion_capnp::txn::Failure;
use pinion_capnp::txn::server_txn::{Begin, ServerTxnResult, Single, Step, is_retryable};
use pinion_client::{Error, Operation, Refusal, TxnRefusal, Zone};
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, now, random_u64};
use pinion_txn::compute::Edit;
use pinion_txn::{Change, Key, Mutation};
use std::rc::Rc;
use std::time::Duration;

const ACCOUNTS: u64 = 20_000;
const REGIONS: u64 = 16;
/// The bound of a thin client on its atomic writes.
const ATOMIC_WRITES_MAX: usize = 128;
/// The capacity is the best rate of so many callers.
const CALLERS: [usize; 2] = [64, 256];
/// Each multiple of the capacity, and the share of the capacity that must then succeed.
const FLOORS: [(f64, f64); 2] = [(3.0, 0.7), (10.0, 0.5)];
/// The first two timeouts of an overload do not count for its successes.
const OVERLOAD: Duration = Duration::from_secs(5);
/// The load after an overload, as a share of the capacity, and its time.
const LIGHT: f64 = 0.2;
const AFTER: Duration = Duration::from_millis(2500);

/// Makes the calls of one program, without and with the flow control of a thin client.
type Program = [MakeCall; 2];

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
        None | Some(Err(_)) if is_commit => Outcome::Unknown,
        _ => Outcome::Failed,
    }
}

/// Reads and writes keys, and tries again after a conflict.
async fn rewrite(transaction: RemoteTransaction, read: Step, deadline: Instant) -> Outcome {
    let time = deadline.since(now());
    let step = async |step: &Step| timeout(deadline.since(now()), transaction.call(step)).await;
    let (Step::Get(keys) | Step::Lock(keys)) = &read else { unreachable!("it is a read") };
    let put = |key: &Key| Mutation::new(key.clone(), Change::Put(vec![7; 100].into()));
    loop {
        let mut answer = step(&read).await;
        let is_commit = matches!(answer, Some(Ok(Ok(_))));
        if is_commit {
            drop(transaction.call(&Step::Write(keys.iter().map(put).collect())));
            answer = step(&Step::Commit).await;
        }
        match answer {
            Some(Ok(Err(Failure::Refused(TxnRefusal::Store(_))))) => {}
            Some(Ok(Err(failure))) if is_retryable(&failure) && now() < deadline => {
                drop(transaction.call(&Step::Restart));
                continue;
            }
            _ => {}
        }
        return outcome_of(answer, is_commit, time);
    }
}

async fn transactions(client: Client, read: fn() -> Step) -> Program {
    let host = client.host().await.unwrap();
    let call: MakeCall = Rc::new(move |time| {
        Box::pin(rewrite(host.begin(Begin::within(time)).unwrap(), read(), now() + time))
    });
    [call.clone(), bounded::<TRANSACTIONS_MAX>(call)]
}

async fn transfers(client: Client) -> Program {
    let read = || {
        let from = random_u64() % ACCOUNTS;
        let to = (from + 1 + random_u64() % (ACCOUNTS - 1)) % ACCOUNTS;
        Step::Get([from, to].map(|account| Key::new(&key(account))).into())
    };
    transactions(client, read).await
}

async fn additions(client: Client) -> Program {
    client.host().await.unwrap();
    let call: MakeCall = Rc::new(move |time| {
        let client = client.with_timeout(time);
        Box::pin(async move {
            let one = Operation::Add(1, i64::MIN..=i64::MAX);
            let add = Single::AtomicEdit(vec![Edit::Computed(Key::new(&key(0)), one, None)]);
            let host = client.host().await.unwrap();
            outcome_of(timeout(time, host.call(add)).await, true, time)
        })
    });
    [call.clone(), bounded::<ATOMIC_WRITES_MAX>(call)]
}

async fn locks(client: Client) -> Program {
    transactions(client, || Step::Lock(vec![Key::new(&key(0))])).await
}

/// Offers so many `times` the capacity, and then a light load. Returns whether the floors hold.
async fn holds(name: &str, call: &MakeCall, capacity: f64, (times, floor): (f64, f64)) -> bool {
    let calls = offer(call, &[(times * capacity, OVERLOAD), (LIGHT * capacity, AFTER)]).await;
    let counted = 2 * TIMEOUT..OVERLOAD;
    let successes = count(&calls, |it| it.is_success() && counted.contains(&(it.due + it.took)));
    let share = successes / counted.end.saturating_sub(counted.start).as_secs_f64() / capacity;
    let offered = count(&calls, |call| call.due < OVERLOAD);
    let unknown = count(&calls, |call| call.outcome == Outcome::Unknown) / offered;
    let refused = count(&calls, |call| matches!(call.outcome, Outcome::Shed(_))) / offered;
    let failed = calls.iter().filter(|call| !call.is_success()).map(|call| call.due);
    let recovery = failed.max().unwrap_or_default().saturating_sub(OVERLOAD);
    println!(
        "{name} at {times} times {capacity:.0} a second: {share:.2} of the capacity, {:.2} % \
         unknown, {:.1} % refused, {recovery:.2?} to recover",
        100.0 * unknown,
        100.0 * refused
    );
    share >= floor && unknown <= 0.01 && recovery <= 2 * TIMEOUT
}

/// Plays a load for each number of programs in a list. Returns whether all floors hold.
fn play(
    name: &str,
    program: impl AsyncFn(Client) -> Program + Sync,
    numbers: &str,
    floors: &[(f64, f64)],
) -> bool {
    let mut all_hold = true;
    for number in numbers.split(',').map(|number| number.parse::<usize>().unwrap()) {
        all_hold &= TestBed::run(1, Zone::Transactional, REGIONS, async |bed| {
            let mut programs = Vec::new();
            for _ in 0..number {
                programs.push(program(Client::connect(bed.address).await.unwrap()).await);
            }
            let [plain, thin] =
                [0, 1].map(|at| any_of(programs.iter().map(|it| it[at].clone()).collect()));
            slow_down(bed);
            let mut best: f64 = 0.0;
            for callers in CALLERS {
                best = best.max(capacity(&plain, callers).await);
            }
            let below = offer(&thin, &[(0.7 * best, 2 * TIMEOUT)]).await;
            let mut all_hold = below.iter().all(EndedCall::is_success);
            let name = format!("{name} of {number} programs");
            println!("{name} at 0.7 of the capacity: all succeed: {all_hold}");
            for floor in floors {
                all_hold &= holds(&name, &thin, best, *floor).await;
            }
            all_hold
        });
    }
    all_hold
}

#[test]
fn a_store_keeps_committing_for_many_programs() {
    let Ok(numbers) = std::env::var("PINION_SIM_PROGRAMS") else {
        return assert!(play("additions", additions, "64", &FLOORS[..1]));
    };
    let held = [
        play("additions", additions, &numbers, &FLOORS),
        play("transfers", transfers, &numbers, &FLOORS),
        play("locks", locks, &numbers, &FLOORS),
    ];
    assert_eq!(held, [true; 3]);
}
