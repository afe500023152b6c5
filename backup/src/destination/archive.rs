//! A backup as one tar archive, whose last file is the manifest. Unpacked, it is a directory like
//! any other destination. It is read in place: no file of it is ever written to a disk by its name.
#![expect(clippy::disallowed_types, reason = "the files are real, and have their own threads")]

use super::threads::{self, Blocking, read_range};
use super::{Destination, failed};
use crate::format::names::MANIFEST;
use crate::{Error, FormatError};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::ops::Range;
use std::os::fd::AsFd as _;
use std::path::Path;

const BLOCK_BYTES: usize = 512;
const STANDARD_INPUT: &str = "standard input";

struct Writer(File);

struct Reader {
    name: String,
    archive: File,
    /// The place of each file in the archive.
    files: BTreeMap<String, Range<u64>>,
}

pub(super) fn standard_output() -> io::Result<Destination> {
    threads::start(Writer(io::stdout().as_fd().try_clone_to_owned()?.into()))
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
    let mut files = BTreeMap::new();
    // The library's message would quote the bytes of a file that is no archive.
    let is_read = find_files(&archive, &mut files).is_ok();
    if !is_read && files.is_empty() {
        return Err(wrong(FormatError::invalid("it is not the tar archive of a backup")));
    }
    let has_manifest = files.keys().any(|path| path.ends_with(MANIFEST));
    if !has_manifest || files.values().any(|place| place.end > len) {
        let why = "it has no whole manifest, so it is cut short or damaged";
        return Err(wrong(FormatError::invalid(why)));
    }
    threads::start(Reader { name: name.to_owned(), archive, files }).map_err(failed("read", name))
}

fn spool(mut input: File) -> io::Result<File> {
    let mut copy = tempfile::tempfile()?;
    io::copy(&mut input, &mut copy)?;
    copy.rewind()?;
    Ok(copy)
}

fn find_files(archive: &File, files: &mut BTreeMap<String, Range<u64>>) -> io::Result<()> {
    for entry in tar::Archive::new(archive).entries_with_seek()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() {
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let start = entry.raw_file_position();
            let place = start..start.saturating_add(entry.size());
            files.insert(path.trim_start_matches("./").to_owned(), place);
        }
    }
    Ok(())
}

impl Blocking for Writer {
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

impl Blocking for Reader {
    fn locate(&self, path: &str) -> String {
        if path.is_empty() { self.name.clone() } else { format!("{path} in {}", self.name) }
    }

    fn get(&self, path: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        let place = self.files.get(path).ok_or(io::ErrorKind::NotFound)?;
        let range = range.unwrap_or(0..u64::MAX);
        let within = |offset: u64| place.start.saturating_add(offset).min(place.end);
        read_range(&self.archive, within(range.start)..within(range.end))
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let folders = self.files.keys().filter_map(|path| Some(path.split_once('/')?.0));
        Ok(folders.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect())
    }

    fn list(&self, folder: &str) -> io::Result<Vec<(String, u64)>> {
        let file = |(path, place): (&String, &Range<u64>)| {
            let name = path.strip_prefix(folder)?.strip_prefix('/')?;
            Some((name.to_owned(), place.end - place.start))
        };
        Ok(self.files.iter().filter_map(file).collect())
    }
}
