//! Reading ranges of a cluster into parts: raw keys through cursors, and transactional keys from a
//! snapshot. The next page is read while one is stored.

use super::base::Base;
use super::writer::PartWriter;
use crate::format::Keyspace;
use crate::format::chunk::Pair;
use crate::format::manifest::Part;
use crate::pace::Pace;
use crate::progress::Observer;
use crate::range::KeyRange;
use crate::retry::{is_passing, patiently};
use crate::{BackupId, Destination, Error, Event, leases};
use pinion_client::{Cluster, RawCursor, RawCursorPage, Snapshot, TxnPage, TxnRange, Zone};
use pinion_runtime::pipeline;
use std::time::Duration;

/// How often the raw keys of one region are read at most, if the cursor is lost again and again.
const CURSORS_MAX: u32 = 20;
/// Later cursors of a region are read at full speed. Otherwise a region that changes more often
/// than the rate limit lets it be read would never be done.
const PACED_CURSORS_MAX: u32 = 2;
const RESTART_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Source<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) snapshot: Snapshot,
    pub(super) destination: &'a Destination,
    pub(super) backup: BackupId,
    pub(super) base: Option<Base<'a>>,
    pub(super) pace: Pace,
    pub(super) page_bytes: u32,
    pub(super) observer: Observer<'a>,
}

impl Source<'_> {
    /// Stores the keys of a range, and returns the parts that have any.
    pub(super) async fn read(&self, zone: Zone, range: KeyRange) -> Result<Vec<Part>, Error> {
        match zone {
            Zone::Transactional => Ok(self.read_snapshot(range).await?.into_iter().collect()),
            _ => self.read_regions(range).await,
        }
    }

    async fn read_snapshot(&self, range: KeyRange) -> Result<Option<Part>, Error> {
        let first = TxnRange::new(&range.start, &range.end).bytes_max(self.page_bytes as usize);
        let mut writer = self.writer(Part { transactional: true, range, ..Part::default() });
        let mut rest = Some(first);
        let read = async || -> Result<_, Error> {
            let Some(range) = rest.take() else { return Ok(None) };
            let page = patiently(async || self.snapshot.scan_page(&range).await).await?;
            rest = range.after(&page);
            Ok(Some(page))
        };
        let store = async |page: TxnPage| {
            let mut bytes = 0;
            let since =
                leases::since(self.cluster, page.pairs.iter().map(|it| &it.key[..])).await?;
            for found in &leases::saved(&self.snapshot, since, page.pairs).await? {
                if since.has_record(&found.key, self.snapshot.read_ts()) {
                    writer.count_lease_record();
                }
                let pair = Pair { key: &found.key, value: &found.value, expiry_ms: None };
                bytes += pair.size_bytes();
                writer.push(Keyspace::Transactional, pair).await?;
            }
            (self.observer)(Event::Read(bytes as u64));
            self.pace.take(bytes).await;
            Ok(())
        };
        pipeline(read, store).await?;
        writer.finish().await
    }

    /// Reads raw keys region by region. A region whose cursor is lost begins again, so that each
    /// part shows one moment.
    async fn read_regions(&self, mut rest: KeyRange) -> Result<Vec<Part>, Error> {
        let (mut parts, mut cursors) = (Vec::new(), 0);
        loop {
            let open = async || self.cluster.raw_cursor(&rest.start, &rest.end).await;
            let mut cursor = patiently(open).await?;
            cursors += 1;
            match self.read_cursor(&rest.start, &mut cursor, cursors <= PACED_CURSORS_MAX).await {
                Ok(part) => parts.extend(part),
                Err(Error::Cluster(error)) if is_passing(&error) && cursors < CURSORS_MAX => {
                    pinion_runtime::sleep(RESTART_PAUSE * cursors).await;
                    continue;
                }
                Err(error) => return Err(error),
            }
            if cursor.end() == rest.end {
                return Ok(parts);
            }
            (rest.start, cursors) = (cursor.end().to_vec(), 0);
        }
    }

    /// Without `is_paced`, it reads as fast as it can, and waits for the rate limit afterwards.
    async fn read_cursor(
        &self,
        start: &[u8],
        cursor: &mut RawCursor,
        is_paced: bool,
    ) -> Result<Option<Part>, Error> {
        let range = KeyRange::new(start, cursor.end());
        let (mut writer, mut unpaced) = (self.writer(Part { range, ..Part::default() }), 0);
        let page_bytes = if is_paced { self.page_bytes } else { 0 };
        let read = async || Ok::<_, Error>(cursor.next_page(page_bytes).await?);
        let store = async |page: RawCursorPage| {
            let keyspace = Keyspace::raw(page.family);
            for (key, value, expiry_ms) in page.pairs() {
                writer.push(keyspace, Pair { key, value, expiry_ms }).await?;
            }
            (self.observer)(Event::Read(page.size_bytes() as u64));
            unpaced += page.size_bytes();
            if is_paced || page.is_last {
                self.pace.take(std::mem::take(&mut unpaced)).await;
            }
            Ok(())
        };
        pipeline(read, store).await?;
        writer.finish().await
    }

    fn writer(&self, part: Part) -> PartWriter<'_> {
        PartWriter::new(self.destination, self.backup, self.base.as_ref(), part)
    }
}
