//! The data directory: one store's, of one format, held by one process.
//!
//! The file `PINION` names the format:
//!
//! | offset | bytes | what |
//! | --- | --- | --- |
//! | 0 | 8 | magic `PINIONKV` |
//! | 8 | 4 | format version of the directory, 1 or 2, little-endian |
//! | 12 | 4 | crc32 of the bytes before, little-endian |
//!
//! Version 2 is that of a store that takes only TLS. It differs in nothing else: it keeps releases
//! without TLS from serving the data to everybody.

use anyhow::{Context, Result, bail};
use pinion_runtime::fs::{self, DirEntry, DirLock};
use std::io;
use std::path::Path;

const MAGIC: &[u8; 8] = b"PINIONKV";
pub(super) const VERSION: u32 = 1;
pub(super) const SECURE_VERSION: u32 = 2;
pub(super) const FORMAT_FILE: &str = "PINION";
const WAY_ON: &str = "If a store has used the directory, copy the file from another store of its \
                      cluster, or from a directory that `pinion init` has made";
const LOCK_FILE: &str = "LOCK";
/// Directories that file systems put at the root of a new volume.
const VOLUME_DIRECTORIES: [&str; 4] = ["lost+found", ".snapshot", ".snapshots", ".zfs"];
/// A start examines the disk with files whose names begin so. A crash can leave them behind.
pub(super) const PROBE_PREFIX: &str = ".probe-";

/// Whether a store has used the directory: it is there, and of this format.
///
/// # Errors
/// When there is something else in it, or another format.
pub async fn is_used(path: &Path) -> Result<bool> {
    let is_there = fs::exists(path).await;
    match is_there.with_context(|| format!("cannot look at {}", path.display()))? {
        true => is_of_this_format(path).await,
        false => Ok(false),
    }
}

/// Whether the store has joined or founded a cluster: it has regions, or knows other stores.
pub(super) async fn is_of_a_member(path: &Path) -> bool {
    fs::exists(&path.join("stores")).await.unwrap_or(false)
        || fs::read_dir(&path.join("regions")).await.is_ok_and(|regions| !regions.is_empty())
}

/// Takes the directory for this process. Makes it if it does not exist, and refuses one that is not
/// a data directory of this format.
pub(crate) async fn open(path: &Path) -> Result<DirLock> {
    let shown = path.display();
    fs::create_dir_all(path)
        .await
        .with_context(|| format!("cannot make the data directory {shown}"))?;
    // Before anything is written: what is not ours stays as it is.
    let _ = is_of_this_format(path).await?;
    let lock = match fs::lock(path.join(LOCK_FILE)).await {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => bail!(
            "the data directory {shown} is in use by another process: stop that one, or give this \
             store a directory of its own"
        ),
        Err(error) => {
            let advice = super::permissions::advice(path, &error);
            bail!("cannot lock the data directory {shown}: {error}{advice}");
        }
    };
    make_format(path).await?;
    Ok(lock)
}

/// A warning for the operator, if the directory does not survive a power cut.
pub async fn durability_warning(path: &Path) -> Option<String> {
    fs::is_in_memory(path).await.ok()?.then(|| {
        format!(
            "the data directory {} is on tmpfs or ramfs, which is memory: nothing there survives a \
             power cut or a reboot",
            path.display()
        )
    })
}

/// Takes the directory of a stopped store for looking at it; nothing in it is changed but the lock.
pub async fn open_to_look(path: &Path) -> Result<DirLock> {
    let (shown, file) = (path.display(), path.join(FORMAT_FILE));
    if !fs::exists(&file).await.with_context(|| format!("cannot look at {shown}"))? {
        bail!("{shown} has no file {FORMAT_FILE}: it is not a data directory of Pinion. {WAY_ON}");
    }
    check_file(&file).await?;
    match fs::lock(path.join(LOCK_FILE)).await {
        Ok(lock) => Ok(lock),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            bail!(
                "the data directory {shown} is in use by another process: stop it before looking \
                 at its files"
            )
        }
        Err(error) => Err(error).with_context(|| format!("cannot lock the data directory {shown}")),
    }
}

/// Makes an empty directory one of this format.
async fn make_format(path: &Path) -> Result<()> {
    if is_of_this_format(path).await? {
        return Ok(());
    }
    sync_ancestors(path).await?;
    let file = path.join(FORMAT_FILE);
    fs::write_atomically(&file, &format_file(VERSION))
        .await
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Makes the directory's name durable, and the names above it. Any of them may be new: made by this
/// process, by one that was killed, or by the operator a moment ago.
async fn sync_ancestors(path: &Path) -> Result<()> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem, Unsupported};
    let path =
        std::path::absolute(path).with_context(|| format!("cannot look at {}", path.display()))?;
    for ancestor in path.ancestors().skip(1) {
        let synced = fs::sync_dir(ancestor).await.or_else(|error| match error.kind() {
            // The store may not read the directory, or its file system has no sync.
            PermissionDenied | InvalidInput | ReadOnlyFilesystem | Unsupported => Ok(()),
            _ => Err(error),
        });
        synced.with_context(|| format!("cannot sync the directory {}", ancestor.display()))?;
    }
    Ok(())
}

/// Whether the directory is of this format; `false` when it is empty.
async fn is_of_this_format(path: &Path) -> Result<bool> {
    let shown = path.display();
    let file = path.join(FORMAT_FILE);
    if fs::exists(&file).await.with_context(|| format!("cannot look at {shown}"))? {
        check_file(&file).await?;
        return Ok(true);
    }
    let entries = fs::read_dir(path).await.with_context(|| format!("cannot list {shown}"))?;
    if let Some(other) = entries.iter().find(|entry| is_foreign(entry)) {
        bail!(
            "{shown} holds {:?} but no file {FORMAT_FILE}: it is not a data directory of Pinion. \
             {WAY_ON}",
            other.name
        );
    }
    Ok(false)
}

/// Whether neither the file system nor an interrupted first start has made this entry.
fn is_foreign(entry: &DirEntry) -> bool {
    let name = entry.name.as_str();
    let ours = name == LOCK_FILE || name.starts_with(FORMAT_FILE) || name.starts_with(PROBE_PREFIX);
    !(ours
        || name == crate::certs::IN_DATA_DIR
        || entry.is_dir && VOLUME_DIRECTORIES.contains(&name))
}

async fn check_file(file: &Path) -> Result<()> {
    let bytes = fs::read(file).await.with_context(|| format!("cannot read {}", file.display()))?;
    check(&bytes).with_context(|| format!("{}", file.display()))
}

pub(super) fn format_file(version: u32) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    bytes
}

/// Whether these bytes of the file `PINION` are those of a store that takes only TLS. `None` if
/// they are damaged.
pub fn is_secure_format(bytes: &[u8]) -> Option<bool> {
    check(bytes).ok().map(|()| word(bytes, 8) == Some(SECURE_VERSION))
}

fn check(bytes: &[u8]) -> Result<()> {
    let (Some(magic), Some(version), Some(checksum)) =
        (bytes.get(..8), word(bytes, 8), word(bytes, 12))
    else {
        bail!(
            "the file is {} bytes, not 16: the directory is not Pinion's, or it is damaged. \
             {WAY_ON}",
            bytes.len()
        );
    };
    if magic != MAGIC {
        bail!(
            "the file does not begin with {}: the directory is not Pinion's. {WAY_ON}",
            MAGIC.escape_ascii()
        );
    }
    if checksum != crc32fast::hash(&bytes[..12]) {
        bail!("the checksum does not match: the file is damaged. {WAY_ON}");
    }
    if ![VERSION, SECURE_VERSION].contains(&version) {
        bail!(
            "the directory is of format {version}, and this program knows formats {VERSION} and \
             {SECURE_VERSION}: use the program that made it"
        );
    }
    Ok(())
}

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::sim;
    use pinion_types::CoreId;

    #[test]
    fn a_new_directory_and_its_new_parents_survive_a_power_cut() {
        let path = Path::new("/var/pinion/store");
        for seed in 0..20 {
            sim::run(sim::Config::new(seed), |simulation| {
                let host = simulation.add_host("store");
                let opened = host.spawn_core(CoreId(0), async { open(path).await.map(drop) });
                simulation.block_on(opened).unwrap().unwrap();
                host.crash();
                host.start();
                let is_used = simulation.block_on(host.spawn_core(CoreId(0), is_used(path)));
                assert!(is_used.unwrap().unwrap(), "seed {seed}");
            });
        }
    }

    #[test]
    fn entries_of_a_new_volume_or_an_interrupted_start_are_not_foreign() {
        let foreign =
            |name: &str, is_dir| is_foreign(&DirEntry { name: name.into(), is_dir, len: 0 });
        assert!(!foreign("lost+found", true) && !foreign(".snapshot", true));
        assert!(!foreign(".probe-1f", false) && !foreign("PINION.new", false));
        assert!(foreign("lost+found", false) && foreign(".git", true) && foreign("cores", true));
    }

    #[test]
    fn a_format_file_is_checked_to_the_byte() {
        let whole = format_file(VERSION);
        check(&whole).unwrap();
        for position in 0..whole.len() {
            let mut changed = whole.clone();
            changed[position] ^= 1;
            assert!(check(&changed).is_err(), "byte {position}");
            assert!(check(&whole[..position]).is_err(), "{position} bytes");
        }
    }

    #[test]
    fn another_version_says_so() {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&7u32.to_le_bytes());
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        assert!(check(&bytes).unwrap_err().to_string().contains("format 7"));
    }
}
