//! Which versions of keys are kept, and for whom.

use super::read_list;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, list_length};
use crate::generated::txn_capnp as schema;
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use pinion_types::{Refusal, Timestamp};

/// Barriers that a cluster has at most.
pub const BARRIERS_MAX: usize = 1000;
/// Users that a report names at most.
pub const HOLDERS_MAX: usize = 100;

/// Asks for the safe points.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GetSafePoints;

impl Call for GetSafePoints {
    type Params = schema::txn_kv::safe_points_params::Owned;
    type Answer = SafePointsReport;

    fn write(&self, _: schema::txn_kv::safe_points_params::Builder<'_>) {}

    fn read(
        _: schema::txn_kv::safe_points_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

/// Keeps what is visible at a timestamp.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GcBarrier {
    /// Who keeps it. A later barrier of the same owner replaces this one.
    pub owner: String,
    /// Snapshots at this timestamp and later ones stay readable.
    pub ts: Timestamp,
    /// For how long, in milliseconds; 0 removes the barrier.
    pub ttl_ms: u64,
}

impl GcBarrier {
    fn write_to(&self, mut builder: schema::gc_barrier::Builder<'_>) {
        builder.set_owner(self.owner.as_str());
        builder.set_ts(self.ts.0);
        builder.set_ttl_ms(self.ttl_ms);
    }

    fn read_from(reader: schema::gc_barrier::Reader<'_>) -> Result<Self, DecodeError> {
        let owner = reader.get_owner()?.to_str();
        let owner = owner.map_err(|_| Refusal::invalid("the owner of a barrier is no text"))?;
        Ok(Self {
            owner: owner.to_owned(),
            ts: Timestamp(reader.get_ts()),
            ttl_ms: reader.get_ttl_ms(),
        })
    }
}

impl Call for GcBarrier {
    type Params = schema::gc_barrier::Owned;
    type Answer = SafePointsReport;

    fn write(&self, params: schema::gc_barrier::Builder<'_>) {
        self.write_to(params);
    }

    fn read(
        params: schema::gc_barrier::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Self::read_from(params)
    }
}

/// A user that holds snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holder {
    /// Its name. Empty for administrators, and in a cluster without users.
    pub user: String,
    /// How many holds it has.
    pub holds: u32,
    /// The oldest of its snapshots.
    pub oldest_ts: Timestamp,
}

impl Holder {
    fn write_to(&self, mut builder: schema::safe_points_answer::holder::Builder<'_>) {
        builder.set_user(self.user.as_str());
        builder.set_holds(self.holds);
        builder.set_oldest_ts(self.oldest_ts.0);
    }

    fn read_from(
        reader: schema::safe_points_answer::holder::Reader<'_>,
    ) -> Result<Self, DecodeError> {
        let user = reader.get_user()?.to_str();
        let user = user.map_err(|_| Refusal::invalid("the user of a hold is no text"))?;
        Ok(Self {
            user: user.to_owned(),
            holds: reader.get_holds(),
            oldest_ts: Timestamp(reader.get_oldest_ts()),
        })
    }
}

/// Both safe points, and what holds them back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SafePointsReport {
    /// Transactions that began before it are refused.
    pub txn: Timestamp,
    /// Snapshots below it are no longer served.
    pub gc: Timestamp,
    /// The barriers, each with the time that it has left.
    pub barriers: Vec<GcBarrier>,
    /// The users that hold snapshots: the 100 with the oldest ones, in that order.
    pub holders: Vec<Holder>,
}

impl Answer for SafePointsReport {
    type Results = schema::safe_points_answer::Owned;

    fn write(&self, results: schema::safe_points_answer::Builder<'_>) {
        let mut points = results.init_points();
        points.set_txn(self.txn.0);
        points.set_gc(self.gc.0);
        let mut list = points.reborrow().init_barriers(list_length(self.barriers.len()));
        for (index, barrier) in (0..).zip(&self.barriers) {
            barrier.write_to(list.reborrow().get(index));
        }
        let mut list = points.init_holders(list_length(self.holders.len()));
        for (index, holder) in (0..).zip(&self.holders) {
            holder.write_to(list.reborrow().get(index));
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::safe_points_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::safe_points_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let points = match results.which()? {
            schema::safe_points_answer::Points(points) => points,
            schema::safe_points_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        let limit = u32::try_from(BARRIERS_MAX).unwrap_or(u32::MAX);
        let barriers = points.get_barriers()?;
        crate::convert::check_length("the number of barriers", barriers.len(), limit)?;
        let holders = points.get_holders()?;
        let what = "the number of holders";
        Ok(Ok(Self {
            txn: Timestamp(points.get_txn()),
            gc: Timestamp(points.get_gc()),
            barriers: barriers.iter().map(GcBarrier::read_from).collect::<Result<_, _>>()?,
            holders: read_list(
                what,
                holders.len(),
                HOLDERS_MAX,
                holders.iter(),
                Holder::read_from,
            )?,
        }))
    }

    fn words(&self) -> usize {
        let owners = self.barriers.iter().map(|barrier| &barrier.owner);
        let users = self.holders.iter().map(|holder| &holder.user);
        owners.chain(users).map(|name| name.len() / 8 + 5).sum()
    }
}
