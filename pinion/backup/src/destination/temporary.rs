//! One file without a name in `TMPDIR`. Each write is appended to it, whatever its path.
#![expect(clippy::disallowed_types, reason = "the file is real, and has its own thread")]

use super::threads::{self, Blocking, read_range};
use super::{Destination, failed};
use crate::Error;
use bytes::Bytes;
use std::fs::File;
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::ops::Range;

struct Temporary(File);

pub(super) fn open() -> Result<Destination, Error> {
    let opened = tempfile::tempfile().and_then(|file| threads::start(Temporary(file)));
    opened.map_err(failed("make", name()))
}

fn name() -> String {
    format!("a temporary file in {} (TMPDIR)", std::env::temp_dir().display())
}

impl Blocking for Temporary {
    fn locate(&self, _path: &str) -> String {
        name()
    }

    fn put(&self, _path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut file = &self.0;
        file.seek(SeekFrom::End(0))?;
        file.write_all(bytes)
    }

    fn get(&self, _path: &str, range: Option<Range<u64>>) -> io::Result<Bytes> {
        read_range(&self.0, range.unwrap_or(0..u64::MAX))
    }
}
