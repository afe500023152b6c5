//! The files in which a follower keeps the present state of something: the access table, the
//! revocations and the dates. Each is named after a timestamp, and replaces the earlier ones.

use crate::format::changes::FOLDER;
use crate::reader::Reader;
use crate::{Destination, Error, FormatError};
use pinion_types::Timestamp;

/// A kind of these files.
pub(crate) trait Followed: Sized {
    /// The end of their names.
    const SUFFIX: &str;

    fn cluster(&self) -> u64;
    fn encode(&self) -> Vec<u8>;
    fn decode(file: &[u8]) -> Result<Self, FormatError>;
}

/// Like [`newest`], and fails if the file is of another cluster than a backup.
pub(crate) async fn newest_for<F: Followed>(
    Reader { destination, manifest }: Reader<'_>,
    after: Timestamp,
) -> Result<Option<(Timestamp, F)>, Error> {
    match newest::<F>(destination, after).await? {
        Some((time, file)) if file.cluster() != manifest.start.cluster => {
            Err(of_other_cluster::<F>(destination, time))
        }
        found => Ok(found),
    }
}

/// The newest file of a kind with its timestamp, if that is later than `after`.
pub(crate) async fn newest<F: Followed>(
    destination: &Destination,
    after: Timestamp,
) -> Result<Option<(Timestamp, F)>, Error> {
    let mut missed = None;
    while let Some(newest) = times::<F>(destination).await?.into_iter().max()
        && newest > after
    {
        let path = path::<F>(newest);
        let bytes = match destination.get(&path, None).await {
            // The follower has replaced it by a newer one.
            Err(error) if error.is_not_found() && missed.replace(newest) != Some(newest) => {
                continue;
            }
            read => read?,
        };
        let file = F::decode(&bytes).map_err(|why| destination.damaged(&path, why))?;
        return Ok(Some((newest, file)));
    }
    Ok(None)
}

/// Writes a file, and removes the earlier ones of its kind. It may be repeated after a failure.
pub(crate) async fn save<F: Followed>(
    destination: &Destination,
    file: &F,
    now: Timestamp,
) -> Result<(), Error> {
    let there = times::<F>(destination).await?;
    if !there.contains(&now) {
        destination.put(&path::<F>(now), file.encode()).await?;
    }
    for earlier in there.into_iter().filter(|written| *written < now) {
        destination.delete_path(&path::<F>(earlier)).await?;
    }
    Ok(())
}

/// The timestamps of the files of a kind.
pub(crate) async fn times<F: Followed>(destination: &Destination) -> Result<Vec<Timestamp>, Error> {
    Ok(destination.list_folder(FOLDER).await?.iter().filter_map(|it| time_in::<F>(it)).collect())
}

/// The error for a file that does not belong to the backups beside it.
pub(crate) fn of_other_cluster<F: Followed>(destination: &Destination, time: Timestamp) -> Error {
    let why = FormatError::invalid("it is of another cluster than the backup");
    destination.damaged(&path::<F>(time), why)
}

fn path<F: Followed>(written: Timestamp) -> String {
    format!("{FOLDER}/{}", name::<F>(written))
}

fn name<F: Followed>(written: Timestamp) -> String {
    format!("{:020}.{}", written.0, F::SUFFIX)
}

/// The timestamp in a file's name. `None` for any other file.
pub(crate) fn time_in<F: Followed>(file: &str) -> Option<Timestamp> {
    let written = Timestamp(file.split_once('.')?.0.parse().ok()?);
    (name::<F>(written) == file).then_some(written)
}
