//! Temporary files for bytes that do not fit in memory. They have no names, so they go away with
//! the process, however it ends.

use crate::{Destination, Error};
use bytes::Bytes;
use std::ops::Range;

/// A file takes nothing more at this size, so that its room is freed once its pieces are dropped.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// Writes pieces. The first one opens a file, which the simulator cannot do.
#[derive(Default)]
pub(crate) struct Spool {
    /// The open file, and its size.
    file: Option<(Destination, u64)>,
}

/// Bytes in a temporary file.
pub(crate) struct Spooled {
    file: Destination,
    range: Range<u64>,
}

impl Spool {
    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<Spooled, Error> {
        // After a failure the file's size is unknown, so the next piece gets a new one.
        let (file, start) = match self.file.take().filter(|(_, size)| *size < FILE_BYTES_MAX) {
            Some(open) => open,
            None => (Destination::temporary()?, 0),
        };
        let end = start + bytes.len() as u64;
        file.put("", bytes).await?;
        self.file = Some((file.clone(), end));
        Ok(Spooled { file, range: start..end })
    }
}

impl Spooled {
    /// Reads the bytes back, and gives them to a function that checks them.
    pub(crate) async fn read<T>(
        &self,
        decode: impl FnOnce(&[u8]) -> Result<T, crate::FormatError>,
    ) -> Result<T, Error> {
        let bytes = self.file.get("", Some(self.range.clone())).await?;
        decode(&bytes).map_err(|why| self.file.damaged("", why))
    }
}
