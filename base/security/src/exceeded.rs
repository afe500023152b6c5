//! Which quotas are exceeded. The coordinator measures them and notes its verdicts in the
//! [`Table`]. So a verdict outlasts coordinators and restarts, and reaches stores as users do.

use crate::{Quota, Table};
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// One measurement of a quota.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUse {
    /// The quota's name.
    pub name: String,
    /// The quota at that time.
    pub quota: Quota,
    /// The estimate of the bytes under its prefix.
    pub bytes: u64,
    /// Whether the leaders of all regions have answered. Otherwise `bytes` may be far too low.
    pub is_complete: bool,
}

/// A store's exceeded quotas. All cores read them without a lock.
#[derive(Default)]
pub struct ExceededQuotas {
    has_any: AtomicBool,
    /// The prefix and the name of each, in the order of the prefixes.
    list: ArcSwap<Vec<(Vec<u8>, String)>>,
}

impl Table {
    /// Notes the verdicts of measurements. A lower bound can find a quota exceeded, but never lifts
    /// one. Returns whether the table has changed.
    #[doc(hidden)]
    pub fn judge_quotas(&mut self, measured: &[QuotaUse]) -> bool {
        let mut has_changed = false;
        for QuotaUse { name, quota, bytes, is_complete } in measured {
            // An administrator may have changed the quota in the meantime.
            match self.quotas.get(name).filter(|present| present.prefix == quota.prefix) {
                Some(present) if *bytes > present.bytes_max => {
                    has_changed |= self.exceeded.insert(name.clone());
                }
                Some(_) if *is_complete => has_changed |= self.exceeded.remove(name),
                _ => {}
            }
        }
        self.version += u64::from(has_changed);
        has_changed
    }

    /// Drops the verdicts on the quotas that were removed, raised or moved since `before`.
    pub(crate) fn drop_old_verdicts(&mut self, before: &Self) {
        for name in &before.exceeded {
            let both = self.quotas.get(name).zip(before.quotas.get(name));
            if both
                .is_none_or(|(new, old)| new.prefix != old.prefix || new.bytes_max > old.bytes_max)
            {
                self.exceeded.remove(name);
            }
        }
    }
}

impl ExceededQuotas {
    /// Takes over the verdicts of a table. One task at a time may do this.
    pub(crate) fn set(&self, table: &Table) {
        let mut list: Vec<(Vec<u8>, String)> = Vec::new();
        for (name, quota) in table.quotas.iter().filter(|(name, _)| table.exceeded.contains(*name))
        {
            let index = list.partition_point(|(prefix, _)| *prefix < quota.prefix);
            list.insert(index, (quota.prefix.clone(), name.clone()));
        }
        let has_any = !list.is_empty();
        self.list.store(Arc::new(list));
        self.has_any.store(has_any, Ordering::Release);
    }

    /// Whether any quota is exceeded.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// The prefix and the name of the exceeded quota with the longest prefix of this key, if there
    /// is one. The quotas of the prefixes `waived` do not count.
    pub fn find(&self, key: &[u8], waived: &[Vec<u8>]) -> Option<(Vec<u8>, String)> {
        let list = self.list.load();
        list.iter()
            .rfind(|(prefix, _)| key.starts_with(prefix) && !waived.contains(prefix))
            .cloned()
    }

    /// The prefixes of the exceeded quotas, in their order.
    pub fn prefixes(&self) -> Vec<Vec<u8>> {
        self.list.load().iter().map(|(prefix, _)| prefix.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Change;
    use pinion_types::TimeBounds;

    fn set(table: &Table, name: &str, prefix: &str, bytes_max: u64) -> Table {
        let change = Change::SetQuota(name.to_owned(), Quota::new(prefix, bytes_max));
        table.changed(&change, TimeBounds::default()).unwrap()
    }

    fn measure(table: &Table, name: &str, bytes: u64, is_complete: bool) -> [QuotaUse; 1] {
        [QuotaUse { name: name.to_owned(), quota: table.quotas[name].clone(), bytes, is_complete }]
    }

    #[test]
    fn a_lower_bound_finds_a_quota_exceeded_and_never_lifts_it() {
        let mut table = set(&Table::default(), "a", "a/", 100);
        for (bytes, is_complete, is_exceeded) in
            [(100, true, false), (101, false, true), (0, false, true), (100, true, false)]
        {
            let (version, was_exceeded) = (table.version, !table.exceeded.is_empty());
            let has_changed = table.judge_quotas(&measure(&table, "a", bytes, is_complete));
            assert_eq!(table.exceeded.contains("a"), is_exceeded, "{bytes}");
            assert_eq!(has_changed, is_exceeded != was_exceeded);
            assert_eq!(table.version > version, has_changed);
        }
    }

    #[test]
    fn a_verdict_ends_when_its_quota_is_raised_moved_or_removed() {
        let mut table = set(&Table::default(), "a", "a/", 100);
        let measured = measure(&table, "a", 200, true);
        table.judge_quotas(&measured);
        assert!(set(&table, "a", "a/", 99).exceeded.contains("a"));
        let removed =
            table.changed(&Change::RemoveQuota("a".to_owned()), TimeBounds::default()).unwrap();
        for mut changed in [set(&table, "a", "a/", 200), set(&table, "a", "b/", 100), removed] {
            assert!(changed.exceeded.is_empty());
            assert!(!changed.judge_quotas(&measured), "an old measurement counts");
        }
    }

    #[test]
    fn the_longest_exceeded_prefix_names_the_quota() {
        let mut table = Table::default();
        for (name, prefix, bytes) in [("x", "a/", 9), ("m", "a/b/", 9), ("free", "a/c/", 0)] {
            table = set(&table, name, prefix, 1);
            table.judge_quotas(&measure(&table, name, bytes, true));
        }
        let exceeded = ExceededQuotas::default();
        exceeded.set(&table);
        let name = |key: &str| exceeded.find(key.as_bytes(), &[]).unwrap_or_default().1;
        assert_eq!(["a", "a/", "a/b/1", "a/c/1", "b"].map(name), ["", "x", "m", "x", ""]);
        assert_eq!(exceeded.find(b"a/b/1", &["a/b/".into()]), Some(("a/".into(), "x".into())));
    }
}
