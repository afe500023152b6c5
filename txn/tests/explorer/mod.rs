//! An explorer of the transaction protocol: it plays every order of the steps of two or three
//! transactions on two keys, and judges every state that can be reached.
//!
//! The rules are those of the crate: what a region decides, writes, shows and removes comes from
//! its commands and reads. The explorer adds what is around them: clients, leaders that change,
//! splits, answers that are lost, calls that arrive twice or late, locks that expire, safe points
//! that rise, an oracle that moves, and pessimistic locks that are lost.
//!
//! `cargo xtask explore txn` runs each configuration to its end; `--config` gives it another one.
//! The module `config` says how one is written. From the environment:
//! - `PINION_TXN_SECONDS`: for how long each configuration is explored; `all` for as long as it
//!   takes. By default 2, and less for pessimistic locks, computed changes and validation;
//! - `PINION_TXN_CONFIG`: one configuration, in the place of the list.

#![expect(clippy::unwrap_used, reason = "a test's helpers panic as the test does")]

mod client;
mod commands;
mod config;
mod invariants;
mod locking;
mod others;
mod queues;
mod ranges;
mod refreshes;
mod search;
mod state;
mod steps;
mod store;
mod suites;

use state::{Model, State};
use std::time::Duration;
use steps::Steps;

/// For how long a configuration is explored in the ordinary tests.
const USUAL: Duration = Duration::from_secs(2);
const BRIEF: Duration = Duration::from_millis(400);

impl Model {
    /// Every step that can come next.
    fn next(&self, state: &State, out: &mut Steps) {
        for id in 0..state.txns.len() {
            self.client(state, id, out);
            self.locks(state, id, out);
            self.others(state, id, out);
        }
        for region in 0..state.regions.len() {
            self.region(state, region, out);
        }
        self.oracle(state, out);
        out.0.iter_mut().for_each(|(next, _)| self.tidy(next));
    }

    /// Forgets what can make no difference any more, so that states that differ in it alone are
    /// one.
    fn tidy(&self, s: &mut State) {
        for (id, txn) in s.txns.iter_mut().enumerate() {
            if txn.phase != state::Phase::Over {
                continue;
            }
            (txn.known, txn.refused, txn.min_commit_ts) = (0, 0, pinion_types::Timestamp::ZERO);
            (txn.has_conflict, txn.is_refreshing, txn.has_doubled) = (false, false, false);
            txn.validated = [pinion_types::Timestamp::ZERO; config::KEYS];
            // A client that has locked all keys of its commit knows that the commit passed them on.
            let program = self.program(id);
            let is_committed = matches!(txn.told, Some(state::ClientResult::Committed(_)));
            txn.locking.end(if is_committed && program.locks != 0 { program.keys() } else { 0 });
            if txn.told == Some(state::ClientResult::Aborted) {
                txn.seen = [None; config::KEYS];
            }
            let followers = self.config.programs.iter();
            if !followers.map(|program| program.previous).any(|there| there == Some((id, true))) {
                txn.observed_ts = pinion_types::Timestamp::ZERO;
            }
        }
    }
}

/// Explores a configuration and says what came out.
fn run(line: &str, default: Duration) -> search::Report {
    let seconds = std::env::var("PINION_TXN_SECONDS").ok();
    let time = match seconds.as_deref() {
        None => default,
        Some("all") => Duration::MAX,
        Some(seconds) => Duration::from_secs_f64(seconds.parse().unwrap()),
    };
    let report = search::explore(&Model::new(line), time);
    let result = match &report.wrong {
        Some((wrong, way)) => {
            for (what, who, key) in way {
                println!("    {who} {what} ({key})");
            }
            wrong
        }
        None if report.is_complete => "complete, nothing wrong",
        None => "cut off, nothing wrong",
    };
    println!("{line}: {} states, {result}", report.states);
    report
}

fn check(lines: &[&str], default: Duration) {
    let wrong: Vec<_> = lines.iter().filter(|line| run(line, default).wrong.is_some()).collect();
    assert!(
        wrong.is_empty(),
        "wrong: {wrong:#?}\nagain: cargo xtask explore txn --config '{}'",
        wrong[0]
    );
}

/// Explores a list, unless one configuration is asked for.
fn check_suite(lines: &[&str]) {
    check_suite_for(lines, USUAL);
}

fn check_suite_for(lines: &[&str], default: Duration) {
    if std::env::var_os("PINION_TXN_CONFIG").is_none() {
        check(lines, default);
    }
}

#[test]
fn two_transactions_in_any_order() {
    match std::env::var("PINION_TXN_CONFIG") {
        Ok(line) => check(&[&line], USUAL),
        Err(_) => check(suites::TWO, USUAL),
    }
}

#[test]
fn three_transactions_in_any_order() {
    check_suite(suites::THREE);
}

#[test]
fn transactions_while_versions_are_removed() {
    check_suite(suites::COLLECTING);
}

#[test]
fn transactions_that_read_ranges() {
    check_suite(suites::RANGES);
}

#[test]
fn changes_on_conditions() {
    check_suite(suites::CONDITIONS);
}

#[test]
fn transactions_while_the_oracle_moves() {
    check_suite(suites::MOVING);
}

#[test]
fn commits_that_follow_others_in_flight() {
    // Two writes of one key begin, and are decided one after the other.
    let model = Model::new("regions=1 write,w0 write,w0");
    let mut states = vec![model.initial()];
    for _ in 0..4 {
        let mut steps = Steps::default();
        for state in &states {
            model.next(state, &mut steps);
        }
        states = steps.0.into_iter().map(|(state, _)| state).collect();
    }
    assert!(states.iter().any(|state| state.regions[0].flights.len() == 2), "nobody follows");
    check_suite(suites::FOLLOWING);
}

#[test]
fn transactions_with_pessimistic_locks() {
    check_suite_for(suites::LOCKING, BRIEF);
}

#[test]
fn commands_that_follow_cleanups() {
    check_suite_for(suites::CLEANING, BRIEF);
}

#[test]
fn changes_that_the_store_computes() {
    check_suite_for(suites::COMPUTING, BRIEF);
}

#[test]
fn serializable_transactions() {
    check_suite_for(suites::SERIALIZABLE, BRIEF);
}

#[test]
fn write_skew_and_phantoms_are_found_without_validation() {
    let skew = "two,serializable,r1,w0 two,serializable,r0,w1";
    let phantom = "regions=1 two,serializable,scan,r01,w0 two,serializable,scan,r01,w1";
    for line in [skew, phantom] {
        let mut model = Model::new(line);
        model.config.programs.iter_mut().for_each(|program| program.validates = 0);
        let wrong = search::explore(&model, Duration::MAX).wrong.map(|(wrong, _)| wrong);
        assert_eq!(wrong, Some(invariants::NOT_SERIAL), "{line}");
    }
}

#[test]
fn the_rare_steps_of_locks_and_validation_are_reached() {
    let cases: [(&str, &[&str]); 6] = [
        ("defers async,w0 async,l0,a0", &["gets keys during a cleanup", "follows a cleanup"]),
        ("regions=1 one,l01,each,a0 one,l01,each,a1", &["ends a deadlock"]),
        ("one,r1,l0,a0 one,w0", &["refreshes for a lock", "waits for its turn"]),
        ("repeats one,l0,a0 one,w0", &["has a late request read", "gets the key that it writes"]),
        ("two,serializable,r1,w0 two,serializable,r0,w1", &["gives way", "has to validate again"]),
        ("quits async,a01,fits1 one,a1", &["gives up"]),
    ];
    for (line, wanted) in cases {
        let report = search::explore(&Model::new(line), Duration::MAX);
        assert_eq!(report.wrong, None, "{line}");
        assert!(
            wanted.iter().all(|step| report.steps.contains(step)),
            "{line}: {:?}",
            report.steps
        );
    }
}
