//! Gives tables a name in another directory: a hard link, or a copy where there can be no link.
//!
//! A copy is written as `copy.tmp`, synced and then renamed, so a table's name never has a part of
//! it. The caller syncs the directory, as after a link. Only one step at a time adds tables to a
//! directory in this way. Open tables are recognised by their content and not by their inode, so a
//! copy shares the cache with its source as a link does.

use crate::error::is_unreadable;
use crate::manifest::TableRef;
use pinion_runtime::compiled_once;
use pinion_runtime::fs::{self, ALIGNMENT, Buffer, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::path::Path;

/// The name of a copy that is not complete.
pub(crate) const UNFINISHED_COPY: &str = "copy.tmp";
/// Bytes that are copied at a time.
const CHUNK_BYTES: usize = 512 << 10;

/// Links the tables of one step into one directory.
pub(crate) struct Linker {
    /// Bytes of the tables that have no new name yet.
    remaining_bytes: u64,
    has_copied: bool,
}

impl Linker {
    pub(crate) fn new(tables: &[TableRef]) -> Self {
        Self { remaining_bytes: file_bytes(tables), has_copied: false }
    }

    /// Gives `table`, which is at `from`, the name `to`. The first copy begins only if the disk has
    /// room for all remaining tables. A step that waits for room would otherwise fill the disk with
    /// each attempt.
    #[compiled_once(?Send)]
    pub(crate) async fn link(
        &mut self,
        table: &TableRef,
        from: &Path,
        to: &Path,
    ) -> io::Result<()> {
        let bytes = self.remaining_bytes;
        self.remaining_bytes = bytes.saturating_sub(table.meta.file_len);
        let refusal = match fs::hard_link(from, to).await {
            Err(error) if fs::is_link_refusal(&error) => error,
            linked => return linked,
        };
        let directory = to.parent().unwrap_or(to);
        if !std::mem::replace(&mut self.has_copied, true) {
            if fs::available_bytes(directory).await? < bytes {
                let text = format!("copies of tables need {bytes} bytes, as links fail: {refusal}");
                return Err(io::Error::new(ErrorKind::StorageFull, text));
            }
            log::info!("copying tables to {}, as a link fails: {refusal}", directory.display());
        }
        let unfinished = directory.join(UNFINISHED_COPY);
        if let Err(error) = copy(from, &unfinished).await {
            // The file may not exist; ignore the error.
            drop(fs::remove_file(&unfinished).await);
            return Err(error);
        }
        fs::rename(&unfinished, to).await
    }
}

/// The length of the tables' files together.
pub(crate) fn file_bytes(tables: &[TableRef]) -> u64 {
    tables.iter().fold(0, |sum, table| sum.saturating_add(table.meta.file_len))
}

/// Makes a durable copy of a file.
async fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let source = OpenOptions::read().open(from).await?;
    let len = source.len().await?;
    // A write of an abandoned attempt may still be under way, so its file is not used again.
    match fs::remove_file(to).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    let target = OpenOptions::write().create_new().open(to).await?;
    for offset in (0..len).step_by(CHUNK_BYTES) {
        let count = usize::try_from(len - offset).unwrap_or(usize::MAX).min(CHUNK_BYTES);
        let mut chunk = Buffer::zeroed(count.next_multiple_of(ALIGNMENT));
        match read(&source, offset, &mut chunk[..count]).await {
            Err(error) if is_unreadable(&error) => {
                read_blocks(&source, from, offset, &mut chunk[..count]).await?;
            }
            done => done?,
        }
        target.write_at(chunk, offset).await?;
    }
    target.set_len(len).await?;
    target.sync_data().await
}

/// Reads block by block, and leaves the zeros where the disk fails again. The copy then has the
/// damage of its source, as a link would, and its checksums show that.
async fn read_blocks(source: &File, path: &Path, offset: u64, into: &mut [u8]) -> io::Result<()> {
    for (block, offset) in into.chunks_mut(ALIGNMENT).zip((offset..).step_by(ALIGNMENT)) {
        match read(source, offset, block).await {
            Err(error) if is_unreadable(&error) => {
                log::error!(
                    "{}: its copy lacks the block at byte {offset}: {error}",
                    path.display()
                );
            }
            done => done?,
        }
    }
    Ok(())
}

async fn read(source: &File, offset: u64, into: &mut [u8]) -> io::Result<()> {
    let bytes = source.read_at(offset, into.len()).await?;
    if bytes.len() != into.len() {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    into.copy_from_slice(&bytes);
    Ok(())
}
