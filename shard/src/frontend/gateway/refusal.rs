//! The client's errors in the words of the wire.

use crate::frontend::calls::routing::Reroute;
use crate::frontend::gateway::client::NO_ROUTE;
use pinion_capnp::txn::Failure;
use pinion_client::{ClientError, Error, Refusal, TxnRefusal};
use pinion_types::Oversized;

/// The refusal of a forwarded call. For a write, it [says](Refusal::may_be_done) whether that may
/// be done.
pub(crate) fn of_forwarded(error: Error, is_write: bool) -> Refusal {
    let refusal = match error {
        Error::Undetermined(ClientError::Refused(damage @ Refusal::Corruption { .. })) => {
            return damage;
        }
        error if error.is_undetermined() => return Refusal::Undetermined,
        Error::Refused(refusal) => refusal,
        Error::TimedOut { last: ClientError::Refused(last), .. }
            if matches!(
                last,
                Refusal::NotLeader { .. }
                    | Refusal::CutOff
                    | Refusal::ServerBusy { .. }
                    | Refusal::RateLimited { .. }
            ) =>
        {
            last
        }
        // Other refusals, such as `shuttingDown`, would seem to be about this store.
        Error::TimedOut { .. } => NO_ROUTE,
        // The exception `unimplemented` would seem so too. The text names the older store.
        Error::Failed(unknown @ ClientError::Unimplemented(_)) => {
            Refusal::invalid(unknown.to_string())
        }
        other => Refusal::Internal(format!("the call was forwarded, and failed: {other}")),
    };
    if is_write { not_done(refusal) } else { refusal }
}

/// The same for a range's deletion, which goes from region to region.
pub(crate) fn of_range_deletion(error: Error, regions_done: usize) -> Refusal {
    match error {
        Error::TimedOut { .. } if regions_done > 0 || !is_cut_off(&error) => Refusal::TimedOut,
        error => of_forwarded(error, true),
    }
}

fn is_cut_off(error: &Error) -> bool {
    matches!(error, Error::TimedOut { last: ClientError::Refused(Refusal::CutOff), .. })
}

/// The refusal of a server-side transaction's call. Only `undetermined` stands for a commit that
/// may be done; [`of_commit`] tells that to a caller.
pub(crate) fn of_server_txn(error: Error) -> Failure {
    match error {
        Error::Txn(refusal) => refusal.into(),
        Error::TxnTooOld(oldest) => TxnRefusal::TooOld(oldest).into(),
        Error::Compute(error) => Failure::Compute(error),
        Error::Deadlock(deadlock) => Failure::Deadlock(deadlock),
        Error::LockWait(error) => Failure::LockWait(error),
        Error::Lease(error) => Failure::Lease(error),
        error if is_cut_off(&error) => Refusal::CutOff.into(),
        Error::TimedOut { .. } => Refusal::TimedOut.into(),
        error if error.is_undetermined() => Refusal::Undetermined.into(),
        other => of_forwarded(other, false).into(),
    }
}

/// The answer to the commit of a server-side transaction that has ended with this failure.
pub(crate) fn of_commit(end: Failure) -> Failure {
    match end {
        Failure::Refused(TxnRefusal::Store(refusal))
            if !matches!(refusal, Refusal::Undetermined | Refusal::TimedOut) =>
        {
            not_done(refusal).into()
        }
        end => end,
    }
}

/// The refusal of a write that is surely not done. The details of a store's failure may show the
/// keys of other users, so they stay out of the text.
fn not_done(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Corruption { .. } => Refusal::invalid(
            "nothing was written, because a store has damaged data: see its log, and `pinion \
                 cluster recover`",
        ),
        Refusal::Internal(why) => {
            log::warn!("a forwarded write was not done: {why}");
            Refusal::invalid("nothing was written, because of an internal error: see the log")
        }
        refusal if refusal.may_be_done() => NO_ROUTE,
        refusal => refusal,
    }
}

/// Whether a refusal says only that the gateway has asked the wrong store or region. A caller may
/// hear that a region has no leader.
pub(crate) fn is_routing_error(refusal: &Refusal) -> bool {
    Reroute::of(refusal).is_some_and(|why| why != Reroute::Leader)
}

/// A call takes more bytes when it is forwarded. A message over the leader's limit would end the
/// connection, which other callers share.
pub(crate) fn check_size(got: usize, limit: usize) -> Result<(), Refusal> {
    if got <= limit {
        return Ok(());
    }
    let what = Oversized::other("the bytes of a call that is forwarded to its leaders");
    Err(Refusal::TooLarge { what, limit: limit as u64, got: got as u64 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_write_may_be_done_for_the_caller_only_if_it_may_be_for_the_gateway() {
        let damage = Refusal::Corruption { file: "7".into(), offset: 0, message: String::new() };
        for error in [
            Error::Failed(ClientError::Unimplemented("store 2".into())),
            Error::Denied("the certificate has expired".into()),
            Error::Refused(Refusal::Internal("no timestamp".into())),
            Error::Refused(damage.clone()),
            Error::Refused(Refusal::TimedOut),
            Error::TimedOut { after: Duration::ZERO, last: Refusal::Undetermined.into() },
            Error::Undetermined(damage.into()),
            Error::Undetermined(ClientError::Closed(String::new())),
        ] {
            let expected = error.is_undetermined();
            assert_eq!(of_forwarded(error.clone(), true).may_be_done(), expected, "{error}");
            let Failure::Refused(TxnRefusal::Store(failure)) =
                of_commit(of_server_txn(error.clone()))
            else {
                panic!("{error} is no failure of a store");
            };
            assert_eq!(ClientError::from(failure).may_be_committed(), expected, "{error}");
        }
    }

    #[test]
    fn the_refusal_of_an_older_leader_keeps_its_name() {
        let unknown = Error::Failed(ClientError::Unimplemented("store 2 has version 0.1".into()));
        let text = of_commit(of_server_txn(unknown)).to_string();
        assert!(text.contains("store 2 has version 0.1"), "{text}");
    }
}
