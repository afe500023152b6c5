//! The revocations that a destination knows. They are for good, so a restore brings them all: those
//! of its backup, those of later backups, and those that the follower has seen.

use crate::format::changes::FOLDER;
use crate::format::manifest::Manifest;
use crate::format::names::MANIFEST;
use crate::format::revocations::RevocationFile;
use crate::progress::Observer;
use crate::reader::Reader;
use crate::retry::patiently;
use crate::{Destination, Error, Event, FormatError};
use pinion_client::{Cluster, Error as ClientError};
use pinion_security::removals::RevocationKind;
use pinion_security::table::Change;
use pinion_security::{Digest, Table};
use pinion_types::Timestamp;
use std::collections::BTreeSet;

/// The revocations that a restore must add to its cluster.
pub(crate) struct Revocations(Vec<Digest>);

impl Revocations {
    /// Finds them. Fails if the caller is no administrator, or if they would refuse it.
    pub(crate) async fn plan(
        cluster: &Cluster,
        reader: Reader<'_>,
        observer: Observer<'_>,
    ) -> Result<Self, Error> {
        let mut known = Table::default();
        known.revoked = of_backups(reader, observer).await?;
        match followed(reader).await {
            Err(error) if error.is_damage() || error.needs_key() => {
                return Err(Error::RevocationFile(Box::new(error)));
            }
            read => known.revoked.extend(read?),
        }
        if known.revoked.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let there = change(cluster, Change::None).await?.revoked;
        let missing = known.revoked.difference(&there).copied().collect();
        // The cluster may have an exception for the caller.
        known.revoked.extend(there);
        if cluster.certificate().is_some_and(|own| known.refuses(&own)) {
            return Err(Error::CallerRevoked);
        }
        Ok(Self(missing))
    }

    /// Adds all but the floor. Exceptions come first, so that no admitted key is refused meanwhile.
    pub(crate) async fn add(&self, cluster: &Cluster) -> Result<(), Error> {
        for kind in [RevocationKind::Exception, RevocationKind::Key, RevocationKind::Removal] {
            self.add_kind(cluster, kind).await?;
        }
        Ok(())
    }

    /// Adds the floor. It must follow the restored users, or it would take them for new ones, and
    /// refuse their certificates.
    pub(crate) async fn add_floor(&self, cluster: &Cluster) -> Result<(), Error> {
        self.add_kind(cluster, RevocationKind::Floor).await
    }

    async fn add_kind(&self, cluster: &Cluster, kind: RevocationKind) -> Result<(), Error> {
        for entry in self.0.iter().filter(|entry| RevocationKind::of(entry) == kind) {
            change(cluster, Change::Revoke(*entry)).await?;
        }
        Ok(())
    }
}

/// The revocations in the follower's newest file, if there is one.
pub(crate) async fn followed(reader: Reader<'_>) -> Result<BTreeSet<Digest>, Error> {
    let (destination, mut missed) = (reader.destination, None);
    while let Some(newest) = files(destination).await?.into_iter().max() {
        let path = RevocationFile::path(newest);
        let bytes = match destination.get(&path, None).await {
            // The follower has replaced it by a newer one.
            Err(error) if error.is_not_found() && missed.replace(newest) != Some(newest) => {
                continue;
            }
            read => read?,
        };
        let file = RevocationFile::decode(&bytes).map_err(|why| destination.damaged(&path, why))?;
        if file.cluster != reader.manifest.start.cluster {
            let why = FormatError::invalid("it is of another cluster than the backup");
            return Err(destination.damaged(&path, why));
        }
        return Ok(file.revoked);
    }
    Ok(BTreeSet::new())
}

/// Writes a follower's file, and removes the earlier ones. It may be repeated after a failure.
pub(crate) async fn save(
    destination: &Destination,
    file: &RevocationFile,
    now: Timestamp,
) -> Result<(), Error> {
    let there = files(destination).await?;
    if !there.contains(&now) {
        destination.put(&RevocationFile::path(now), file.encode()).await?;
    }
    for earlier in there.into_iter().filter(|written| *written < now) {
        destination.delete_path(&RevocationFile::path(earlier)).await?;
    }
    Ok(())
}

async fn files(destination: &Destination) -> Result<Vec<Timestamp>, Error> {
    let names = destination.list_folder(FOLDER).await?;
    Ok(names.iter().filter_map(|name| RevocationFile::time_in(name)).collect())
}

/// The revocations of a backup and of the later ones.
async fn of_backups(
    Reader { destination, manifest }: Reader<'_>,
    observer: Observer<'_>,
) -> Result<BTreeSet<Digest>, Error> {
    let mut all = BTreeSet::new();
    let mut add = |manifest: &Manifest| {
        all.extend(manifest.configuration.access.iter().flat_map(crate::users::Users::revoked));
    };
    add(manifest);
    for id in destination.backups().await?.into_iter().filter(|id| *id > manifest.id()) {
        match destination.record::<Manifest>(id, MANIFEST).await {
            Ok(Some(later)) if later.start.cluster == manifest.start.cluster => add(&later),
            Ok(_) => {}
            // That may be why the caller has chosen an older backup.
            Err(error) if error.is_damage() => observer(Event::Notice(format!(
                "warning: revocations after this backup may be missing: {error}"
            ))),
            Err(error) if error.needs_key() => {
                return Err(Error::LaterRevocations { backup: id, error: Box::new(error) });
            }
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

async fn change(cluster: &Cluster, change: Change) -> Result<Table, Error> {
    let changed = patiently(async || cluster.change_access(change.clone()).await).await;
    changed.map_err(|error: ClientError| Error::Revocations(Box::new(error)))
}
