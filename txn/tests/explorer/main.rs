//! An explorer of the transaction protocol: it plays every order of the steps of two or three
//! transactions on two keys, and judges every state that can be reached.
//!
//! The rules are those of the crate: what a region decides, writes, shows and removes comes from
//! its commands and reads. The explorer adds what is around them: clients, leaders that change,
//! splits, answers that are lost, calls that arrive twice or late, locks that expire, safe points
//! that rise, and an oracle that moves.
//!
//! `cargo xtask explore txn` runs each configuration to its end; `--config` gives it another one.
//! The module `config` says how one is written. From the environment:
//! - `PINION_TXN_SECONDS`: for how long each configuration is explored, 2 by default; `all`
//!   for as long as it takes;
//! - `PINION_TXN_CONFIG`: one configuration, in the place of the list.

#![expect(clippy::unwrap_used, reason = "a test's helpers panic as the test does")]

mod client;
mod commands;
mod config;
mod judge;
mod others;
mod ranges;
mod search;
mod state;
mod steps;
mod store;
mod suites;

use state::{Model, State};
use std::time::Duration;
use steps::Steps;

impl Model {
    /// Every step that can come next.
    fn next(&self, state: &State, out: &mut Steps) {
        for id in 0..state.txns.len() {
            self.client(state, id, out);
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
            if txn.told == Some(state::Told::Aborted) {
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
fn run(line: &str) -> search::Report {
    let seconds = std::env::var("PINION_TXN_SECONDS").ok();
    let time = match seconds.as_deref().unwrap_or("2") {
        "all" => Duration::MAX,
        seconds => Duration::from_secs_f64(seconds.parse().unwrap()),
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

fn check(lines: &[&str]) {
    let wrong: Vec<_> = lines.iter().filter(|line| run(line).wrong.is_some()).collect();
    assert!(
        wrong.is_empty(),
        "wrong: {wrong:#?}\nagain: cargo xtask explore txn --config '{}'",
        wrong[0]
    );
}

/// Explores a list, unless one configuration is asked for.
fn check_suite(lines: &[&str]) {
    if std::env::var_os("PINION_TXN_CONFIG").is_none() {
        check(lines);
    }
}

#[test]
fn two_transactions_in_any_order() {
    match std::env::var("PINION_TXN_CONFIG") {
        Ok(line) => check(&[&line]),
        Err(_) => check(suites::TWO),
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
