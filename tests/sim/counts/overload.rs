//! Stores that get more calls than they can do.

use super::bed::TestBed;
use super::loads;
use super::offered::{EndedCall, MakeCall, Outcome, TIMEOUT, bounded, capacity, offer};
use futures_util::StreamExt as _;
use futures_util::future::{join, join_all};
use futures_util::stream::FuturesUnordered;
use pinion_client::Zone;
use pinion_runtime::{now, random_u64, sleep};
use std::rc::Rc;
use std::time::Duration;

/// A core then does about 10,000 puts or 1,000 transfers a second.
const SLOWDOWN: u32 = 40;
const READS_PER_SECOND: u64 = 3000;
/// The permits of a thin client.
pub(super) const RAW_CALLS_MAX: usize = 512;
pub(super) const TRANSACTIONS_MAX: usize = 1000;
/// The time before, of and after an overload. Its first second does not count for the successes.
const BEFORE: Duration = Duration::from_millis(500);
const OVERLOAD: Duration = Duration::from_secs(4);
const AFTER: Duration = Duration::from_millis(2500);
/// The load before and after, as a share of the capacity.
const USUAL: f64 = 0.3;
/// A call is as quick as before if it takes at most so much longer than the slowest did then.
const JITTER: Duration = Duration::from_millis(20);
const NO_TIME: Duration = Duration::ZERO;

pub(super) fn slow_down(bed: &TestBed) {
    // With replicas, a call takes more rounds. A closed loop must still stay far below the timeout.
    let times = if bed.hosts.len() > 1 { SLOWDOWN / 2 } else { SLOWDOWN };
    bed.hosts.iter().for_each(|host| host.set_slowdown(times));
}

async fn cap_reads(bed: &TestBed) {
    loads::fill_tables(bed).await;
    bed.hosts[0].set_io_latency(Duration::from_micros(700)..Duration::from_micros(900));
    bed.hosts[0].set_disk_caps(READS_PER_SECOND, 125 << 20);
}

pub(super) fn count(calls: &[EndedCall], is_counted: impl Fn(&EndedCall) -> bool) -> f64 {
    f64::from(u32::try_from(calls.iter().filter(|call| is_counted(call)).count()).unwrap())
}

/// Makes each call with one of so many clients.
pub(super) fn any_of(operations: Vec<MakeCall>) -> MakeCall {
    Rc::new(move |time| {
        operations[usize::try_from(random_u64() % operations.len() as u64).unwrap()](time)
    })
}

/// When the last call was due that failed, or took longer than `limit` in a backlog. A single slow
/// call shows none: it may have met a conflict or a flush.
fn last_of_backlog(calls: &[EndedCall], limit: Duration) -> Duration {
    let mut slow: Vec<_> = calls.iter().filter(|it| it.took > limit).map(|it| it.due).collect();
    slow.sort();
    let in_backlog = slow.windows(2).filter(|two| two[1] < two[0] + limit).map(|two| two[1]);
    let failed = calls.iter().filter(|call| !call.is_success()).map(|call| call.due);
    in_backlog.chain(failed).max().unwrap()
}

/// Offers 1.5 and 3 times what so many callers achieve.
async fn check_overload(name: &str, operation: &MakeCall, callers: usize) {
    let capacity = capacity(operation, callers).await;
    let mut holds = true;
    for times in [1.5, 3.0] {
        let phases =
            [(USUAL * capacity, BEFORE), (times * capacity, OVERLOAD), (USUAL * capacity, AFTER)];
        let calls = offer(operation, &phases).await;
        let over = BEFORE + OVERLOAD;
        let ends_during =
            |call: &EndedCall| (BEFORE + TIMEOUT..over).contains(&(call.due + call.took));
        let successes = count(&calls, |call| call.is_success() && ends_during(call));
        let share = successes / OVERLOAD.saturating_sub(TIMEOUT).as_secs_f64() / capacity;
        let unknown = count(&calls, |call| call.outcome == Outcome::Unknown)
            / count(&calls, |call| (BEFORE..over).contains(&call.due));
        let before = calls.iter().filter(|call| call.due + call.took < BEFORE);
        let usual = before.map(|call| call.took).max().unwrap();
        let recovery = last_of_backlog(&calls, usual + JITTER).saturating_sub(over);
        println!(
            "{name} at {times} times {capacity:.0} a second: {share:.2} of the capacity, {:.2} % \
             unknown, {recovery:.2?} to recover",
            100.0 * unknown
        );
        holds &= share >= 0.7 && unknown <= 0.01 && recovery <= 2 * TIMEOUT;
    }
    assert!(holds, "{name}");
}

#[test]
fn puts() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        slow_down(bed);
        check_overload("routed puts", &loads::routed_put(&bed.ours[0]), 256).await;
    });
}

#[test]
fn scans() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        loads::fill_tables(bed).await;
        slow_down(bed);
        check_overload("routed scans", &loads::routed_scan(&bed.ours[0]), 64).await;
    });
}

/// After the stall, the store has a backlog of puts whose callers have gone.
#[test]
fn puts_succeed_again_after_a_stall_during_an_overload() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        slow_down(bed);
        let put = any_of(bed.ours.iter().map(loads::routed_put).collect());
        let capacity = capacity(&put, 256 * bed.ours.len()).await;
        let stall = async {
            sleep(TIMEOUT).await;
            bed.hosts[0].set_slowdown(50 * SLOWDOWN);
            sleep(TIMEOUT * 3 / 2).await;
            slow_down(bed);
        };
        let (calls, ()) = join(offer(&put, &[(2.0 * capacity, 6 * TIMEOUT)]), stall).await;
        let ends_last =
            |call: &EndedCall| (5 * TIMEOUT..6 * TIMEOUT).contains(&(call.due + call.took));
        let share = count(&calls, |call| call.is_success() && ends_last(call)) / capacity;
        println!("after a stall: {share:.2} of the capacity");
        assert!(share >= 0.7);
    });
}

#[test]
fn puts_through_a_store() {
    TestBed::run(3, Zone::Raw, 6, async |bed| {
        slow_down(bed);
        let put = bounded::<RAW_CALLS_MAX>(loads::stock_put(&bed.stock[0]));
        check_overload("puts through a store", &put, 256).await;
    });
}

#[test]
fn cold_gets() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        cap_reads(bed).await;
        check_overload("routed cold gets", &loads::routed_cold_get(&bed.ours[0]), 256).await;
    });
}

#[test]
fn cold_gets_of_several_clients() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        cap_reads(bed).await;
        let get = any_of(bed.ours.iter().map(loads::routed_cold_get).collect());
        check_overload("routed cold gets of four clients", &get, 256).await;
    });
}

/// The clients together have more calls in flight than the disk reads within their deadline.
#[test]
fn cold_gets_through_a_store() {
    TestBed::run(1, Zone::Raw, 1, async |bed| {
        cap_reads(bed).await;
        let get = |client| bounded::<1000>(loads::stock_cold_get(client));
        let get = any_of(bed.stock.iter().map(get).collect());
        check_overload("cold gets through a store", &get, 256).await;
    });
}

fn check_routed_transfers(stores: usize, regions: u64) {
    TestBed::run(stores, Zone::Transactional, regions, async |bed| {
        slow_down(bed);
        let transfer = |client| loads::routed_transfer(client, NO_TIME);
        let transfer = any_of(bed.ours.iter().map(transfer).collect());
        check_overload(&format!("routed transfers on {stores}"), &transfer, 64).await;
    });
}

#[test]
fn transfers() {
    check_routed_transfers(1, 1);
}

#[test]
fn transfers_on_three_stores() {
    check_routed_transfers(3, 6);
}

fn check_server_transfers(stores: usize, regions: u64) {
    TestBed::run(stores, Zone::Transactional, regions, async |bed| {
        slow_down(bed);
        let transfer = loads::stock_transfer(&bed.stock[0], NO_TIME, true).await;
        let transfer = bounded::<TRANSACTIONS_MAX>(transfer);
        check_overload(&format!("transfers through one of {stores}"), &transfer, 64).await;
    });
}

#[test]
fn transfers_through_a_store() {
    check_server_transfers(1, 1);
}

#[test]
fn transfers_through_one_of_three_stores() {
    check_server_transfers(3, 6);
}

/// Starts so many calls at once, and returns how many succeed in time.
async fn burst(operation: &MakeCall, calls: usize, time: Duration) -> usize {
    let deadline = now() + time;
    let call = async |_| operation(time).await == Outcome::Done && now() <= deadline;
    let outcomes: Vec<bool> = (0..calls).map(call).collect::<FuturesUnordered<_>>().collect().await;
    outcomes.into_iter().filter(|is_success| *is_success).count()
}

#[test]
fn a_burst_that_fits_its_deadline_succeeds() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        slow_down(bed);
        let stock = loads::stock_transfer(&bed.stock[0], NO_TIME, true).await;
        let routed = loads::routed_transfer(&bed.ours[0], NO_TIME);
        for operation in [stock, routed, loads::routed_put(&bed.ours[0])] {
            let begun = now();
            assert_eq!(burst(&operation, TRANSACTIONS_MAX, 60 * TIMEOUT).await, TRANSACTIONS_MAX);
            let time = begun.elapsed() * 5 / 4;
            println!("a burst within {time:?}");
            assert_eq!(burst(&operation, TRANSACTIONS_MAX, time).await, TRANSACTIONS_MAX);
        }
    });
}

#[test]
fn a_hurried_caller_costs_a_burst_with_much_time_nothing() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        slow_down(bed);
        let patient = loads::stock_transfer(&bed.stock[0], NO_TIME, true).await;
        let hurried = async {
            for _ in 0..40 {
                sleep(TIMEOUT / 20).await;
                patient(TIMEOUT / 100).await;
            }
        };
        let (done, ()) = join(burst(&patient, TRANSACTIONS_MAX - 100, 10 * TIMEOUT), hurried).await;
        assert_eq!(done, TRANSACTIONS_MAX - 100);
    });
}

#[test]
fn transactions_that_are_long_by_nature_are_not_held_back() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        let thinking = TIMEOUT * 9 / 10;
        let stock = loads::stock_transfer(&bed.stock[0], thinking, true).await;
        for operation in [stock, loads::routed_transfer(&bed.ours[0], thinking)] {
            let calls = offer(&operation, &[(1000.0, 2 * TIMEOUT)]).await;
            assert!(calls.iter().all(EndedCall::is_success));
        }
    });
}

#[test]
fn a_light_connection_and_one_without_deadlines_pass_a_flood() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        slow_down(bed);
        let flood = loads::stock_transfer(&bed.stock[0], NO_TIME, true).await;
        let flood = bounded::<TRANSACTIONS_MAX>(flood);
        let excess = 3.0 * capacity(&flood, 64).await;
        let rare = async |at: usize| {
            let transfer = loads::stock_transfer(&bed.stock[at], NO_TIME, at == 1).await;
            offer(&transfer, &[(10.0, OVERLOAD)]).await
        };
        let (_, rare) =
            join(offer(&flood, &[(excess, OVERLOAD)]), join_all([1, 2].map(rare))).await;
        for calls in rare {
            println!("the longest wait: {:?}", calls.iter().map(|call| call.took).max());
            assert!(calls.iter().all(EndedCall::is_success));
        }
    });
}
