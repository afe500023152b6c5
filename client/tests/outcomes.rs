//! The manual's tables say whether a write is done after an error. These tests hold them to the
//! code, and python/tests/test_outcomes.py holds the Python package to them.

use pinion_client::{
    ClientError, Deadlock, Error, ErrorKind, LockWaitError, Oversized, Refusal, RegionId, Results,
    StoreId, Timestamp, TxnRefusal,
};
use std::time::Duration;

const MANUAL: &str = include_str!("../../docs/clients/your-own.md");

/// The cell "is the write done?" in the first row of the section "Errors" that names a kind.
fn is_done(kind: &str) -> Option<&'static str> {
    let name = format!("`{}`", kind.to_lowercase());
    MANUAL.split_once("\n## Errors\n")?.1.lines().find_map(|line| {
        let (kinds, rest) = line.strip_prefix("| ")?.split_once(" | ")?;
        kinds.to_lowercase().contains(&name).then_some(rest.split_once(" | ")?.0)
    })
}

fn refusals() -> [Refusal; 21] {
    let (region, store, text) = (RegionId(1), StoreId(1), String::new);
    [
        Refusal::NotLeader { region, leader: None },
        Refusal::RegionNotFound(region),
        Refusal::KeyNotInRegion { key: Vec::new(), region, start: Vec::new(), end: Vec::new() },
        Refusal::EpochNotMatch { current: Vec::new() },
        Refusal::StaleCommand,
        Refusal::StoreNotMatch { requested: store, actual: store },
        Refusal::ServerBusy { retry_after: Duration::ZERO },
        Refusal::DiskFull,
        Refusal::InvalidArgument(text()),
        Refusal::TooLarge { what: Oversized::Key, limit: 0, got: 0 },
        Refusal::Corruption { file: text(), offset: 0, message: text() },
        Refusal::BatchSpansRegions,
        Refusal::TimedOut,
        Refusal::ShuttingDown,
        Refusal::Undetermined,
        Refusal::ClusterNotMatch { requested: 0, actual: 0 },
        Refusal::Internal(text()),
        Refusal::NoRegionForKey,
        Refusal::CutOff,
        Refusal::RateLimited { retry_after: Duration::ZERO },
        Refusal::QuotaExceeded { quota: text(), prefix: None },
    ]
}

#[test]
fn the_manual_says_what_the_code_decides() {
    let exceptions = [
        ("disconnected".to_owned(), ClientError::Closed(String::new())),
        ("overloaded".to_owned(), ClientError::Overloaded(String::new())),
        ("disconnected".to_owned(), ClientError::StoppedDuringCall),
        ("overloaded".to_owned(), ClientError::RightsChanged),
        ("unimplemented".to_owned(), ClientError::Unimplemented(String::new())),
        ("failed".to_owned(), ClientError::Exception(String::new())),
    ];
    let named = |refusal: Refusal| {
        let kind = match refusal {
            Refusal::NoRegionForKey => "regionNotFound".to_owned(),
            Refusal::CutOff => "notLeader".to_owned(),
            Refusal::RateLimited { .. } => "serverBusy".to_owned(),
            Refusal::QuotaExceeded { .. } => "diskFull".to_owned(),
            _ => format!("{refusal:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
        };
        (kind, refusal.into())
    };
    for (kind, error) in refusals().map(named).into_iter().chain(exceptions) {
        let expected = match (error.may_be_done(), error.may_be_committed()) {
            (true, true) => "unknown",
            (true, false) => "unknown; no for `Txn` and `Transaction`",
            (false, _) => "no",
        };
        assert_eq!(is_done(&kind), Some(expected), "{kind}");
    }
}

#[test]
fn a_call_that_was_not_done_never_says_that_it_may_be() {
    let after = Duration::from_secs(1);
    let lost = [ClientError::TimedOut(after), ClientError::StoppedDuringCall];
    for last in refusals().map(ClientError::from).into_iter().chain(lost) {
        let text = Error::TimedOut { after, last }.to_string();
        assert!(!text.contains(" may "), "{text}");
    }
}

#[test]
fn an_unknown_outcome_in_a_batch_hides_behind_no_refusal() {
    for refusal in refusals() {
        let mut results = Results::done(2);
        results.set_error(0, Refusal::DiskFull);
        results.set_error(1, refusal.clone());
        let error = Error::check_writes(&results).unwrap_err();
        assert_eq!(error.is_undetermined(), refusal.may_be_done(), "{refusal}");
    }
}

#[test]
fn the_kind_of_an_error_agrees_with_what_a_caller_may_do() {
    let key = Vec::new;
    let ts = Timestamp(1);
    let of_transactions = [
        TxnRefusal::Conflict { key: key(), start_ts: ts, commit_ts: ts },
        TxnRefusal::Committed(ts),
        TxnRefusal::RolledBack,
        TxnRefusal::LockNotFound(key()),
        TxnRefusal::ConditionFailed(key()),
        TxnRefusal::RefreshFailed(key()),
        TxnRefusal::TooOld(ts),
        TxnRefusal::FromFuture(ts),
    ];
    let of_writes = refusals().map(|refusal| {
        let mut results = Results::done(1);
        results.set_error(0, refusal);
        Error::check_writes(&results).unwrap_err()
    });
    let others = [
        Error::Deadlock(Deadlock { key: key(), cycle: Vec::new() }),
        Error::TxnUndetermined { start_ts: ts, primary: key() },
        Error::TxnTooOld(ts),
        Error::LockWait(LockWaitError::WaitLimit(key())),
        Error::LockWait(LockWaitError::QueueTooLong(key())),
        Error::Panicked(String::new()),
        Error::TimedOut { after: Duration::ZERO, last: Refusal::Undetermined.into() },
    ];
    for error in of_transactions.map(Error::Txn).into_iter().chain(of_writes).chain(others) {
        let kind = error.kind();
        assert_eq!(kind == ErrorKind::Undetermined, error.is_undetermined(), "{error}");
        let is_retryable = kind == ErrorKind::Conflict || error == Error::TxnTooOld(ts);
        assert_eq!(is_retryable, error.is_retryable(), "{error}");
    }
}

/// Released clients cut the message at these words.
#[test]
fn the_message_of_an_unknown_outcome_keeps_its_words() {
    assert!(Refusal::Undetermined.to_string().contains(" while the write was under way"));
}
