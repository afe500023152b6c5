//! The order of proposals, and the answers to their callers.

use super::*;
use futures_util::FutureExt as _;
use pinion_engine::batch::WriteBatch;

fn proposed(index: u64, term: u64) -> (ProposedEntry, oneshot::Receiver<ProposalResult>) {
    let (answer, outcome) = oneshot::channel();
    let waiters = vec![ProposalWaiter { answer: Caller::Own(answer), latches: None, times: None }];
    let round = ProposalRound::new(Instant::default()).add_entry(true);
    (ProposedEntry { index: LogIndex(index), term: Term(term), waiters, round }, outcome)
}

#[test]
fn what_was_checked_in_a_lost_term_is_not_proposed() {
    let mut pending = Pending::default();
    for term in [2, 4] {
        let write = Proposal::Write(WriteBatch::default().into_bytes());
        let basis = Basis { epoch: Epoch::INITIAL, term: Term(term) };
        let waiter = ProposalWaiter {
            answer: Caller::Own(oneshot::channel().0),
            latches: None,
            times: None,
        };
        pending.push(write, basis, waiter, SHARED_ENTRY_BYTES_MAX);
    }
    assert_eq!(pending.take_stale(Term(4)).len(), 1);
    assert_eq!(pending.entries.len(), 1);
}

#[test]
fn an_entry_is_refused_as_soon_as_one_of_a_later_term_is_applied_before_it() {
    let mut awaited = AwaitedEntries::default();
    let [lost, current] = [(9, 2), (9, 4)].map(|(index, term)| {
        let (proposed, outcome) = proposed(index, term);
        awaited.push(proposed);
        outcome
    });
    let mut lost = Box::pin(lost);
    let mut current = Box::pin(current);
    awaited.take(LogIndex(6), Term(2), Instant::default());
    assert!(lost.as_mut().now_or_never().is_none(), "it may still be committed");
    awaited.take(LogIndex(7), Term(4), Instant::default());
    let outcome = lost.now_or_never().unwrap().unwrap().outcome;
    assert!(matches!(outcome, Outcome::Refused(Refusal::StaleCommand)));
    assert!(current.as_mut().now_or_never().is_none());
}

#[test]
fn an_entry_is_refused_when_one_of_another_term_is_applied_at_its_index() {
    // The entry of term 3 can be replaced by an older one that a later leader has committed.
    for applied_term in [2, 4] {
        let mut awaited = AwaitedEntries::default();
        let (lost, outcome) = proposed(7, 3);
        awaited.push(lost);
        let found = awaited.take(LogIndex(7), Term(applied_term), Instant::default());
        assert!(found.is_empty(), "the caller would get the outcome of another leader's entry");
        let outcome = outcome.now_or_never().unwrap().unwrap().outcome;
        assert!(matches!(outcome, Outcome::Refused(Refusal::StaleCommand)));
        assert!(awaited.is_empty());
    }
}

#[test]
fn who_proposed_again_at_an_index_is_told_what_became_of_its_own_entry() {
    pinion_runtime::sim::run(pinion_runtime::sim::Config::new(1), |simulation| {
        simulation.block_on(async {
            let mut awaited = AwaitedEntries::default();
            let mut outcomes = Vec::new();
            // The leader is deposed after two entries of term 2. It is elected again in term 4
            // and proposes at the same indexes.
            for (index, term) in [(7, 2), (8, 2), (7, 4), (8, 4)] {
                let (proposed, outcome) = proposed(index, term);
                awaited.push(proposed);
                outcomes.push(outcome);
            }
            for index in [7, 8] {
                let found = awaited.take(LogIndex(index), Term(4), Instant::default());
                assert_eq!(found.len(), 1);
                for waiter in found {
                    waiter.send(Outcome::Done);
                }
            }
            assert!(awaited.is_empty());
            let mut done = Vec::new();
            for outcome in outcomes {
                done.push(matches!(
                    outcome.await,
                    Ok(ProposalResult { outcome: Outcome::Done, .. })
                ));
            }
            assert_eq!(done, [false, false, true, true]);
        });
    });
}
