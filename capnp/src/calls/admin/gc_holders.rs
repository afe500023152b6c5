//! The call that tells who holds garbage collection back.

use super::schema;
use crate::Refusal;
use crate::convert::refusal::{read_error, write_error};
use crate::convert::{DecodeError, check_length, list_length, text};
use crate::interface::{Answer, Call};
use crate::limits::RequestLimits;
use std::time::Duration;

/// Asks for the oldest holders of the safe point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskGcHolders;

/// Somebody who keeps old versions from garbage collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GcHolder {
    /// `barrier`, or `snapshot` for a user's holds of snapshots.
    pub kind: String,
    /// The barrier's owner, or the user.
    pub owner: String,
    /// The age of the timestamp that it keeps.
    pub age: Duration,
    /// Whether that is more than twice the retention.
    pub is_long: bool,
}

impl GcHolder {
    /// Holders that a store reports at most.
    pub const COUNT_MAX: usize = 8;
}

impl Call for AskGcHolders {
    type Params = schema::admin::gc_holders_params::Owned;
    type Answer = Vec<GcHolder>;

    fn write(&self, _: schema::admin::gc_holders_params::Builder<'_>) {}

    fn read(
        _: schema::admin::gc_holders_params::Reader<'_>,
        _: &RequestLimits,
    ) -> Result<Self, DecodeError> {
        Ok(Self)
    }
}

impl Answer for Vec<GcHolder> {
    type Results = schema::gc_holders_answer::Owned;

    fn write(&self, results: schema::gc_holders_answer::Builder<'_>) {
        let mut list = results.init_holders(list_length(self.len()));
        for (index, holder) in (0..).zip(self) {
            let mut there = list.reborrow().get(index);
            there.set_kind(holder.kind.as_str());
            there.set_owner(holder.owner.as_str());
            there.set_age_ms(u64::try_from(holder.age.as_millis()).unwrap_or(u64::MAX));
            there.set_is_long(holder.is_long);
        }
    }

    fn write_refusal(refusal: &Refusal, results: schema::gc_holders_answer::Builder<'_>) -> bool {
        write_error(results.init_error(), refusal);
        true
    }

    fn read(
        results: schema::gc_holders_answer::Reader<'_>,
    ) -> Result<Result<Self, Refusal>, DecodeError> {
        let list = match results.which()? {
            schema::gc_holders_answer::Holders(list) => list?,
            schema::gc_holders_answer::Error(error) => return Ok(Err(read_error(error?)?)),
        };
        check_length("the number of holders", list.len(), list_length(GcHolder::COUNT_MAX))?;
        let mut holders = Vec::new();
        for there in list {
            holders.push(GcHolder {
                kind: text(there.get_kind()?),
                owner: text(there.get_owner()?),
                age: Duration::from_millis(there.get_age_ms()),
                is_long: there.get_is_long(),
            });
        }
        Ok(Ok(holders))
    }
}
