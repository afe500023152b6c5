//! Tells apart the users who have had one name, so that none gets the leases of another.
//!
//! A user who is added under a removed name gets a *generation*: the time of that removal, in
//! milliseconds. It keeps that number for life, and owns its leases as an [`Owner`] with it. Each
//! removal is later than the removed user's generation, so no two users of a name have the same.
//!
//! Generations are only compared with each other. A lease's id is a timestamp, and could not say
//! reliably whether the lease is older than a removal: the oracle may be ahead or behind.

use crate::Table;
use crate::removals::milliseconds;
use pinion_types::Owner;
use std::time::Duration;

impl Table {
    /// How the user of this name owns leases, or would own them if it were added now.
    pub fn owner<'a>(&self, name: &'a str) -> Owner<'a> {
        let generation = if self.users.contains_key(name) {
            self.generations.get(name).copied()
        } else {
            self.next_generation(name)
        };
        Owner { name, generation }
    }

    /// Whether a user who is added under this name would get a generation.
    pub fn needs_generation(&self, name: &str) -> bool {
        !self.users.contains_key(name) && self.next_generation(name).is_some()
    }

    /// The time to record for a user's removal at `now`. The clock may have gone back.
    pub fn removal_time(&self, user: &str, now: Duration) -> Duration {
        let earliest_ms = self.generations.get(user).map_or(0, |it| it.saturating_add(1));
        now.max(Duration::from_millis(earliest_ms))
    }

    /// The owner that a restored lease gets in the cluster of this table, which has all removals of
    /// the old cluster. `backup` is the table of the backup, and `granted_ms` the time in the
    /// lease's id.
    pub fn restored_owner<'a>(&self, backup: &Self, old: Owner<'a>, granted_ms: u64) -> Owner<'a> {
        let name = old.name;
        // The removal of a missing user may have been merged into the floor.
        let floor_ms = self.floor_ms().filter(|_| !self.users.contains_key(name));
        let is_last_user = match (self.last_removal_ms(name).max(floor_ms), old.generation) {
            (None, generation) => generation.is_none(),
            (Some(removed_ms), Some(generation)) if generation >= removed_ms => true,
            // The backup's user may have had the name after this removal without that generation,
            // as those of 0.6.0 have. Only the time tells its leases from those of the user before.
            (Some(removed_ms), generation) => {
                backup.users.contains_key(name)
                    && backup.owner(name) == old
                    && backup.last_removal_ms(name) >= Some(removed_ms)
                    && (generation.is_some() || granted_ms > removed_ms)
            }
        };
        if is_last_user { self.owner(name) } else { Owner::removed(name) }
    }

    /// Notes the generation of a user who has just been added.
    pub(crate) fn assign_generation(&mut self, name: &str) {
        if let Some(generation) = self.next_generation(name) {
            self.generations.insert(name.to_owned(), generation);
        }
    }

    fn next_generation(&self, name: &str) -> Option<u64> {
        self.last_removal_ms(name).max(self.floor_ms()).map(|time_ms| time_ms.max(1))
    }

    fn last_removal_ms(&self, name: &str) -> Option<u64> {
        self.removed_at(None, name).map(milliseconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Change;
    use pinion_types::TimeBounds;

    fn changed(table: &Table, change: &Change) -> Table {
        table.changed(change, TimeBounds::default()).unwrap()
    }

    fn added(table: &Table) -> Table {
        changed(table, &Change::SetUser("ada".into(), [].into()))
    }

    fn removed(table: &Table, now_ms: u64) -> Table {
        let time = table.removal_time("ada", Duration::from_millis(now_ms));
        let table = changed(table, &Change::RemoveUser("ada".into()));
        changed(&table, &Change::revoke_user(Some("shop"), "ada", time))
    }

    #[test]
    fn each_user_of_a_name_is_another_owner_although_the_clock_goes_back() {
        let mut table = added(&Table::default());
        let mut owners = vec![table.owner("ada").to_string()];
        for now_ms in [500, 500, 100, 900] {
            table = added(&removed(&table, now_ms));
            owners.push(table.owner("ada").to_string());
        }
        assert_eq!(owners, ["ada", "ada:500", "ada:501", "ada:502", "ada:900"]);
        let later = Change::revoke_user(None, "ada", Duration::from_secs(5));
        let table = added(&changed(&table, &later));
        assert_eq!(table.owner("ada"), Owner::parse("ada:900"));
    }

    #[test]
    fn a_restored_lease_goes_only_to_the_user_who_has_asked_for_it() {
        let first = added(&Table::default());
        let gone = removed(&first, 500);
        let second = added(&gone);
        let third = added(&removed(&second, 900));
        let mut of_0_6_0 = second.clone();
        of_0_6_0.generations.clear();
        for (backup, old, granted_ms, target, expected) in [
            (&first, "ada", 100, &first, "ada"),
            (&first, "ada", 100, &gone, "ada:0"),
            (&first, "ada", 600, &of_0_6_0, "ada:0"),
            (&first, "ada:500", 400, &gone, "ada:500"),
            (&second, "ada", 600, &second, "ada:0"),
            (&second, "ada:500", 600, &second, "ada:500"),
            (&second, "ada:500", 600, &third, "ada:0"),
            (&second, "ada:0", 600, &second, "ada:0"),
            (&of_0_6_0, "ada", 400, &second, "ada:0"),
            (&of_0_6_0, "ada", 600, &second, "ada:500"),
            (&of_0_6_0, "ada", 600, &of_0_6_0, "ada"),
            (&of_0_6_0, "ada", 600, &third, "ada:0"),
        ] {
            let new = target.restored_owner(backup, Owner::parse(old), granted_ms);
            assert_eq!(new.to_string(), expected, "{old} at {granted_ms} in {target:?}");
        }
    }
}
