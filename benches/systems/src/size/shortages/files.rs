//! Disks that are small or slow, and files that are damaged.

use crate::{shell, stores};
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Bytes of a disk of its own: a store's log, its reserve and some tables.
const DISK_BYTES: u64 = 1 << 30;
/// What a slow disk does, in bits a second.
const SLOW_BITS: &str = "8M";

/// An ext4 that one store has to itself.
pub(super) struct Disk {
    store: usize,
    home: PathBuf,
    /// nbdkit and nbdfuse, if the disk can be made slow.
    device: Option<(Child, Child)>,
}

impl Disk {
    /// A disk that only has little space.
    pub(super) fn small(home: &Path, store: usize) -> Result<Self> {
        Self::made(home, store, false)
    }

    /// A disk that can be made slow.
    pub(super) fn slowable(home: &Path, store: usize) -> Result<Self> {
        Self::made(home, store, true)
    }

    fn made(home: &Path, store: usize, is_slowable: bool) -> Result<Self> {
        let home = home.join(format!("disk-{store}"));
        std::fs::create_dir_all(&home)?;
        let mut image = home.join("image");
        std::fs::File::create(&image)?.set_len(DISK_BYTES)?;
        shell::output(shell::command("mkfs.ext4", ["-q", "-m", "0"]).arg(&image))?;
        let mut disk = Self { store, home, device: None };
        std::fs::create_dir_all(disk.mounted())?;
        if is_slowable {
            image = disk.begin_device(&image)?;
        }
        let mut mount = shell::command("mount", ["-o", "loop"]);
        shell::output(mount.arg(image).arg(disk.mounted()))?;
        Ok(disk)
    }

    /// Puts nbdkit between the image and the loop device; its rate stands in a file.
    fn begin_device(&mut self, image: &Path) -> Result<PathBuf> {
        let (socket, shown) = (self.home.join("socket"), self.home.join("shown"));
        std::fs::create_dir_all(&shown)?;
        std::fs::write(self.rate(), "")?;
        let mut nbdkit = shell::command("nbdkit", ["--foreground", "--filter=rate", "--unix"]);
        nbdkit.arg(&socket).args(["file"]).arg(image);
        nbdkit.arg(format!("rate-file={}", self.rate().display()));
        let nbdkit = nbdkit.stdin(Stdio::null()).spawn().context("nbdkit")?;
        stores::wait("nbdkit serves", || socket.exists())?;
        let file = shown.join("disk");
        let mut nbdfuse = Command::new("nbdfuse");
        let nbdfuse = nbdfuse.arg(&file).arg("--unix").arg(&socket).stdin(Stdio::null()).spawn();
        self.device = Some((nbdkit, nbdfuse.context("nbdfuse")?));
        stores::wait("nbdfuse shows the disk", || file.exists())?;
        Ok(file)
    }

    /// The folder in which the test bed keeps the store's data.
    fn mounted(&self) -> PathBuf {
        self.home.with_file_name(self.store.to_string())
    }

    fn rate(&self) -> PathBuf {
        self.home.join("rate")
    }

    /// Makes the disk slow until what is returned is dropped.
    pub(super) fn slow_down(&self) -> Result<FileChange> {
        std::fs::write(self.rate(), SLOW_BITS)?;
        Ok(FileChange::Written(self.rate()))
    }

    /// Takes all the space that is left until what is returned is dropped.
    pub(super) fn fill(&self) -> Result<FileChange> {
        let ballast = self.mounted().join("ballast");
        let free = shell::output(
            shell::command("df", ["--output=avail", "--block-size=1"]).arg(self.mounted()),
        )?;
        let free: u64 = free.lines().last().context("df says what is free")?.trim().parse()?;
        // The file system needs a little for itself.
        let length = (free / 100 * 99).to_string();
        shell::output(shell::command("fallocate", ["--length", &length]).arg(&ballast))?;
        Ok(FileChange::Made(ballast))
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // The kernel lets go of a killed process's files some time after it is gone.
        let let_go = |program: &str, option: &str, from: &Path| {
            stores::wait("the disk is let go", || {
                shell::succeeds(shell::command(program, [option]).arg(from))
            })
        };
        let mut ended = let_go("umount", "--quiet", &self.mounted());
        if let Some((mut nbdkit, mut nbdfuse)) = self.device.take() {
            ended = ended.and(let_go("fusermount3", "-u", &self.home.join("shown")));
            // They may have ended by themselves.
            let _ = (nbdfuse.kill(), nbdfuse.wait(), nbdkit.kill(), nbdkit.wait());
        }
        if let Err(error) = ended {
            eprintln!("clean up by hand: {error:#}");
        }
    }
}

/// A change of a file that is undone in the end.
pub(super) enum FileChange {
    /// The file was made.
    Made(PathBuf),
    /// The file was empty.
    Written(PathBuf),
}

impl Drop for FileChange {
    fn drop(&mut self) {
        let undone = match self {
            Self::Made(path) => std::fs::remove_file(path),
            Self::Written(path) => std::fs::write(path, ""),
        };
        if let Err(error) = undone {
            eprintln!("{error}");
        }
    }
}

/// Flips a bit in each of the blocks of 4 KiB that have something, but only in one of so many, in
/// the files below a folder whose names end like this.
pub(super) fn flip_bits(folder: &Path, end: &str, one_in: usize) -> Result<()> {
    const BLOCK: usize = 4096;
    /// Behind what stands at the beginning of a block.
    const AT: usize = 200;
    let mut flipped = 0;
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            flip_bits(&path, end, one_in)?;
        } else if path.to_str().is_some_and(|name| name.ends_with(end)) {
            let mut bytes = std::fs::read(&path)?;
            let used = bytes.as_chunks_mut::<BLOCK>().0.iter_mut().filter(|block| block[AT] != 0);
            for block in used.step_by(one_in) {
                block[AT] ^= 0x10;
                flipped += 1;
            }
            std::fs::write(&path, bytes)?;
        }
    }
    if flipped > 0 {
        eprintln!("  {flipped} bits flipped in {}", folder.display());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_are_flipped_in_the_named_files_alone() {
        let home = tempfile::tempdir().unwrap();
        let below = home.path().join("below");
        std::fs::create_dir(&below).unwrap();
        for name in ["a.log", "b.sst"] {
            std::fs::write(below.join(name), vec![1; 3 * 4096]).unwrap();
        }
        flip_bits(home.path(), ".log", 2).unwrap();
        let changed = |name: &str| {
            let bytes = std::fs::read(below.join(name)).unwrap();
            bytes.iter().filter(|byte| **byte != 1).count()
        };
        assert_eq!((changed("a.log"), changed("b.sst")), (2, 0));
    }
}
