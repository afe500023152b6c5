//! When rounds begin, in virtual time.

use super::*;
use futures_util::future::{Either, join3, pending};
use pinion_runtime::sim;

const STEP: Duration = Duration::from_micros(100);
const NEVER: u32 = 1000;

/// A round of `size` commands has entries that commit at these steps, and further commands come at
/// those. Returns the step at which the next round begins.
async fn next_round(rounds: &ProposalRounds, size: u32, commits: &[u32], commands: &[u32]) -> u128 {
    rounds.commands.set(size);
    let begun = now();
    let round = rounds.begin(begun, |_| {});
    let until = async |step: u32| sleep((begun + STEP * step).since(now())).await;
    let entries: Vec<_> = commits.iter().map(|step| (*step, round.add_entry(true))).collect();
    let committing = async {
        for (step, entry) in entries {
            until(step).await;
            drop(entry);
            rounds.note_commits(now());
        }
    };
    let calling = async {
        for step in commands {
            until(*step).await;
            rounds.count_command();
        }
    };
    let waiting = pin!(async {
        until(commands[0]).await;
        rounds.wait_for_last().await;
    });
    let others = pin!(join3(committing, calling, pending::<()>()));
    assert!(matches!(select(others, waiting).await, Either::Right(_)));
    begun.elapsed().as_micros() / STEP.as_micros()
}

/// The same on a core whose fastest commit took two steps.
fn once(size: u32, commits: &[u32], commands: &[u32]) -> u128 {
    sim::run(sim::Config::new(1), |simulation| {
        let rounds = ProposalRounds::default();
        simulation.block_on(next_round(&rounds, 1, &[2], &[1]));
        simulation.block_on(next_round(&rounds, size, commits, commands))
    })
}

#[test]
fn a_round_waits_for_the_commit_before_it() {
    assert_eq!(once(4, &[3], &[1, 4]), 3);
    assert_eq!(once(40, &[3], &[1; COMMANDS_ENOUGH as usize]), 1, "a full round");
}

#[test]
fn after_a_slow_commit_it_waits_for_most_callers() {
    assert_eq!(once(4, &[6], &[1, 7, 7, 8, 9]), 8, "they return");
    assert!(matches!(once(4, &[6], &[1, 7]), 11..=12), "they do not");
    assert_eq!(once(1, &[6], &[7]), 7, "a lone caller");
    assert_eq!(once(40, &[6], &[13]), 13, "an idle core");
}

#[test]
fn a_region_without_a_quorum_delays_others_within_a_bound() {
    assert_eq!(once(40, &[3, 3, NEVER], &[1]), 3);
    assert_eq!(once(1, &[NEVER], &[1]), WAIT_PER_COMMAND.as_micros() / STEP.as_micros());
    assert_eq!(once(10_000, &[NEVER], &[1]), WAIT_MAX.as_micros() / STEP.as_micros());
}
