//! A backup as one tar archive, whose last file is the manifest. Unpacked, it is a directory like
//! any other destination. It is read in place: no file of it is ever written to a disk by its name.
//!
//! An archive that `tar` has made of a whole destination is read too, under whatever path.
#![expect(clippy::disallowed_types, reason = "the files are real, and have their own threads")]

use super::threads::{self, Blocking, read_range};
use super::{Destination, failed};
use crate::format::changes::FOLDER;
use crate::format::names::{MANIFEST, has_backup_name};
use crate::{BackupId, Error, FormatError};
use bytes::Bytes;
use pinion_types::cold_sort::ColdCollect as _;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::path::Path;

const BLOCK_BYTES: usize = 512;
const STANDARD_INPUT: &str = "standard input";

struct ArchiveWriter(File);

struct ArchiveReader {
    name: String,
    archive: File,
    /// The byte range of each file in the archive.
    files: BTreeMap<String, Range<u64>>,
    /// Sentences about what is not read.
    passed_over: Vec<String>,
}

/// What an archive has, by the paths in it.
#[derive(Default)]
struct Contents {
    files: BTreeMap<String, Range<u64>>,
    /// The entries that are neither files nor folders.
    others: Vec<String>,
    /// Where the last entry ends.
    end: u64,
}

pub(super) fn standard_output() -> io::Result<Destination> {
    threads::start(ArchiveWriter(io::stdout().as_fd().try_clone_to_owned()?.into()))
}

pub(super) fn standard_input() -> Result<Destination, Error> {
    let input = io::stdin().as_fd().try_clone_to_owned().map_err(failed("read", STANDARD_INPUT))?;
    read(input.into(), STANDARD_INPUT)
}

pub(super) fn open(path: &Path) -> Result<Destination, Error> {
    read(File::open(path).map_err(failed("open", path.display()))?, &path.display().to_string())
}

fn read(mut archive: File, name: &str) -> Result<Destination, Error> {
    let is_file = archive.metadata().map_err(failed("read", name))?.is_file();
    if !is_file || archive.stream_position().is_ok_and(|position| position > 0) {
        let what = format!("{name} to a temporary file in {}", std::env::temp_dir().display());
        archive = spool(archive).map_err(failed("copy", what))?;
    }
    let wrong = |error| Error::Format { file: name.to_owned(), error };
    let len = archive.metadata().map_err(failed("read", name))?.len();
    let mut contents = Contents::default();
    // The library's message would quote the bytes of a file that is no archive.
    let is_read = contents.find(&archive).is_ok();
    let files = &contents.files;
    if !is_read && files.is_empty() {
        return Err(wrong(FormatError::invalid("it is not the tar archive of a backup")));
    }
    let has_manifest = files.keys().any(|path| path.ends_with(MANIFEST));
    if !has_manifest || files.values().any(|extent| extent.end > len) {
        let why = "it has no whole manifest, so it is cut short or damaged";
        return Err(wrong(FormatError::invalid(why)));
    }
    let (root, mut passed_over) = (contents.root(name)?, Vec::new());
    // An archive ends with blocks of zeros.
    if !is_read || len <= contents.end.next_multiple_of(BLOCK_BYTES as u64) {
        passed_over.push(format!(
            "{name} is cut short or damaged after byte {}: it may have had later backups",
            contents.end
        ));
    }
    passed_over.extend(contents.beside(&root).map(|it| format!("{it} in {name} is not read")));
    let files = contents.files.into_iter();
    let files = files.filter_map(|(path, at)| Some((path.strip_prefix(&root)?.to_owned(), at)));
    let reader =
        ArchiveReader { name: name.to_owned(), archive, files: files.collect(), passed_over };
    threads::start(reader).map_err(failed("read", name))
}

fn spool(mut input: File) -> io::Result<File> {
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut input, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

impl Contents {
    fn find(&mut self, archive: &File) -> io::Result<()> {
        let mut archive = tar::Archive::new(archive);
        // This reads on where one archive was appended to another.
        archive.set_ignore_zeros(true);
        for entry in archive.entries_with_seek()? {
            let entry = entry?;
            let (path, kind) = (plain_path(&entry.path_bytes()), entry.header().entry_type());
            let start = entry.raw_file_position();
            self.end = start.saturating_add(entry.size());
            let target = entry.link_name_bytes().filter(|_| kind.is_hard_link());
            let linked = target.and_then(|target| self.files.get(&plain_path(&target)).cloned());
            match linked.or(kind.is_file().then_some(start..self.end)) {
                Some(extent) => drop(self.files.insert(path, extent)),
                None if kind.is_dir() => {}
                None => self.others.push(path),
            }
        }
        Ok(())
    }

    /// The folder of the destination, with its last `/`: the uppermost one that has backups.
    fn root(&self, name: &str) -> Result<String, Error> {
        let depth = |root: &str| root.matches('/').count();
        let roots: BTreeSet<_> = self.files.keys().filter_map(|path| root_of(path)).cold_collect();
        let least = roots.iter().map(|root| depth(root)).min();
        let roots: Vec<_> = roots.into_iter().filter(|root| Some(depth(root)) == least).collect();
        match roots[..] {
            [] => Ok(String::new()),
            [root] => Ok(root.to_owned()),
            [first, second, ..] => {
                let why = format!("it has backups in {first} and in {second}: unpack one of them");
                Err(Error::Format { file: name.to_owned(), error: FormatError::Invalid(why) })
            }
        }
    }

    /// The paths of backups and of changes that are not directly in the root, or are no files.
    fn beside(&self, root: &str) -> impl Iterator<Item = &str> {
        let folders = self.files.keys().filter_map(|path| {
            let (folder, file) = path.rsplit_once('/')?;
            let (parent, name) = split_last(folder);
            let is_ours = file == MANIFEST || name == FOLDER || has_backup_name(name);
            (is_ours && parent != root).then_some(folder)
        });
        let is_ours = |path: &&str| has_backup_name(path) || path.split('/').any(|it| it == FOLDER);
        let others = self.others.iter().map(String::as_str).filter(is_ours);
        folders.chain(others).cold_collect::<BTreeSet<_>>().into_iter()
    }
}

/// A path without empty parts and without `.`.
fn plain_path(bytes: &[u8]) -> String {
    let path = String::from_utf8_lossy(bytes);
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>().join("/")
}

/// Divides a path after its last `/`.
fn split_last(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

/// The destination's folder, if this is the path of a backup's file.
fn root_of(path: &str) -> Option<&str> {
    let (root, folder) = split_last(path.rsplit_once('/')?.0);
    folder.parse::<BackupId>().is_ok().then_some(root)
}

impl Blocking for ArchiveWriter {
    const IS_STREAM: bool = true;

    fn locate(&self, path: &str) -> String {
        if path.is_empty() {
            "standard output".into()
        } else {
            format!("{path} to standard output")
        }
    }

    fn put(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_ustar();
        header.set_path(path)?;
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(pinion_runtime::wall_clock().as_secs());
        header.set_cksum();
        let is_last = path.ends_with(MANIFEST);
        let padding = bytes.len().next_multiple_of(BLOCK_BYTES) - bytes.len();
        let zeros = vec![0; padding + if is_last { 2 * BLOCK_BYTES } else { 0 }];
        for piece in [header.as_bytes(), bytes, &zeros] {
            (&self.0).write_all(piece)?;
        }
        if is_last && self.0.metadata()?.is_file() { self.0.sync_all() } else { Ok(()) }
    }
}

impl Blocking for ArchiveReader {
    fn locate(&self, path: &str) -> String {
        if path.is_empty() { self.name.clone() } else { format!("{path} in {}", self.name) }
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let extent = self.files.get(path).ok_or(io::ErrorKind::NotFound)?;
        let range = range.unwrap_or(0..u64::MAX);
        let within = |offset: u64| extent.start.saturating_add(offset).min(extent.end);
        read_range(&self.archive, within(range.start)..within(range.end))
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let folders = self.files.keys().filter_map(|path| Some(path.split_once('/')?.0));
        Ok(folders.cold_collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let file = |(path, extent): (&String, &Range<u64>)| {
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
            (parent == folder).then(|| (name.to_owned(), extent.end - extent.start))
        };
        Ok(self.files.iter().filter_map(file).collect())
    }

    fn passed_over(&self) -> Vec<String> {
        self.passed_over.clone()
    }
}
