//! The keep-alives of held leases.
//!
//! An ordinary call leaves a connection that is silent for a second, and a new one needs round
//! trips of under a second. So slow answers would lose every lease. A keep-alive therefore goes
//! over the connection that has served the last one, and stays open there. If it is overdue, an
//! ordinary call runs beside it.

use super::{LeaseClient, failover};
use crate::Error;
use crate::txn::check_count;
use futures_channel::oneshot;
use futures_util::future::{LocalBoxFuture, select_ok};
use pinion_capnp::Client as Connection;
use pinion_runtime::time::timeout;
use pinion_runtime::{Instant, boxed, now};
use pinion_txn::lease::{AT_ONCE_MAX, LeaseAction, LeaseCall, LeaseId, LeaseState};
use std::cell::RefCell;
use std::time::Duration;

/// The ordinary call begins after this part of the time that the leases have left.
const OVERDUE_PARTS: u32 = 16;
const OVERDUE_MAX: Duration = Duration::from_millis(500);

/// The connection that has served the last grant or keep-alive.
#[derive(Default)]
pub(super) struct LastConnection(RefCell<Option<Connection>>);

impl LastConnection {
    pub(super) fn forget(&self) {
        self.0.take();
    }
}

/// When the answered request was sent, and a state for each lease.
type Renewed = (Instant, Vec<LeaseState>);

/// Remembers the connection over which an ordinary call about leases has just succeeded.
pub(super) fn note_connection(leases: &LeaseClient) {
    let connection = leases
        .core_for_leases()
        .and_then(|(store, core)| leases.router().ready_connection_to_core(store, core));
    leases.inner.renewals.last.0.replace(connection.map(|(_, connection)| connection));
}

/// Prolongs leases. The first of them ends after `left`.
pub(super) async fn send(
    leases: &LeaseClient,
    ids: &[LeaseId],
    left: Duration,
) -> Result<Renewed, Error> {
    let (has_failed, failure) = oneshot::channel::<()>();
    let patient: LocalBoxFuture<'_, Result<Renewed, Error>> = boxed(|| async move {
        let renewed = over_last_connection(leases, ids).await;
        drop(has_failed);
        renewed
    });
    let ordinary: LocalBoxFuture<'_, Result<Renewed, Error>> = boxed(|| async move {
        timeout((left / OVERDUE_PARTS).min(OVERDUE_MAX), failure).await;
        let sent = now();
        // The shared connections may be full of the client's own writes.
        let leases = &leases.with_txns(leases.txns().with_own_connections());
        let ask = async |leases: &LeaseClient| leases.keep_alive(ids).await;
        let states = failover::at_keeper(leases, ask).await?;
        note_connection(leases);
        Ok((sent, states))
    });
    Ok(select_ok([patient, ordinary]).await?.0)
}

async fn over_last_connection(leases: &LeaseClient, ids: &[LeaseId]) -> Result<Renewed, Error> {
    let last = leases.inner.renewals.last.0.borrow().clone();
    let connection = last.ok_or(Error::Ended)?;
    let connection = connection.with_timeout(leases.calls().timeout());
    let sent = now();
    let mut states: Vec<LeaseState> = Vec::with_capacity(ids.len());
    for ids in ids.chunks(AT_ONCE_MAX) {
        let call = LeaseCall { action: LeaseAction::KeepAlive(ids.to_vec()), user: String::new() };
        let answer = leases.ask_over(&connection, call).await.map_err(Error::Failed)?;
        states.extend(check_count(answer.unwrap_or_default(), ids.len())?);
    }
    Ok((sent, states))
}
