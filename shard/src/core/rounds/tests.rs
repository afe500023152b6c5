//! When rounds begin, in virtual time.

use super::*;
use futures_util::future::{Either, join3, pending};
use pinion_runtime::sim;

const STEP: Duration = Duration::from_micros(100);
const NEVER: u32 = 1000;

/// A round of `size` commands has entries that commit at these steps, and further commands come at
/// those. Returns the step at which the next round begins.
async fn next_round(rounds: &Rounds, size: u32, commits: &[u32], commands: &[u32]) -> u128 {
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

fn once(size: u32, commits: &[u32], commands: &[u32]) -> u128 {
    sim::run(sim::Config::new(1), |simulation| {
        simulation.block_on(next_round(&Rounds::default(), size, commits, commands))
    })
}

#[test]
fn a_round_waits_for_the_commit_and_its_callers() {
    assert_eq!(once(1, &[1], &[2]), 2, "a lone caller");
    assert_eq!(once(4, &[4], &[1, 5, 5, 6, 6]), 6, "all return");
    assert_eq!(once(4, &[4], &[1, 5]), 8, "some do not");
    assert_eq!(once(40, &[4], &[9]), 9, "an idle core");
    assert_eq!(once(40, &[4], &[1; COMMANDS_ENOUGH as usize]), 1, "a full round");
}

#[test]
fn a_region_without_a_quorum_delays_others_within_a_bound() {
    assert_eq!(once(40, &[4, 4, NEVER], &[1]), 8);
    assert_eq!(once(1, &[NEVER], &[1]), WAIT_PER_COMMAND.as_micros() / STEP.as_micros());
    assert_eq!(once(10_000, &[NEVER], &[1]), WAIT_MAX.as_micros() / STEP.as_micros());
}

#[test]
fn rounds_rarely_wait_for_callers_that_keep_their_own_pace() {
    let waits = |commands: &[u32]| {
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                let (rounds, mut waits) = (Rounds::default(), 0);
                for _ in 0..3000 {
                    waits += u32::from(next_round(&rounds, 4, &[4], commands).await > 4);
                }
                waits
            })
        })
    };
    assert_eq!(waits(&[1, 5, 5, 5, 5]), 3000);
    assert!(waits(&[1, 3, 5, 7]) < 300);
}
