//! The cluster's users and roles, as a backup keeps them. No store gives the hashes of tokens away,
//! so a backup has only their number.

use crate::Error;
use crate::format::base64_bytes;
use crate::limits::{SavedLimit, SavedQuota};
use crate::retry::patiently;
use pinion_client::Cluster;
use pinion_security::table::Change;
use pinion_security::{Access, Digest, Prefixes, Table};
use pinion_types::cold_sort::ColdCollect as _;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Users {
    roles: BTreeMap<String, Role>,
    /// The roles of each user.
    #[serde(rename = "users")]
    members: BTreeMap<String, BTreeSet<String>>,
    /// The revoked keys, and the records of removed users.
    revoked: Vec<KeyId>,
    /// How many tokens the users had.
    pub(crate) tokens: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) limits: BTreeMap<String, SavedLimit>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    generations: BTreeMap<String, u64>,
    /// The version of the table. Backups up to 0.6.0 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Role {
    read: Vec<Prefix>,
    write: Vec<Prefix>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Prefix(#[serde(with = "base64_bytes")] Vec<u8>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeyId([u8; 32]);

impl Role {
    fn of(keys: &Prefixes) -> Self {
        let list = |access| keys.list(access).iter().cloned().map(Prefix).collect();
        Self { read: list(Access::Read), write: list(Access::Write) }
    }

    fn keys(&self) -> Prefixes {
        let list = |prefixes: &[Prefix]| prefixes.iter().map(|it| it.0.clone()).collect();
        Prefixes::new(list(&self.read), list(&self.write))
    }
}

impl Users {
    async fn read(cluster: &Cluster) -> Result<Self, Error> {
        read_table(cluster).await.map(Self::of)
    }

    pub(crate) fn of(table: Table) -> Self {
        Self {
            roles: table
                .roles
                .iter()
                .map(|(name, keys)| (name.clone(), Role::of(keys)))
                .cold_collect(),
            revoked: table.revoked.iter().map(|key| KeyId(key.0)).cold_collect(),
            tokens: table.tokens.values().filter(|token| token.user.is_some()).count() as u64,
            limits: (table.limits.iter())
                .map(|(user, limit)| (user.clone(), SavedLimit::of(limit)))
                .cold_collect(),
            members: table.users,
            generations: table.generations,
            version: Some(table.version),
        }
    }

    /// The table that these users and quotas were saved from, without its tokens.
    pub(crate) fn table(&self, quotas: &BTreeMap<String, SavedQuota>) -> Table {
        let mut table = Table::default();
        table.version = self.version.unwrap_or(0);
        table.roles = self.roles.iter().map(|(name, it)| (name.clone(), it.keys())).cold_collect();
        table.users.clone_from(&self.members);
        table.generations.clone_from(&self.generations);
        table.revoked = self.revoked.iter().map(|key| Digest(key.0)).cold_collect();
        table.limits =
            self.limits.iter().map(|(user, it)| (user.clone(), it.limit())).cold_collect();
        table.quotas = quotas.iter().map(|(name, it)| (name.clone(), it.quota())).cold_collect();
        table
    }

    /// Whether there is neither a user nor a role.
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.roles.is_empty()
    }

    /// Fails if the cluster has one of these names with other rights. A restore replaces none: it
    /// could shut its own caller out, or give the cluster's users other keys. Returns
    /// whether the cluster has them all.
    pub(crate) async fn check(&self, cluster: &Cluster) -> Result<bool, Error> {
        let there = Self::read(cluster).await?;
        let role = differing("role", &self.roles, &there.roles);
        match role.or_else(|| differing("user", &self.members, &there.members)) {
            Some(what) => Err(Error::OtherRights { what }),
            None => Ok(self.roles.keys().all(|name| there.roles.contains_key(name))
                && self.members.keys().all(|name| there.members.contains_key(name))),
        }
    }

    /// Adds the roles and the users to the cluster, without their limits.
    pub(crate) async fn apply(&self, cluster: &Cluster) -> Result<(), Error> {
        let roles = self.roles.iter().map(|(name, it)| Change::SetRole(name.clone(), it.keys()));
        let users = self.members.iter().map(|(name, it)| Change::SetUser(name.clone(), it.clone()));
        for change in roles.chain(users) {
            patiently(async || cluster.change_access(change.clone()).await).await?;
        }
        Ok(())
    }
}

pub(crate) async fn read_table(cluster: &Cluster) -> Result<Table, Error> {
    Ok(patiently(async || cluster.change_access(Change::None).await).await?)
}

fn differing<T: PartialEq>(
    kind: &str,
    ours: &BTreeMap<String, T>,
    theirs: &BTreeMap<String, T>,
) -> Option<String> {
    let found = ours.iter().find(|(name, it)| theirs.get(*name).is_some_and(|other| other != *it));
    found.map(|(name, _)| format!("the {kind} {name:?}"))
}
