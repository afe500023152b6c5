//! The intersection of two access tables, for a restore of an earlier time.
//!
//! The result grants nothing that either table denies. It has no role of its own making, so a user
//! who has moved to a role that only overlaps with its earlier ones loses the overlap too.

use crate::{Access, Prefixes, Rights, Table};
use std::collections::BTreeSet;

impl Table {
    /// The users, roles, limits and quotas of this table, less all that a newer one has withdrawn.
    #[must_use]
    pub fn narrowed_to(&self, newer: &Self) -> Self {
        let mut both = Self { roles: newer.roles.clone(), ..Self::default() };
        for (name, keys) in &self.roles {
            let later = newer.roles.get(name).unwrap_or(keys);
            both.roles.insert(name.clone(), intersection(keys, later));
        }
        for name in self.users.keys().filter(|name| newer.users.contains_key(*name)) {
            let roles = both.common_roles(name, self, newer);
            both.users.insert(name.clone(), roles);
            let is_same_user = self.removed_at(None, name) == newer.removed_at(None, name);
            let limit = newer.limits.get(name).or(self.limits.get(name).filter(|_| is_same_user));
            both.limits.extend(limit.map(|limit| (name.clone(), *limit)));
        }
        let used: BTreeSet<_> = both.users.values().flatten().collect();
        both.roles.retain(|name, _| {
            used.contains(name) || (self.roles.contains_key(name) && newer.roles.contains_key(name))
        });
        both.quotas = self.quotas.clone();
        both.quotas.retain(|_, quota| newer.quotas.values().all(|it| it.prefix != quota.prefix));
        both.quotas.extend(newer.quotas.clone());
        both
    }

    /// The users of this table who are missing in another one, or lack some of their rights there.
    pub fn users_narrowed_in<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let is_narrowed = |(name, roles): &(&String, &BTreeSet<String>)| {
            other.rights_of(name).is_none_or(|left| !covers(&left, &self.rights_of_roles(roles)))
        };
        self.users.iter().filter(is_narrowed).map(|(name, _)| name.as_str())
    }

    /// Those of a user's roles, as this table defines them, that stay within its rights in two
    /// tables. An older role counts only if it adds a right.
    fn common_roles(&self, user: &str, older: &Self, newer: &Self) -> BTreeSet<String> {
        let bounds = [older, newer].map(|table| table.rights_of(user).unwrap_or_default());
        let rights = |role: &String| self.rights_of_roles(&[role.clone()].into());
        let fits = |role: &&String| bounds.iter().all(|bound| covers(bound, &rights(role)));
        let mut roles: BTreeSet<_> = newer.users[user].iter().filter(fits).cloned().collect();
        let kept = self.rights_of_roles(&roles);
        let others = older.users[user].iter().filter(fits);
        roles.extend(others.filter(|role| !covers(&kept, &rights(role))).cloned());
        roles
    }
}

fn covers(rights: &Rights, other: &Rights) -> bool {
    *rights == Rights::Admin || rights.include(other)
}

fn intersection(one: &Prefixes, other: &Prefixes) -> Prefixes {
    let [read, write] = [Access::Read, Access::Write].map(|access| {
        let all = one.list(access).iter().chain(other.list(access));
        all.filter(|it| one.has_key(access, it) && other.has_key(access, it)).cloned().collect()
    });
    Prefixes::new(read, write)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{ADMIN, BACKUP, Change, MONITOR};
    use crate::{Quota, UserLimit};
    use pinion_types::TimeBounds;

    const ROLES: [&str; 6] = ["x", "y", "z", ADMIN, MONITOR, BACKUP];

    fn random_change(random: &mut fastrand::Rng) -> Change {
        let mut some = |all: &[&str]| -> Vec<String> {
            all.iter().filter(|_| random.u8(..4) == 0).map(|it| (*it).to_owned()).collect()
        };
        let roles = some(&ROLES).into_iter().collect();
        let [read, write] = [(); 2].map(|()| some(&["", "a", "ab", "ac", "b"]));
        let bytes = |list: Vec<String>| list.into_iter().map(String::into_bytes).collect();
        let role = ROLES[random.usize(..3)].to_owned();
        let user = ["ada", "bob", "eve"][random.usize(..3)].to_owned();
        match random.u8(..10) {
            0..3 => Change::SetRole(role, Prefixes::new(bytes(read), bytes(write))),
            3..6 => Change::SetUser(user, roles),
            6 => Change::RemoveRole(role),
            7 => Change::RemoveUser(user),
            8 => Change::SetLimit(user, UserLimit::new(Some(random.u64(1..9)), None, false)),
            _ => Change::SetQuota(role, Quota::new([random.u8(..3)], random.u64(1..9))),
        }
    }

    fn changed(mut table: Table, count: usize, random: &mut fastrand::Rng) -> Table {
        for _ in 0..count {
            table = table.changed(&random_change(random), TimeBounds::default()).unwrap_or(table);
        }
        table
    }

    #[test]
    fn the_result_grants_nothing_that_either_table_denies() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut narrowed = 0;
        for _ in 0..2000 {
            let older = changed(Table::default(), 20, &mut random);
            let newer = changed(older.clone(), random.usize(..8), &mut random);
            assert_eq!(older.narrowed_to(&older), Table { version: 0, ..older.clone() });
            let both = older.narrowed_to(&newer);
            for table in [&older, &newer] {
                assert_eq!(both.users_narrowed_in(table).next(), None, "{both:?} of {table:?}");
            }
            for (user, roles) in &both.users {
                both.changed(&Change::SetUser(user.clone(), roles.clone()), TimeBounds::default())
                    .unwrap();
                assert!(newer.limits.get(user).is_none_or(|it| both.limits[user] == *it));
            }
            assert!(newer.quotas.iter().all(|(name, quota)| both.quotas[name] == *quota));
            let prefixes: BTreeSet<_> = both.quotas.values().map(|it| &it.prefix).collect();
            assert_eq!(prefixes.len(), both.quotas.len());
            narrowed += usize::from(older.users_narrowed_in(&both).next().is_some());
        }
        assert!((400..1600).contains(&narrowed), "{narrowed}");
    }

    #[test]
    fn a_demoted_user_gets_its_new_role_and_a_promoted_one_its_old_role() {
        let table = |role: &str, ada: &str, bob: &str| {
            let mut table = Table::default();
            table.roles.insert(role.into(), Prefixes::new(vec![role.into()], Vec::new()));
            table.users.insert("ada".into(), [ada.into()].into());
            table.users.insert("bob".into(), [bob.into()].into());
            table
        };
        let both = table("old", ADMIN, "old").narrowed_to(&table("new", "new", ADMIN));
        assert!(both.users.values().flatten().eq(["new", "old"]), "{both:?}");
    }
}
