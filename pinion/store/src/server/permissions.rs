//! Whether the store may write everywhere in its data directory.
//!
//! A store that once ran as root has left folders and files that its usual user cannot change. It
//! would serve until a flush or a snapshot needs one of them. Tables and other files that are only
//! read, replaced or removed need no permission to write.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "no core runs yet")]

use super::data_dir::PROBE_PREFIX;
use anyhow::{Result, anyhow};
use rustix::fs::{Access, access};
use rustix::process::geteuid;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The folders that a store makes when it needs them.
const ON_DEMAND: [&str; 3] = ["snapshots", "incoming", "merges"];
/// The extensions of unfinished files, which a store may open again for writing. An operator's
/// files may have them too.
const UNFINISHED: [&str; 2] = ["new", "part"];
/// The files without which a store still serves.
const OPTIONAL: [&str; 2] = ["audit.log", "pulse"];
/// The depth of the deepest folder, `cores/N/log`.
const DEPTH_MAX: usize = 3;

/// Checks the folders of the store, and returns them. The data directory is the first.
pub(super) fn check(data_dir: &Path) -> Result<Vec<PathBuf>> {
    warn_of_root(data_dir);
    let refusal = |path: &Path, error: io::Error| {
        anyhow!("cannot write to {}: {error}{}", path.display(), advice(data_dir, &error))
    };
    let (mut checked, mut waiting) = (Vec::new(), vec![(data_dir.to_owned(), 0)]);
    while let Some((folder, depth)) = waiting.pop() {
        if let Err(error) = try_folder(&folder) {
            let is_on_demand = depth == 1 && ON_DEMAND.iter().any(|name| folder.ends_with(name));
            // This removes only an empty folder.
            if is_on_demand && fs::remove_dir(&folder).is_ok() {
                continue;
            }
            return Err(refusal(&folder, error));
        }
        for entry in fs::read_dir(&folder).map_err(|error| refusal(&folder, error))? {
            let path = entry.map_err(|error| refusal(&folder, error))?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            if is_own_folder(&folder, name, depth) && path.is_dir() {
                waiting.push((path, depth + 1));
            } else if OPTIONAL.contains(&name) || is_unfinished(name) {
                if let Err(error) = try_file(&path) {
                    log::warn!("{}", refusal(&path, error));
                }
            } else if depth == DEPTH_MAX && is_segment(name) {
                try_file(&path).map_err(|error| refusal(&path, error))?;
            }
        }
        checked.push(folder);
    }
    Ok(checked)
}

/// What to do about an error in the data directory, to be appended to its message.
pub(super) fn advice(data_dir: &Path, error: &io::Error) -> String {
    match error.kind() {
        ErrorKind::PermissionDenied => format!(
            ". If another user has run the store, give the files back: chown -R {} {}",
            geteuid().as_raw(),
            data_dir.display()
        ),
        ErrorKind::ReadOnlyFilesystem => {
            ". The kernel's log says whether an error of the disk has caused that".to_owned()
        }
        _ => String::new(),
    }
}

fn warn_of_root(data_dir: &Path) {
    let owner = fs::metadata(data_dir).map_or(0, |metadata| metadata.uid());
    if geteuid().is_root() && owner != 0 {
        log::warn!(
            "the store runs as root, but {0} belongs to user {owner}: before that user starts it \
             again, run chown -R {owner} {0}",
            data_dir.display()
        );
    }
}

/// Whether a folder of this name is the store's, if it is within `parent`, which has this depth.
fn is_own_folder(parent: &Path, name: &str, depth: usize) -> bool {
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|it| it.is_ascii_digit());
    match depth {
        0 => name == "cores" || name == "regions" || ON_DEMAND.contains(&name),
        1 if ON_DEMAND.iter().any(|it| parent.ends_with(it)) => name.split('-').all(is_number),
        1 => is_number(name),
        _ => depth < DEPTH_MAX && name == "log",
    }
}

fn is_unfinished(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| UNFINISHED.contains(&extension))
}

fn is_segment(name: &str) -> bool {
    let number = name.strip_suffix(".log").unwrap_or_default();
    number.len() == 16 && number.bytes().all(|it| it.is_ascii_hexdigit())
}

/// access(2) is cheap, but knows nothing of capabilities. So only a real attempt refuses a start.
fn try_folder(folder: &Path) -> io::Result<()> {
    if access(folder, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK).is_ok() {
        return Ok(());
    }
    let probe = folder.join(format!("{PROBE_PREFIX}access"));
    match File::create(&probe) {
        Err(error) if super::probe::is_out_of_space(&error) => Ok(()),
        created => created.and_then(|_| fs::remove_file(probe)),
    }
}

fn try_file(path: &Path) -> io::Result<()> {
    if access(path, Access::READ_OK | Access::WRITE_OK).is_ok() || !path.is_file() {
        return Ok(());
    }
    File::options().read(true).write(true).open(path).map(drop)
}
