//! Writes the newest version of each key to a backup, and names the keys that are in doubt.

use crate::plan::Plan;
use crate::ranges::in_family;
use crate::report::{Reason, Report};
use crate::txn::{Resolved, TxnKeys};
use pinion_backup::{Assembly, OwnedPair};
use pinion_engine::salvage::{Doubt, Merged, Newest, Sources};
use pinion_shard::records::value;
use pinion_txn::Key;
use pinion_txn::lease::record::{Record, Since};
use pinion_types::key::Zone;
use pinion_types::{ColumnFamily, Timestamp};

/// Bytes of a part of the backup. A restore makes a region of each.
const PART_BYTES_MAX: usize = 64 << 20;
/// Pairs and bytes that go to the backup at once. Each value keeps its block in memory.
const PAGE_PAIRS_MAX: usize = 64;
const PAGE_BYTES_MAX: usize = 256 << 10;

/// The pairs of one keyspace on their way to the backup.
#[derive(Default)]
struct Page {
    /// `None` for transactional keys.
    family: Option<ColumnFamily>,
    pairs: Vec<OwnedPair>,
    bytes: usize,
    /// Bytes since the part began.
    part_bytes: usize,
}

/// The raw keys of a family.
struct RawKeys<'a> {
    family: ColumnFamily,
    merged: Merged<'a>,
    next: Option<Newest>,
}

pub(crate) async fn raw_keys(
    sources: &Sources,
    backup: &mut Assembly<'_>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let mut families = Vec::new();
    for family in ColumnFamily::ALL {
        let range = in_family(family.as_byte(), &[Zone::Raw.prefix()], &Zone::Raw.end());
        let mut merged = sources.read(range);
        families.push(RawKeys { family, next: merged.next_key()?, merged });
    }
    loop {
        // The family `default` decides where the part ends.
        let mut end: Option<Vec<u8>> = None;
        for keys in &mut families {
            keys.copy_part(end.as_deref(), backup, report).await?;
            end = end.or_else(|| keys.next.as_ref().map(|next| next.key[2..].to_vec()));
        }
        backup.end_part(end.as_deref().unwrap_or_default(), 0).await?;
        if end.is_none() {
            return Ok(());
        }
    }
}

impl RawKeys<'_> {
    /// Copies keys until the part is full, or in another family than `default` those before `end`.
    async fn copy_part(
        &mut self,
        end: Option<&[u8]>,
        backup: &mut Assembly<'_>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut page = Page { family: Some(self.family), ..Page::default() };
        let is_due = |next: &Newest, page: &Page| match page.family {
            Some(ColumnFamily::Default) => page.part_bytes < PART_BYTES_MAX,
            _ => end.is_none_or(|end| &next.key[2..] < end),
        };
        while let Some(Newest { mut key, value, doubt, .. }) =
            self.next.take_if(|it| is_due(it, &page))
        {
            self.next = self.merged.next_key()?;
            key.drain(..2);
            let opened = value.as_deref().and_then(value::open);
            let is_malformed = value.is_some() && opened.is_none();
            if let Some(doubt) = if is_malformed { Some(Doubt::ValueLost) } else { doubt } {
                report.key(Reason::Doubt(doubt), page.family, &key, opened.is_some())?;
            }
            if let Some((value, opened)) = value.zip(opened)
                && page.add((
                    key,
                    value.slice(opened.value_offset..),
                    opened.expiry.map(pinion_types::RegionStamp::ms),
                ))
            {
                page.write(backup).await?;
            }
        }
        page.write(backup).await
    }
}

/// Returns the latest timestamp of a version that is copied.
pub(crate) async fn txn_keys(
    plan: &Plan,
    leases: Option<Since>,
    backup: &mut Assembly<'_>,
    report: &mut Report,
) -> anyhow::Result<Timestamp> {
    let zone = Zone::Transactional;
    let mut keys = TxnKeys::new(plan, &[zone.prefix()], &zone.end())?;
    let (mut page, mut lease_records, mut latest) = (Page::default(), 0, Timestamp::ZERO);
    while let Some(resolved) = keys.next()? {
        if page.part_bytes >= PART_BYTES_MAX {
            std::mem::take(&mut page).write(backup).await?;
            backup.end_part(&resolved.key, std::mem::take(&mut lease_records)).await?;
        }
        latest = latest.max(resolved.commit_ts);
        let record = lease_record(&resolved, leases);
        if let Some(record) = record
            && !is_saved(plan, record, &resolved)?
        {
            continue;
        }
        lease_records += u64::from(record.is_some());
        let Resolved { key, value, reason, .. } = resolved;
        if let Some(reason) = reason {
            report.key(reason, None, &key, value.is_some())?;
        }
        if value.is_some_and(|value| page.add((key, value, None))) {
            page.write(backup).await?;
        }
    }
    page.write(backup).await?;
    backup.end_part(&[], lease_records).await?;
    Ok(latest)
}

/// The record of a lease that a key with a value is, unless it is a user's.
fn lease_record(resolved: &Resolved, leases: Option<Since>) -> Option<Record<'_>> {
    let (record, value) = (Record::parse(&resolved.key)?, resolved.value.as_deref()?);
    let is_record = match leases {
        Some(since) => since.has_record(&resolved.key, resolved.commit_ts),
        None => record.is_plausible(Some(value), resolved.commit_ts),
    };
    is_record.then_some(record)
}

/// Whether a backup has such a record: it has the grants, and the members that are not stale.
fn is_saved(plan: &Plan, record: Record<'_>, member: &Resolved) -> anyhow::Result<bool> {
    let Record::Member(_, key) = record else { return Ok(matches!(record, Record::Grant(_))) };
    let key = Key::new(key);
    let found = TxnKeys::new(plan, key.stored(), &key.end())?.next()?;
    Ok(found.is_some_and(|found| {
        // A lock does not say exactly when its transaction has committed.
        let is_same = found.start_ts == member.start_ts && found.start_ts != Timestamp::ZERO;
        found.value.is_some() && (is_same || found.commit_ts <= member.commit_ts)
    }))
}

impl Page {
    /// Adds a pair. Returns whether the page is full.
    fn add(&mut self, pair: OwnedPair) -> bool {
        let bytes = pair.0.len() + pair.1.len();
        self.bytes += bytes;
        self.part_bytes += bytes;
        self.pairs.push(pair);
        self.pairs.len() >= PAGE_PAIRS_MAX || self.bytes >= PAGE_BYTES_MAX
    }

    async fn write(&mut self, backup: &mut Assembly<'_>) -> anyhow::Result<()> {
        backup.push(self.family, &self.pairs).await?;
        self.pairs.clear();
        self.bytes = 0;
        Ok(())
    }
}
