//! The watch of the small files that a start needs, or that keep a second store out.
//!
//! A file is read only after it has changed. The store makes the other small files again by itself.

use crate::core::Core;
use crate::records::log_positions::LogPositions;
use pinion_engine::{Error, Inspection};
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, DirLock, FileId, Stat};
use std::io;
use std::path::Path;

/// Each of these ends with the checksum of its other bytes.
const CHECKED: [&str; 3] = ["PINION", "stores", POSITIONS];
const POSITIONS: &str = "positions";
const LOCK: &str = "LOCK";
/// Bytes of such a file at most. A larger one is not read.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Default)]
pub(super) struct SmallFiles {
    /// What each file was when it was last found in order.
    seen: [Option<(Stat, Vec<u8>)>; CHECKED.len()],
    /// The lock files that this process holds, and the lock that it has taken last.
    locked: Vec<FileId>,
    lock: Option<DirLock>,
}

impl SmallFiles {
    /// Looks at the files, and writes those again that were there and are gone.
    #[compiled_once(?Send)]
    pub(super) async fn look(&mut self, core: &Core, look: &Inspection<'_>) -> Result<(), Error> {
        let data_dir = &core.engine().options().data_dir;
        let paths: Vec<_> = CHECKED.iter().chain([&LOCK]).map(|name| data_dir.join(name)).collect();
        let named = fs::stat_all(paths.clone()).await.map_err(|it| Error::io(data_dir, it))?;
        for (index, (path, named)) in paths.iter().zip(named).enumerate() {
            let kept = match self.seen.get_mut(index) {
                Some(seen) => keep_file(core, path, named, seen, look).await,
                None => self.keep_lock(path, named, look).await,
            };
            kept.map_err(|source| Error::io(path, source))?;
        }
        Ok(())
    }

    /// A lock on a file without a name keeps nobody out.
    async fn keep_lock(
        &mut self,
        path: &Path,
        named: Option<Stat>,
        look: &Inspection<'_>,
    ) -> io::Result<()> {
        let mut id = named.map(|named| named.id);
        if id.is_some_and(|id| self.locked.contains(&id)) {
            return Ok(());
        }
        if !self.locked.is_empty() {
            look.report(path, "was removed or replaced");
            self.lock = Some(fs::lock(path).await?);
            self.locked.truncate(1);
            id = fs::stat_all(vec![path.to_owned()]).await?[0].map(|named| named.id);
        }
        self.locked.extend(id);
        Ok(())
    }
}

async fn keep_file(
    core: &Core,
    path: &Path,
    named: Option<Stat>,
    seen: &mut Option<(Stat, Vec<u8>)>,
    look: &Inspection<'_>,
) -> io::Result<()> {
    if named == seen.as_ref().map(|(stat, _)| *stat) {
        return Ok(());
    }
    let is_positions = path.ends_with(POSITIONS);
    if let Some(named) = named.filter(|named| named.len <= FILE_BYTES_MAX) {
        let bytes = fs::read(path).await?;
        if has_checksum(&bytes) && (!is_positions || is_of_this_incarnation(core, &bytes)) {
            *seen = Some((named, bytes));
            return Ok(());
        }
    }
    let Some((_, bytes)) = seen else { return Ok(()) };
    look.report(path, "is missing, damaged or outdated");
    if !is_positions {
        return fs::write_atomically(path, bytes).await;
    }
    let positions = core.repair().positions();
    positions.update(|_| true);
    positions.save(async |kept| fs::write_atomically(path, &kept.encode()).await).await
}

fn has_checksum(bytes: &[u8]) -> bool {
    let parts = bytes.split_last_chunk().filter(|(body, _)| !body.is_empty());
    parts.is_some_and(|(body, sum)| crc32fast::hash(body) == u32::from_le_bytes(*sum))
}

fn is_of_this_incarnation(core: &Core, bytes: &[u8]) -> bool {
    let incarnation = |positions: &LogPositions| {
        positions.incarnations.list.last().map(|incarnation| incarnation.id)
    };
    LogPositions::decode(bytes)
        .is_some_and(|it| incarnation(&it) == incarnation(&core.repair().positions().get()))
}
