//! Users, roles, the hashes of tokens, revoked certificates, limits and quotas. The system region
//! keeps them as one record, and each store has a copy.

#[cfg(test)]
mod tests;

use crate::subject::check_name;
use crate::{Digest, Error, Prefixes, Quota, Rights, UserLimit};
use pinion_types::{ClusterTime, StoreId, TimeBounds};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The role that may do everything. It always exists.
pub const ADMIN: &str = "admin";
/// The role that may read the cluster's state. It always exists.
pub const MONITOR: &str = "monitor";
/// The role that may make backups. It always exists. No release has allowed a colon in a name, so
/// no stored role is taken for this one.
pub const BACKUP: &str = "system:backup";

/// Bytes of the table at most, roughly: it is one entry of a log.
const BYTES_MAX: usize = 256 << 10;
/// Bytes that each name, prefix, token or certificate counts with, besides its own.
const ITEM_BYTES: usize = 64;
/// How long a join token is valid at most.
const JOIN_MAX: Duration = Duration::from_hours(24);

/// The whole table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Table {
    /// It grows with each change.
    pub version: u64,
    /// The roles, by their names. The built-in ones are not among them.
    pub roles: BTreeMap<String, Prefixes>,
    /// The roles of each user.
    pub users: BTreeMap<String, BTreeSet<String>>,
    /// The generations of the users who have the name of a removed user. See [`Self::owner`].
    pub generations: BTreeMap<String, u64>,
    /// The tokens, by their hashes.
    pub tokens: BTreeMap<Digest, Token>,
    /// The [keys](crate::Certificate::key_id) whose certificates are revoked, and the records of
    /// removed users.
    pub revoked: BTreeSet<Digest>,
    /// The highest id that a join token was spent for.
    pub last_store: StoreId,
    /// The limits, by the names of their users. See also [`Self::limit_of`].
    pub limits: BTreeMap<String, UserLimit>,
    /// The quotas, by their names. No two have the same prefix.
    pub quotas: BTreeMap<String, Quota>,
    /// The names of the quotas that the cluster has found exceeded. They refuse writes.
    pub exceeded: BTreeSet<String>,
}

/// What is kept of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Token {
    /// Whose it is. A join token has no user.
    pub user: Option<String>,
    /// When it expires.
    pub expires: Option<ClusterTime>,
    /// The store that a join token was spent for, and the hash of that one's public key.
    pub spent: Option<(StoreId, Digest)>,
}

/// A change of the table. Each may be repeated, but a second removal fails.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// Changes nothing.
    #[default]
    None,
    /// Makes or replaces a role.
    SetRole(String, Prefixes),
    /// Removes a role that no user has.
    RemoveRole(String),
    /// Makes a user, or replaces its roles.
    SetUser(String, BTreeSet<String>),
    /// Removes a user with its tokens and its limit. The cluster also revokes its certificates.
    RemoveUser(String),
    /// Adds a token.
    AddToken {
        /// Its hash. The cluster never sees the token before it is used.
        hash: Digest,
        /// Whose it is; `None` for a join token.
        user: Option<String>,
        /// How long it is valid; `None` for ever.
        valid_for: Option<Duration>,
    },
    /// Removes the token with this [id](Digest::id).
    RemoveToken(u64),
    /// Refuses all certificates for the key with this id from now on.
    Revoke(Digest),
    /// Gives a user a limit, in place of any that it has. See also [`Table::limit_of`].
    SetLimit(String, UserLimit),
    /// Removes a user's limit.
    RemoveLimit(String),
    /// Makes or replaces a quota.
    SetQuota(String, Quota),
    /// Removes a quota.
    RemoveQuota(String),
}

impl Token {
    /// Whether it has expired at this time.
    pub fn is_expired(&self, now: ClusterTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

impl Table {
    /// The rights of a user, if there is one of this name.
    pub fn rights_of(&self, user: &str) -> Option<Rights> {
        self.users.get(user).map(|names| self.rights_of_roles(names))
    }

    pub(crate) fn rights_of_roles(&self, names: &BTreeSet<String>) -> Rights {
        if names.contains(ADMIN) {
            return Rights::Admin;
        }
        let roles = || names.iter().filter_map(|name| self.roles.get(name));
        let all = |access| roles().flat_map(|role| role.list(access)).cloned().collect();
        let keys = Prefixes::new(all(crate::Access::Read), all(crate::Access::Write));
        let keys = keys.with_backups(names.contains(BACKUP));
        Rights::User { is_monitor: names.contains(MONITOR), keys }
    }

    /// Whether any user has the role [`BACKUP`], which earlier releases do not know.
    pub fn has_backup_user(&self) -> bool {
        self.users.values().any(|roles| roles.contains(BACKUP))
    }

    /// The table after a change at `now`. Expired tokens go with it.
    pub fn changed(&self, change: &Change, now: TimeBounds) -> Result<Self, Error> {
        let mut next = self.clone();
        next.apply(change, now)?;
        if next == *self {
            return Ok(next);
        }
        next.tokens.retain(|_, token| !token.is_expired(now.earliest));
        next.drop_old_verdicts(self);
        // Removals have their own bound, so that they never take the space of users.
        let counted = |table: &Self| table.byte_len() - table.removal_count() * ITEM_BYTES;
        if counted(&next) > BYTES_MAX.max(counted(self)) {
            return invalid(
                "there is no room for more users, roles, tokens and quotas: remove some",
            );
        }
        next.version += 1;
        Ok(next)
    }

    fn apply(&mut self, change: &Change, now: TimeBounds) -> Result<(), Error> {
        match change {
            Change::None => {}
            Change::SetRole(name, _) | Change::RemoveRole(name) if is_built_in(name) => {
                return invalid(format!("the role {name} is built in, and cannot be changed"));
            }
            Change::SetRole(name, keys) => {
                check_name(name)?;
                self.roles.insert(name.clone(), keys.clone());
            }
            Change::RemoveRole(name) => {
                if let Some((user, _)) = self.users.iter().find(|(_, roles)| roles.contains(name)) {
                    return invalid(format!("user {user} has the role {name}: change that first"));
                }
                self.roles.remove(name).ok_or_else(|| unknown("role", name))?;
            }
            Change::SetUser(name, roles) => {
                check_name(name)?;
                let is_unknown = |it: &&String| !is_built_in(it) && !self.roles.contains_key(*it);
                roles.iter().find(is_unknown).map_or(Ok(()), |role| Err(unknown_role(role)))?;
                if self.users.insert(name.clone(), roles.clone()).is_none() {
                    self.apply_floor(name);
                    self.assign_generation(name);
                }
            }
            Change::RemoveUser(name) => {
                self.users.remove(name).ok_or_else(|| unknown("user", name))?;
                self.tokens.retain(|_, token| token.user.as_ref() != Some(name));
                self.limits.remove(name);
                self.generations.remove(name);
            }
            Change::AddToken { user: Some(user), .. } if !self.users.contains_key(user) => {
                return Err(unknown("user", user));
            }
            Change::AddToken { user: None, valid_for, .. }
                if valid_for.is_none_or(|time| time > JOIN_MAX) =>
            {
                return invalid("a join token is valid for a day at most");
            }
            Change::AddToken { hash, user, valid_for } => {
                let expires = valid_for.map(|time| now.latest.plus(time));
                let token = Token { user: user.clone(), expires, spent: None };
                self.tokens.entry(*hash).or_insert(token);
            }
            Change::RemoveToken(id) => {
                let hash = self.tokens.keys().find(|hash| hash.id() == *id).copied();
                self.tokens.remove(&hash.ok_or_else(|| unknown("token", &format!("{id:016x}")))?);
            }
            Change::Revoke(entry) => self.revoke(*entry),
            Change::SetLimit(user, limit) => self.set_limit(user, *limit)?,
            Change::RemoveLimit(user) => self.remove_limit(user)?,
            Change::SetQuota(name, quota) => self.set_quota(name, quota)?,
            Change::RemoveQuota(name) => {
                self.quotas.remove(name).ok_or_else(|| unknown("quota", name))?;
            }
        }
        Ok(())
    }

    /// Spends a join token for the owner of a public key, and returns the new store's id: one above
    /// `last`. The owner of the same key gets the same id again.
    pub fn spend(
        &mut self,
        (token, key): (Digest, Digest),
        last: StoreId,
        now: ClusterTime,
    ) -> Result<StoreId, Error> {
        if self.revoked.contains(&key) {
            return invalid("the store's key was revoked: begin with an empty data directory");
        }
        let store = StoreId(self.last_store.max(last).0 + 1);
        let why = match self.tokens.get_mut(&token).filter(|token| token.user.is_none()) {
            None => "is unknown, or has expired".to_owned(),
            Some(token) if token.is_expired(now) => "has expired".to_owned(),
            Some(Token { spent: Some((store, owner)), .. }) if *owner == key => return Ok(*store),
            Some(Token { spent: Some((store, _)), .. }) => format!("was spent for store {store}"),
            Some(token) => {
                token.spent = Some((store, key));
                (self.last_store, self.version) = (store, self.version + 1);
                return Ok(store);
            }
        };
        invalid(format!("the join token {why}: `pinion token create --join` makes a new one"))
    }

    /// The table as administrators see it: of each token's hash only the id is left.
    #[must_use]
    pub fn without_hashes(mut self) -> Self {
        let cut = |(mut hash, token): (Digest, Token)| {
            hash.0[8..].fill(0);
            (hash, token)
        };
        self.tokens = self.tokens.into_iter().map(cut).collect();
        self
    }

    /// Bytes that it takes in a message at most.
    pub fn byte_len(&self) -> usize {
        let lists = |keys: &Prefixes| -> usize {
            let lists = [crate::Access::Read, crate::Access::Write].map(|it| keys.list(it));
            lists.into_iter().flatten().map(|prefix| 16 + prefix.len()).sum()
        };
        let roles = self.roles.iter().map(|(name, keys)| name.len() + lists(keys));
        let names = |roles: &BTreeSet<String>| roles.iter().map(|it| 16 + it.len()).sum::<usize>();
        let users = self.users.iter().map(|(name, roles)| name.len() + names(roles));
        let tokens = self.tokens.values().map(|it| 64 + it.user.as_ref().map_or(0, String::len));
        let revoked = self.revoked.iter().map(|_| 0);
        let limits = self.limits.keys().map(String::len);
        let quotas = self.quotas.iter().map(|(name, quota)| 2 * name.len() + quota.prefix.len());
        let all = roles.chain(users).chain(tokens).chain(revoked).chain(limits).chain(quotas);
        all.map(|bytes| ITEM_BYTES + bytes).sum()
    }
}

fn is_built_in(role: &str) -> bool {
    [ADMIN, MONITOR, BACKUP].contains(&role)
}

fn unknown_role(name: &str) -> Error {
    if name == "backup" {
        return Error::Invalid(format!("there is no role backup: the built-in one is {BACKUP}"));
    }
    unknown("role", name)
}

pub(crate) fn unknown(what: &str, name: &str) -> Error {
    Error::Invalid(format!("there is no {what} {}", name.escape_debug()))
}

pub(crate) fn invalid<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(text.into()))
}
