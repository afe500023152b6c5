//! btrfs writes a changed block to a new location, so an overwrite fails on a full disk. The
//! attribute `NOCOW` (`chattr +C`) turns that off for a file, and with it the file system's
//! checksums.

use rustix::fs::{FsWord, IFlags, fstatfs, ioctl_getflags, ioctl_setflags};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const MAGIC: FsWord = 0x9123_683e;
/// `BTRFS_IOC_FS_INFO`, and its argument, whose second field is the number of devices.
const FS_INFO: Opcode = opcode::read::<FsInfo>(0x94, 31);
type FsInfo = [u64; 128];
/// `FS_COMPR_FL` and `FS_NOCOMP_FL`, beside which btrfs refuses `NOCOW`.
const COMPRESSION: IFlags = IFlags::COMPRESSED.union(IFlags::from_bits_retain(0x400));

/// Whether the kernel has refused the attribute for an empty file, as on a zoned device.
static WAS_REFUSED: AtomicBool = AtomicBool::new(false);

/// Whether a file is on a btrfs.
pub fn is_on_btrfs(file: BorrowedFd<'_>) -> bool {
    fstatfs(file).is_ok_and(|found| found.f_type == MAGIC)
}

/// See [`crate::fs::avoid_copy_on_write`]. A btrfs of several devices is left alone: it needs its
/// checksums to find the right mirror after a power cut.
pub(super) fn avoid_copy_on_write(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    if !is_on_btrfs(file.as_fd()) || device_count(&file)? != 1 {
        return Ok(false);
    }
    let flags = ioctl_getflags(&file)?;
    if flags.contains(IFlags::NOCOW) {
        return Ok(false);
    }
    if file.metadata()?.len() > 0 {
        return Ok(!WAS_REFUSED.load(Ordering::Relaxed));
    }
    if let Err(error) = set_no_copy_on_write(&file, flags)
        && !WAS_REFUSED.swap(true, Ordering::Relaxed)
    {
        log::warn!("{} needs free space for each write: chattr +C fails: {error}", path.display());
    }
    Ok(false)
}

fn set_no_copy_on_write(file: &File, flags: IFlags) -> io::Result<()> {
    if flags.intersects(COMPRESSION) {
        ioctl_setflags(file, flags - COMPRESSION)?;
    }
    Ok(ioctl_setflags(file, (flags - COMPRESSION) | IFlags::NOCOW)?)
}

fn device_count(file: &File) -> io::Result<u64> {
    let mut info: FsInfo = [0; 128];
    // SAFETY: the request reads and writes 1,024 bytes, and any bytes are valid in the array.
    unsafe { ioctl(file, Updater::<FS_INFO, FsInfo>::new(&mut info)) }?;
    Ok(info[1])
}
