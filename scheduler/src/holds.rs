//! Holds: the GC barriers with which users keep their snapshots beyond the retention.
//!
//! A hold is a [`Barrier`] whose owner's name is `U+10FFFF`, the user, `/`, the timestamp, `/` and
//! the id. So a user reaches only its own holds, and a late call for another timestamp replaces
//! none. The first character sorts holds after the barriers of administrators.
//!
//! The limit on a hold's time is one on the age of its snapshot, so a new hold does not extend it.

use crate::safe_points::Barrier;
use pinion_types::{Owner, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// Holds that a cluster has at most.
pub const HOLDS_MAX: usize = 10_000;
/// Holds that one user has at most.
pub const USER_HOLDS_MAX: usize = 1000;
/// A hold outlasts an election and a failover of its client.
const TTL_MIN: Duration = Duration::from_secs(15);
const TTL_MAX: Duration = Duration::from_mins(1);

/// The names of all holds begin with the last character.
pub(crate) const PREFIX: &str = "\u{10ffff}";

/// The name of a hold's barrier. The user is empty for an administrator.
pub fn owner(user: &str, ts: Timestamp, id: u64) -> String {
    format!("{}{:x}/{id:x}", user_prefix(user), ts.0)
}

pub(crate) fn user_prefix(user: &str) -> String {
    format!("{PREFIX}{user}/")
}

/// The user of the hold that has this name. `None` for an administrator's barrier.
pub fn user_of(owner: &str) -> Option<&str> {
    owner.strip_prefix(PREFIX)?.split('/').next()
}

/// How long a hold lasts without a renewal.
pub fn ttl(retention: Duration) -> Duration {
    retention.clamp(TTL_MIN, TTL_MAX)
}

/// For how many milliseconds a renewal keeps the snapshot at `ts`. Snapshots before `oldest` are
/// too old to be held.
pub fn lasts_ms(ts: Timestamp, oldest: Timestamp, ttl: Duration) -> Option<u64> {
    let left_ms = ts.physical_ms().checked_sub(oldest.physical_ms())?;
    Some(left_ms.min(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)))
}

/// Each user's number of holds and its oldest snapshot. The oldest snapshots come first.
pub(crate) fn by_user<'a>(
    holds: impl Iterator<Item = (&'a str, Barrier)>,
) -> Vec<(&'a str, u32, Timestamp)> {
    let mut users = BTreeMap::new();
    for (owner, hold) in holds {
        let name = Owner::parse(user_of(owner).unwrap_or("")).name;
        let (count, oldest) = users.entry(name).or_insert((0, hold.ts));
        *count += 1;
        *oldest = hold.ts.min(*oldest);
    }
    let mut users: Vec<_> = users.into_iter().map(|(user, it)| (user, it.0, it.1)).collect();
    users.sort_by_key(|(_, _, oldest)| *oldest);
    users
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::safe_points::{BarrierError, SafePoints};

    const BARRIERS_MAX: usize = 3;

    fn add(points: &mut SafePoints, owner: &str, ts: u64) -> Result<(), BarrierError> {
        points.check_room(owner, BARRIERS_MAX)?;
        points.set_barrier(
            owner,
            Barrier { ts: Timestamp(ts), until: pinion_types::Uptime::from_ms(ts) },
        )
    }

    fn fill(points: &mut SafePoints, user: &str) -> (usize, BarrierError) {
        let mut added = (0..).map(|id| add(points, &owner(user, Timestamp(5), id), 5)).enumerate();
        added.find_map(|(count, result)| Some((count, result.err()?))).unwrap()
    }

    #[test]
    fn users_holds_and_barriers_each_have_their_own_bound() {
        let mut points = SafePoints::default();
        for user in ["app", "ap", "app2"] {
            let full = BarrierError::UserHolds(user.to_owned());
            assert_eq!(fill(&mut points, user), (USER_HOLDS_MAX, full));
        }
        assert_eq!(fill(&mut points, ""), (HOLDS_MAX - 3 * USER_HOLDS_MAX, BarrierError::Holds));
        assert_eq!(fill(&mut points, "late"), (0, BarrierError::Holds));
        add(&mut points, &owner("app", Timestamp(5), 0), 5).expect("a renewal needs no room");
        for name in ["backup", "übung", "\u{10fffe}"] {
            add(&mut points, name, 5).unwrap();
            assert!(name < owner("", Timestamp::ZERO, 0).as_str());
        }
        assert_eq!(add(&mut points, "more", 5), Err(BarrierError::Barriers(BARRIERS_MAX)));
        assert_eq!(points.barriers().count(), BARRIERS_MAX);
    }

    #[test]
    fn holders_are_listed_by_their_oldest_living_hold() {
        let mut points = SafePoints::default();
        for (user, ts) in [("a", 9), ("a", 8), ("b", 7), ("c", 2), ("a", 3)] {
            add(&mut points, &owner(user, Timestamp(ts), 1), ts).unwrap();
        }
        add(&mut points, "backup", 6).unwrap();
        assert_eq!(
            points.holders(pinion_types::Uptime::from_ms(3)),
            [("b", 1, Timestamp(7)), ("a", 2, Timestamp(8))]
        );
    }

    #[test]
    fn a_renewal_does_not_reach_past_the_greatest_age() {
        let lasts = |ms| lasts_ms(Timestamp::from_ms(ms), Timestamp::from_ms(1000), TTL_MAX);
        assert_eq!([lasts(999), lasts(1500), lasts(900_000)], [None, Some(500), Some(60_000)]);
    }
}
