//! A backup whose pairs come from the caller and not from a cluster, as those of a salvage do.

use super::writer::PartWriter;
use crate::configuration::{ClusterRecords, Configuration};
use crate::format::Keyspace;
use crate::format::chunk::Pair;
use crate::format::manifest::{Manifest, Part, Record as _, Start};
use crate::format::names::{MANIFEST, PART_SUFFIX, START};
use crate::range::KeyRange;
use crate::{BackupId, Destination, Error, Summary};
use bytes::Bytes;
use pinion_client::{ColumnFamily, Timestamp};
use pinion_runtime::{compiled_once, random_u64};

/// A caller's key, its value, and its expiry in milliseconds since the Unix epoch.
pub type OwnedPair = (Vec<u8>, Bytes, Option<u64>);

/// A backup that is being written. It has a cluster id of its own, so no cluster continues it.
pub struct Assembly<'a> {
    destination: &'a Destination,
    start: Start,
    parts: Vec<Part>,
    /// The present part, and the key at which it begins.
    writer: Option<PartWriter<'a>>,
    border: Vec<u8>,
}

impl<'a> Assembly<'a> {
    /// Begins a backup that is named after this timestamp.
    pub fn new(destination: &'a Destination, timestamp: Timestamp) -> Self {
        let (id, cluster) = (BackupId::at(timestamp), random_u64().max(1));
        let start = Start {
            id,
            cluster,
            timestamp: timestamp.0,
            time_ms: None,
            base: None,
            renew_every_ms: None,
        };
        Self { destination, start, parts: Vec::new(), writer: None, border: Vec::new() }
    }

    /// Adds ascending pairs to the present part: raw ones of a family, or else transactional ones.
    /// A part has the families in their order, and raw parts come first.
    #[compiled_once(?Send)]
    pub async fn push(
        &mut self,
        family: Option<ColumnFamily>,
        pairs: &[OwnedPair],
    ) -> Result<(), Error> {
        let writer = self.writer.get_or_insert_with(|| {
            let part = Part { transactional: family.is_none(), ..Part::default() };
            PartWriter::new(self.destination, self.start.id, None, part)
        });
        let keyspace = family.map_or(Keyspace::Transactional, Keyspace::raw);
        for (key, value, expiry_ms) in pairs {
            writer.push(keyspace, Pair { key, value, expiry_ms: *expiry_ms }).await?;
        }
        Ok(())
    }

    /// Ends the present part before a key, at which the next one begins. An empty key ends the
    /// zone. So many of the part's keys are records of leases.
    #[compiled_once(?Send)]
    pub async fn end_part(&mut self, end: &[u8], lease_records: u64) -> Result<(), Error> {
        let range = KeyRange::new(&std::mem::replace(&mut self.border, end.to_vec()), end);
        if let Some(writer) = self.writer.take()
            && let Some(part) = writer.finish().await?
        {
            self.parts.push(Part { range, lease_records, ..part });
        }
        Ok(())
    }

    /// Completes the backup.
    #[compiled_once(?Send)]
    pub async fn finish(&mut self, records: ClusterRecords) -> Result<Summary, Error> {
        let (destination, start) = (self.destination, self.start.clone());
        let parts = std::mem::take(&mut self.parts);
        let id = start.id;
        destination.put(&id.path(START), start.encode()).await?;
        for name in destination.list(id).await?.keys().filter(|it| it.ends_with(PART_SUFFIX)) {
            destination.delete_path(&id.path(name)).await?;
        }
        let manifest = Manifest { start, configuration: Configuration::of(records), parts };
        destination.put(&id.path(MANIFEST), manifest.encode()).await?;
        Ok(Summary::of(&manifest))
    }
}
