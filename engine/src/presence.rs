//! What the watches of the log and of the regions share (decision 0090).

use crate::Error;
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, File, OpenOptions, Stat};
use std::io;
use std::path::{Path, PathBuf};

/// Bytes of a file that are copied at a time.
const COPY_BYTES_MAX: usize = 1 << 20;

/// One look at a core's files.
#[derive(Clone, Copy)]
pub struct Look<'a> {
    /// Whether all files are checked, and not only the next few.
    pub is_thorough: bool,
    /// Whether a log's folder that was moved away is waited for, and not made again.
    pub is_patient: bool,
    /// Is told of each loss before its repair begins.
    pub found: &'a dyn Fn(String),
}

impl Look<'_> {
    /// Tells of a loss. `what` continues a sentence that begins with the path.
    pub fn report(&self, path: &Path, what: &str) {
        (self.found)(format!("{} {what}", path.display()));
    }
}

/// What has become of a file that is open.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Presence {
    There,
    /// Its name is gone, or is another file's. The descriptor has the content.
    Nameless,
    /// Its content is lost.
    Truncated,
}

impl Presence {
    /// Compares an open file that had `len` bytes with what its name stands for.
    pub(crate) fn of(open: Stat, len: u64, named: Option<Stat>) -> Self {
        if open.len < len {
            Self::Truncated
        } else if named.is_some_and(|named| named.id == open.id) {
            Self::There
        } else {
            Self::Nameless
        }
    }

    pub(crate) fn words(self) -> &'static str {
        match self {
            Self::There => "is there",
            Self::Nameless => "was removed or replaced",
            Self::Truncated => "was truncated or overwritten",
        }
    }
}

/// [`fs::stat_all`], without a job for no names.
#[compiled_once(?Send)]
pub(crate) async fn stat_all(paths: Vec<PathBuf>) -> Result<Vec<Option<Stat>>, Error> {
    let Some(first) = paths.first().cloned() else { return Ok(Vec::new()) };
    fs::stat_all(paths).await.map_err(|source| Error::io(&first, source))
}

/// Makes a folder of the data directory again if it is missing. It must be on `device`, where it
/// was: a folder may have a volume of its own, which may be unmounted.
#[compiled_once(?Send)]
pub(crate) async fn make_folder(data_dir: &Path, folder: &Path, device: u64) -> Result<(), Error> {
    let above = folder.ancestors().take_while(|path| path.starts_with(data_dir));
    let nearest = stat_all(above.map(Path::to_owned).collect()).await?.into_iter().flatten().next();
    if nearest.is_none_or(|nearest| nearest.id.device != device) {
        let cause = format!("{} is not on its volume any more", folder.display());
        return Err(Error::FilesLost { cause });
    }
    let within = folder.strip_prefix(data_dir).unwrap_or(folder);
    fs::create_dir_durably(data_dir, within).await.map_err(|source| Error::io(folder, source))
}

/// Copies an open file to `path`, durably, by way of a provisional name in the same folder. The
/// file then stands for the copy, which is opened with `writable` if it is a segment.
#[compiled_once(?Send)]
pub(crate) async fn copy_back(
    file: &File,
    path: &Path,
    provisional: &str,
    writable: Option<OpenOptions>,
) -> io::Result<()> {
    let provisional = path.with_file_name(provisional);
    if let Err(error) = copy(file, &provisional, writable.is_some()).await {
        // A part of a copy takes room. It may not exist; ignore the error.
        let _ = fs::remove_file(&provisional).await;
        return Err(error);
    }
    let copy = writable.unwrap_or_else(OpenOptions::read).open(&provisional).await?;
    fs::rename(&provisional, path).await?;
    fs::sync_dir(path.parent().unwrap_or(path)).await?;
    file.switch_to(copy).await
}

async fn copy(from: &File, path: &Path, is_overwritten: bool) -> io::Result<()> {
    let (len, _hurry) = (from.stat()?.len, fs::Hurry::begin());
    let to = fs::create_provisional(path).await?;
    if is_overwritten {
        fs::avoid_copy_on_write(path).await;
    }
    to.allocate(len).await?;
    for offset in (0..len).step_by(COPY_BYTES_MAX) {
        let wanted = usize::try_from(len - offset).unwrap_or(usize::MAX).min(COPY_BYTES_MAX);
        let bytes = from.read_at(offset, wanted).await?;
        if bytes.len() < wanted {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut buffer = Buffer::zeroed(wanted.next_multiple_of(ALIGNMENT));
        buffer[..wanted].copy_from_slice(&bytes);
        to.write_at(buffer, offset).await?;
    }
    to.set_len(len).await?;
    to.sync_data().await
}
