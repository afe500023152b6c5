//! The file in which a follower keeps its cluster's access table, in the folder of the changes. The
//! body is JSON, with the fields that a manifest has for the same.

use super::{FormatError, Kind};
use crate::followed::Followed;
use crate::limits::{SavedQuota, quotas_of};
use crate::users::Users;
use pinion_security::Table;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The content of the file.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccessFile {
    cluster: u64,
    access: Users,
    quotas: BTreeMap<String, SavedQuota>,
}

impl AccessFile {
    pub(crate) fn new(cluster: u64, table: Table) -> Self {
        Self { cluster, quotas: quotas_of(&table), access: Users::of(table) }
    }

    /// The users and the quotas.
    pub(crate) fn into_parts(self) -> (Users, BTreeMap<String, SavedQuota>) {
        (self.access, self.quotas)
    }
}

impl Followed for AccessFile {
    const SUFFIX: &str = "access";

    fn cluster(&self) -> u64 {
        self.cluster
    }

    #[expect(clippy::expect_used, reason = "all maps have strings as their keys")]
    fn encode(&self) -> Vec<u8> {
        Kind::Access.seal(&serde_json::to_vec(self).expect("a table can be written as JSON"))
    }

    fn decode(file: &[u8]) -> Result<Self, FormatError> {
        let decoded = serde_json::from_slice(Kind::Access.open(file)?);
        decoded.map_err(|error| FormatError::Invalid(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_security::table::Change;
    use pinion_security::{Digest, Prefixes, Quota, UserLimit};
    use pinion_types::TimeBounds;

    const FIXTURE: &[u8] = include_bytes!("access-1.access");

    #[test]
    fn the_first_format_is_read_and_any_damage_is_noticed() {
        let changes = [
            Change::SetRole("shop".into(), Prefixes::new(vec![b"a/".into()], vec![b"b/".into()])),
            Change::SetUser("app".into(), ["shop".into()].into()),
            Change::SetLimit("app".into(), UserLimit::new(Some(500), None, true)),
            Change::SetQuota("shop".into(), Quota::new(*b"b/", 1000)),
            Change::Revoke(Digest([1; 32])),
        ];
        let change = |table: Table, change| table.changed(change, TimeBounds::default()).unwrap();
        let mut table = changes.iter().fold(Table::default(), change);
        table.generations.insert("app".into(), 9);
        let (users, quotas) = AccessFile::decode(FIXTURE).unwrap().into_parts();
        assert_eq!(users.table(&quotas), table);
        assert_eq!(AccessFile::new(7, table).encode(), FIXTURE);
        for offset in 0..FIXTURE.len() {
            let mut damaged = FIXTURE.to_vec();
            *damaged.get_mut(offset).unwrap() ^= 1;
            assert!(AccessFile::decode(&damaged).is_err());
            assert!(AccessFile::decode(FIXTURE.split_at(offset).0).is_err());
        }
    }
}
