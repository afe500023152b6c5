//! The limits of users and the quotas of prefixes, and the rules for setting them. They are part of
//! the [`Table`]. The stores enforce them elsewhere.

use crate::subject::check_name;
use crate::table::{ADMIN, invalid, unknown};
use crate::{Error, Table};

/// Quotas of a cluster at most. The stores measure each of them again and again.
pub const QUOTAS_MAX: usize = 256;
/// Bytes of a quota's prefix at most. It is the default limit of a key.
const PREFIX_BYTES_MAX: usize = 4 << 10;
/// A rate or a size at most. Every reader of JSON represents such a number exactly.
const NUMBER_MAX: u64 = 1 << 53;

/// What each store allows one user, over all of its connections to that store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserLimit {
    /// Calls a second, from 1 to 2^53; `None` for any number.
    pub calls_per_second: Option<u64>,
    /// Bytes a second, from 1 to 2^53; `None` for any number.
    pub bytes_per_second: Option<u64>,
    /// Whether the calls of others go first.
    pub is_low_priority: bool,
}

/// The space that the raw and transactional keys with a prefix may take together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Quota {
    /// An empty prefix stands for all keys. If one prefix begins with another, both quotas apply.
    pub prefix: Vec<u8>,
    /// The size, from 1 to 2^53.
    pub bytes_max: u64,
}

impl UserLimit {
    /// A limit with these rates.
    pub fn new(
        calls_per_second: Option<u64>,
        bytes_per_second: Option<u64>,
        is_low_priority: bool,
    ) -> Self {
        Self { calls_per_second, bytes_per_second, is_low_priority }
    }
}

impl Quota {
    /// A quota of `bytes_max` for the keys with this prefix.
    pub fn new(prefix: impl Into<Vec<u8>>, bytes_max: u64) -> Self {
        Self { prefix: prefix.into(), bytes_max }
    }
}

impl Table {
    /// The limit that applies to a user. None applies while the user is an administrator.
    pub fn limit_of(&self, user: &str) -> Option<UserLimit> {
        let limit = self.limits.get(user)?;
        let is_admin = self.users.get(user)?.contains(ADMIN);
        (!is_admin).then_some(*limit)
    }

    /// Whether there is a limit or a quota.
    #[doc(hidden)]
    pub fn has_limits(&self) -> bool {
        !self.limits.is_empty() || !self.quotas.is_empty()
    }

    pub(crate) fn set_limit(&mut self, user: &str, limit: UserLimit) -> Result<(), Error> {
        if !self.users.contains_key(user) {
            return Err(unknown("user", user));
        }
        if limit == UserLimit::default() {
            return invalid("a limit needs a rate of calls or bytes, or a low priority");
        }
        for rate in [limit.calls_per_second, limit.bytes_per_second].into_iter().flatten() {
            check_number("limit", rate)?;
        }
        self.limits.insert(user.to_owned(), limit);
        Ok(())
    }

    pub(crate) fn remove_limit(&mut self, user: &str) -> Result<(), Error> {
        match self.limits.remove(user) {
            Some(_) => Ok(()),
            None if self.users.contains_key(user) => invalid(format!("user {user} has no limit")),
            None => Err(unknown("user", user)),
        }
    }

    pub(crate) fn set_quota(&mut self, name: &str, quota: &Quota) -> Result<(), Error> {
        check_name(name)?;
        check_number("quota", quota.bytes_max)?;
        if quota.prefix.len() > PREFIX_BYTES_MAX {
            return invalid(format!("the prefix of a quota has {PREFIX_BYTES_MAX} bytes at most"));
        }
        let mut others = self.quotas.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, other)| other.prefix == quota.prefix) {
            return invalid(format!("the quota {other} has the same prefix: change that one"));
        }
        if self.quotas.len() >= QUOTAS_MAX && !self.quotas.contains_key(name) {
            return invalid(format!("a cluster has {QUOTAS_MAX} quotas at most: remove some"));
        }
        self.quotas.insert(name.to_owned(), quota.clone());
        Ok(())
    }
}

/// Refuses 0, which means "no limit" in some systems and "nothing" in others.
fn check_number(what: &str, number: u64) -> Result<(), Error> {
    match number {
        0 => invalid(format!(
            "a {what} of 0 is not allowed: remove the {what} to lift it, or take a user's roles \
             away to stop the user"
        )),
        1..=NUMBER_MAX => Ok(()),
        _ => invalid(format!("a {what} of {number} is too large: the largest is {NUMBER_MAX}")),
    }
}
