//! The properties of the device that holds a file.

use crate::fs::ALIGNMENT;
use rustix::fs::{AtFlags, FsWord, StatxFlags, fstat, major, minor, statx};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};

/// The types of file systems, as statfs(2) gives them. C libraries differ in their integer type.
const TMPFS_MAGIC: FsWord = 0x0102_1994;
const RAMFS_MAGIC: FsWord = 0x8584_58f6;

/// The multiple of which the offsets and lengths of direct reads of `file` must be. The kernel
/// answers from memory, so this does not wait for the disk.
///
/// # Errors
/// When the device's sectors are larger than the blocks that are written.
pub(crate) fn read_alignment(file: BorrowedFd<'_>) -> io::Result<usize> {
    // Linux tells since 6.1. Older kernels and some file systems leave the field 0, and others
    // report a large size that they prefer but do not need.
    let status = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN);
    match status.map(|status| status.stx_dio_offset_align as usize) {
        Ok(bytes @ 1..=ALIGNMENT) => Ok(bytes),
        _ => {
            let device = fstat(file)?.st_dev;
            sector_bytes(&sysfs_directory(major(device), minor(device)))
        }
    }
}

/// The size of a sector of the device with this directory in sysfs; [`ALIGNMENT`] if it has none.
fn sector_bytes(device: &Path) -> io::Result<usize> {
    let read = |name| std::fs::read_to_string(device.join(name)).ok()?.trim().parse().ok();
    // A partition has no queue. Its directory lies in that of its disk.
    match read("queue/logical_block_size").or_else(|| read("../queue/logical_block_size")) {
        None | Some(0) => Ok(ALIGNMENT),
        Some(bytes @ ..=ALIGNMENT) => Ok(bytes),
        Some(bytes) => Err(io::Error::new(
            io::ErrorKind::Unsupported,
            format!("the disk has sectors of {bytes} bytes, and at most {ALIGNMENT} are supported"),
        )),
    }
}

fn sysfs_directory(major: u32, minor: u32) -> PathBuf {
    format!("/sys/dev/block/{major}:{minor}").into()
}

/// Whether `path` is on a tmpfs or a ramfs.
pub(super) fn is_in_memory(path: &Path) -> io::Result<bool> {
    Ok(matches!(rustix::fs::statfs(path)?.f_type, TMPFS_MAGIC | RAMFS_MAGIC))
}

#[cfg(glommio)]
pub(crate) fn is_on_tmpfs(file: BorrowedFd<'_>) -> io::Result<bool> {
    Ok(rustix::fs::fstatfs(file)?.f_type == TMPFS_MAGIC)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_has_the_sectors_of_its_disk() {
        let home = std::env::temp_dir().join(format!("pinion-sysfs-{:x}", crate::random_u64()));
        let (disk, partition) = (home.join("sdb"), home.join("8:17"));
        std::fs::create_dir_all(disk.join("queue")).unwrap();
        std::fs::create_dir(disk.join("sdb1")).unwrap();
        std::os::unix::fs::symlink("sdb/sdb1", &partition).unwrap();
        assert_eq!(sector_bytes(&disk).unwrap(), ALIGNMENT, "the size is unknown");
        for (text, bytes) in [("512\n", Some(512)), ("4096\n", Some(4096)), ("16384\n", None)] {
            std::fs::write(disk.join("queue/logical_block_size"), text).unwrap();
            assert_eq!((sector_bytes(&disk).ok(), sector_bytes(&partition).ok()), (bytes, bytes));
        }
        std::fs::remove_dir_all(home).unwrap();
    }
}
