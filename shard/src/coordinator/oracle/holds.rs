//! The holds with which users keep their snapshots. The rules are in [`pinion_scheduler::holds`].

use super::barriers::BUSY;
use crate::coordinator::{Coordinator, SystemRegion};
use pinion_capnp::TxnAnswer;
use pinion_capnp::txn::{GcBarrier, Held, HoldCall};
use pinion_scheduler::holds;
use pinion_scheduler::safe_points::BarrierError;
use pinion_types::{Refusal, Timestamp, TxnRefusal, Uptime};

impl<R: SystemRegion> Coordinator<R> {
    /// Takes, renews or releases a hold.
    pub(crate) async fn hold_snapshot(&self, call: HoldCall) -> TxnAnswer<Held> {
        let latest = self.issue_timestamps(1).await?.first;
        let ts = call.read_ts;
        let retention = self.region.limits().retention;
        let ttl = holds::ttl(retention);
        let held = Held { read_ts: ts, renew_after: ttl / 4 };
        let owner = holds::owner(&call.user, ts, call.id);
        if call.is_release {
            return self.remove_barrier(&owner, Uptime::MAX).await.map(|()| Ok(held));
        }
        if ts > latest {
            return Ok(Err(TxnRefusal::FromFuture(latest)));
        }
        let age_max = self.read_settings().await?.1.hold_max.max(retention);
        let oldest_ms = self.with_oracle(|loaded| loaded.keeper.retained_from_ms(age_max));
        let oldest = Timestamp::from_ms(oldest_ms.ok_or(BUSY)?);
        let Some(ttl_ms) = holds::lasts_ms(ts, oldest, ttl) else {
            return Ok(Err(TxnRefusal::TooOld(oldest)));
        };
        match self.write_barrier(&GcBarrier { owner, ts, ttl_ms }).await? {
            Ok(()) => Ok(Ok(held)),
            Err(BarrierError::TooOld(safe_point)) => Ok(Err(TxnRefusal::TooOld(safe_point))),
            Err(error) => Err(Refusal::invalid(error.to_string())),
        }
    }
}
