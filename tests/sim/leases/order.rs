//! The campaign's waiters, which come, give up and die, and the check of their order.
//!
//! Faults may keep a waiter from the keeper, and `lock` does not tell when it has stood in line. So
//! some waiters make the call themselves, and prove for how long they have stood there. Nobody who
//! arrives in that time may get the lock in that time, except by a try after their silence.

use super::SECOND;
use super::campaign::up_to;
use crate::support::client::Client;
use crate::support::leases::enter;
use pinion_client::{At, Error, LeaseId, LockOptions, lease_record::Record};
use pinion_runtime::time::timeout;
use pinion_runtime::{now, random_u64, sleep};
use pinion_txn::lease::wait_queue::{SILENCE_BEFORE_TRY_MAX, SILENCE_MAX};
use std::cell::RefCell;
use std::ops::Range;

pub(super) const KEY: &[u8] = b"line";

/// Both lists have ranges of timestamps.
#[derive(Default)]
pub(super) struct Order {
    /// From each holder's arrival to its fencing number, and whether its wait was over by then.
    served: RefCell<Vec<(Range<u64>, bool)>>,
    /// When a waiter has certainly stood in the line of one keeper, and whether a try may pass it.
    stood: RefCell<Vec<(Range<u64>, bool)>>,
}

impl Order {
    /// Plays one waiter, and says what became of it.
    pub(super) async fn wait(
        &self,
        client: &Client,
        session: LeaseId,
    ) -> Result<&'static str, Error> {
        if random_u64().is_multiple_of(3) {
            return self.stand(client).await;
        }
        let (begun, wait) = (now(), up_to(4 * SECOND));
        let options = LockOptions::default().wait(wait);
        // The session is older than all waiters, so its id says nothing about their arrival.
        let (options, arrival) = if random_u64().is_multiple_of(2) {
            (options.lease(session), Some(client.timestamp().await?.0))
        } else {
            (options.ttl(2 * SECOND), None)
        };
        match timeout(up_to(8 * SECOND), client.lock(KEY, options)).await {
            None | Some(Err(Error::LockHeld(_))) => Ok("waiters that gave up"),
            Some(lock) => {
                let lock = lock?;
                let turn = arrival.unwrap_or(lock.lease().id().into())..lock.fence();
                self.served.borrow_mut().push((turn, begun.elapsed() >= wait));
                sleep(up_to(SECOND / 2)).await;
                lock.release().await.map(|()| "waiters served")
            }
        }
    }

    async fn stand(&self, client: &Client) -> Result<&'static str, Error> {
        let epoch = async || client.snapshot(At::Now).await?.get(&Record::Epoch.key()).await;
        let (begun, id, keeper) = (now(), client.grant_lease(SECOND).await?, epoch().await?);
        enter(client, KEY, id).await?;
        let from = client.timestamp().await?;
        sleep(up_to(SECOND)).await;
        let until = client.timestamp().await?;
        client.describe_lease(id).await?;
        if epoch().await? == keeper && begun.elapsed() < SILENCE_MAX / 2 {
            // The keeper's clock may run faster.
            let is_silent = begun.elapsed() >= SILENCE_BEFORE_TRY_MAX * 3 / 4;
            self.stood.borrow_mut().push((from.0..until.0, is_silent));
        }
        if random_u64().is_multiple_of(2) {
            return Ok("waiters that died");
        }
        client.revoke_lease(id).await.map(|()| "waiters that gave up")
    }

    /// Returns how many turns were checked. Nobody may be left in the line.
    pub(super) async fn judge(&self, client: &Client) -> u64 {
        let (served, mut checked) = (self.served.take(), 0);
        for (stood, is_silent) in self.stood.take() {
            let later = served.iter().filter(|(turn, _)| stood.contains(&turn.start));
            for (turn, _) in later.filter(|(_, is_try)| !(is_silent && *is_try)) {
                assert!(turn.end >= stood.end, "the waiter of {} has passed another", turn.start);
                checked += 1;
            }
        }
        drop(client.lock(KEY, LockOptions::default().wait(60 * SECOND)).await.unwrap());
        checked
    }
}
