//! How both real backends open a file.

use crate::fs::OpenOptions;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::Errno;
use std::io;
use std::os::fd::BorrowedFd;

/// The permissions of a new file, before the umask.
pub(crate) const MODE: u32 = 0o666;

/// The flags of open(2). An open that refuses O_DIRECT has created the file already, so
/// [`try_direct_io`] sets that flag afterwards.
pub(crate) fn open_flags(options: OpenOptions) -> OFlags {
    let mut flags = OFlags::CLOEXEC;
    flags.set(if options.read { OFlags::RDWR } else { OFlags::WRONLY }, options.write);
    flags.set(OFlags::CREATE, options.create || options.create_new);
    flags.set(OFlags::EXCL, options.create_new);
    flags.set(OFlags::TRUNC, options.truncate);
    // rustix's own constant of this name is O_SYNC.
    let data_sync = OFlags::from_bits_retain(libc::O_DSYNC.cast_unsigned());
    flags.set(data_sync, options.data_sync);
    flags
}

/// Turns direct I/O on. Returns whether the file system has it.
pub(crate) fn try_direct_io(file: BorrowedFd<'_>) -> io::Result<bool> {
    match fcntl_setfl(file, fcntl_getfl(file)? | OFlags::DIRECT) {
        Ok(()) => Ok(true),
        Err(Errno::INVAL) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether fallocate(2) has failed because the file system or a sandbox does not offer it.
pub(crate) fn lacks_fallocate(error: &io::Error) -> bool {
    use libc::{EINVAL, ENOSYS, EOPNOTSUPP, EPERM};
    matches!(error.raw_os_error(), Some(EOPNOTSUPP | ENOSYS | EINVAL | EPERM))
}
