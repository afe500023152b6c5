//! Additions to one counter, whose cost must not grow with the number of callers.

use super::bed::TestBed;
use super::offered::{MakeCall, Outcome, TIMEOUT, offer};
use super::overload::{any_of, count};
use crate::support::client::number;
use crate::support::prewrites::blind_prewrite;
use futures_util::future::{join, join_all};
use pinion_capnp::client::Client;
use pinion_capnp::txn::server_txn::Single;
use pinion_capnp::txn::{Failure, Header, InRegion};
use pinion_client::{Changes, Operation, Refusal, TxnRefusal, Zone};
use pinion_runtime::sleep;
use pinion_txn::Key;
use pinion_txn::command::{
    BatchRollback, BlockedReader, CheckSecondaryLocks, CommitPath, Prewritten, SecondaryLocks,
};
use pinion_txn::compute::Edit;
use std::rc::Rc;
use std::time::Duration;

const ADDITIONS: u64 = 1000;
const KEY: &[u8] = b"counter";

#[test]
fn an_addition_reads_about_one_past_version_with_any_number_of_callers() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        for callers in [32, 500] {
            let key = format!("counter-{callers}").into_bytes();
            let add = async |at: usize, _: u64| {
                let changes = Changes::default().compute(&key, Operation::add(1));
                bed.ours[at].atomic_write(changes).await.unwrap();
            };
            let before = bed.past_versions_searched();
            bed.load(ADDITIONS, callers, add).await;
            let read = bed.past_versions_searched() - before;
            println!("{callers} callers: {read} past versions for {ADDITIONS} additions");
            assert!(read <= 3 * ADDITIONS, "{callers} callers have read {read} past versions");
            assert_eq!(number(&bed.ours[0], &key).await, ADDITIONS.cast_signed());
        }
    });
}

fn in_region<C>(command: C) -> InRegion<C> {
    InRegion { header: Header::default(), command }
}

#[test]
fn transactions_that_give_up_share_the_syncs_of_those_that_commit() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        let end = async |at: usize, number: u64| {
            let (leader, start_ts) = (&bed.stock[at], bed.ours[at].timestamp().await.unwrap());
            let keys = vec![Key::new(KEY)];
            match number % 4 {
                0 => {
                    let rollback = in_region(BatchRollback { start_ts, keys });
                    leader.ask_txn(&rollback).await.unwrap().unwrap();
                }
                2 => {
                    let reader = Some(BlockedReader { read_ts: start_ts, ttl_ms: 0 });
                    let question = in_region(CheckSecondaryLocks { start_ts, keys, reader });
                    let status = leader.ask_txn(&question).await.unwrap().unwrap();
                    assert!(matches!(
                        status,
                        SecondaryLocks::RolledBack | SecondaryLocks::NotLocked
                    ));
                }
                _ => {
                    let commit = in_region(blind_prewrite(start_ts, &[KEY], CommitPath::OnePhase));
                    leader.ask_txn(&commit).await.unwrap().unwrap();
                }
            }
        };
        let counts = bed.count("a commit or a rollback of one key", (ADDITIONS, 256), end).await;
        assert!(counts.syncs <= 0.05, "{:.3} syncs for each", counts.syncs);
    });
}

#[test]
fn a_commit_that_is_sent_again_reads_few_past_versions() {
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        let starts = join_all((0..ADDITIONS).map(|_| bed.ours[0].timestamp())).await;
        let send = async |at: usize, number: u64| {
            let start_ts = *starts[usize::try_from(number).unwrap()].as_ref().unwrap();
            let commit = in_region(blind_prewrite(start_ts, &[KEY], CommitPath::OnePhase));
            let answer = bed.stock[at].ask_txn(&commit).await.unwrap();
            assert!(matches!(answer, Ok(Prewritten::Committed(_)) | Err(TxnRefusal::Committed(_))));
        };
        bed.load(ADDITIONS, 64, send).await;
        let before = bed.past_versions_searched();
        bed.load(ADDITIONS, 64, send).await;
        let read = bed.past_versions_searched() - before;
        assert!(read <= 3 * ADDITIONS, "{ADDITIONS} copies have read {read} past versions");
    });
}

/// A program whose additions a store runs. It has no flow control.
fn program(client: &Client) -> MakeCall {
    let client = client.clone();
    Rc::new(move |time| {
        let client = client.with_timeout(time);
        Box::pin(async move {
            let add = Edit::Computed(Key::new(KEY), Operation::add(1), None);
            match client.host().await.unwrap().call(Single::AtomicEdit(vec![add])).await {
                Ok(Ok(_)) => Outcome::Done,
                Err(_) | Ok(Err(Failure::Refused(TxnRefusal::Store(Refusal::Undetermined)))) => {
                    Outcome::Unknown
                }
                Ok(Err(_)) => Outcome::Failed,
            }
        })
    })
}

/// More additions arrive than the disk does syncs, so the counter keeps up only while they share
/// them. A stall of the disk makes many callers give up at once.
#[test]
fn a_counter_recovers_from_a_backlog_whose_callers_have_given_up() {
    const ADDITIONS_PER_SECOND: f64 = 300.0;
    const SYNC: Duration = Duration::from_millis(20);
    const STALL: Duration = Duration::from_millis(1500);
    TestBed::run(1, Zone::Transactional, 1, async |bed| {
        for client in &bed.stock {
            client.host().await.unwrap();
        }
        let add = any_of(bed.stock.iter().map(program).collect());
        let set_latency = |time: Duration| bed.hosts[0].set_io_latency(time..time + SYNC / 4);
        set_latency(SYNC);
        let stall = async {
            sleep(TIMEOUT).await;
            set_latency(STALL);
            sleep(5 * SYNC).await;
            set_latency(SYNC);
        };
        let (calls, ()) = join(offer(&add, &[(ADDITIONS_PER_SECOND, 8 * TIMEOUT)]), stall).await;
        let failed = calls.iter().filter(|call| !call.is_success()).map(|call| call.due);
        let recovery = failed.max().expect("callers give up").saturating_sub(TIMEOUT + STALL);
        assert!(recovery <= 2 * TIMEOUT, "additions fail for {recovery:?} after the stall");
        let [done, unknown] =
            [Outcome::Done, Outcome::Unknown].map(|end| count(&calls, |it| it.outcome == end));
        let sum = f64::from(i32::try_from(number(&bed.ours[0], KEY).await).unwrap());
        assert!((done..=done + unknown).contains(&sum), "{sum} after {done} and {unknown} unknown");
    });
}
