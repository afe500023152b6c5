//! Reads a segment from front to back, and holds little more of it than one group.

use super::format::{BLOCK, GroupHeader, group_bytes};
use crate::Error;
use pinion_runtime::fs::{File, OpenOptions};
use std::path::Path;

/// Bytes of one read. They are in memory twice until they are copied.
const READ_BYTES: usize = 1 << 20;

/// A part of a segment's file. The offsets that are asked for must not decrease.
pub(super) struct SegmentWindow<'a> {
    path: &'a Path,
    file: File,
    /// Only a short read sets it. A stale length from the file system would hide the log's end.
    file_len: usize,
    /// The offset of `bytes` in the file.
    start: usize,
    bytes: Vec<u8>,
}

impl<'a> SegmentWindow<'a> {
    pub(super) async fn open(path: &'a Path) -> Result<Self, Error> {
        let file =
            OpenOptions::read().open(path).await.map_err(|source| Error::io(path, source))?;
        Ok(Self { path, file, file_len: usize::MAX, start: 0, bytes: Vec::new() })
    }

    /// The bytes from `offset` on: a block, and all of a group of `segment` if one begins there.
    /// They are fewer at the end of the file.
    pub(super) async fn group(&mut self, offset: usize, segment: u64) -> Result<&[u8], Error> {
        let block = self.at_least(offset, BLOCK).await?;
        let is_group = GroupHeader::decode_start(block).is_some_and(|(_, of)| of == segment);
        let header = GroupHeader::decode_unchecked(block).filter(|_| is_group);
        self.at_least(offset, header.map_or(BLOCK, |it| group_bytes(it.body_len as usize))).await
    }

    /// All bytes from `offset` on.
    pub(super) async fn rest(&mut self, offset: usize) -> Result<&[u8], Error> {
        self.at_least(offset, self.file_len).await
    }

    async fn at_least(&mut self, offset: usize, len: usize) -> Result<&[u8], Error> {
        while self.start + self.bytes.len() < offset.saturating_add(len).min(self.file_len) {
            self.bytes.drain(..(offset - self.start).min(self.bytes.len()));
            self.start = offset;
            let from = offset + self.bytes.len();
            let read = self.file.read_at(from as u64, READ_BYTES).await;
            let read = read.map_err(|source| Error::io(self.path, source))?;
            self.bytes.extend_from_slice(&read);
            if read.len() < READ_BYTES {
                self.file_len = from + read.len();
            }
        }
        Ok(self.bytes.get(offset - self.start..).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pinion_runtime::{fs, sim};

    #[test]
    fn a_window_does_not_trust_the_length_of_its_file() {
        let test = async {
            // The files of /proc report a length of 0.
            let mut window = SegmentWindow::open(Path::new("/proc/version")).await.unwrap();
            assert!(window.rest(0).await.unwrap().starts_with(b"Linux"));
        };
        pinion_runtime::executor::Io::Portable.block_on(test).unwrap();
    }

    #[test]
    fn a_window_gives_the_bytes_of_the_file_and_holds_few() {
        let content: Vec<u8> = (0..=250).cycle().take(12 * READ_BYTES + 100).collect();
        sim::run(sim::Config::new(1), |simulation| {
            simulation.block_on(async {
                fs::write_atomically("/segment", &content).await.unwrap();
                let mut window = SegmentWindow::open("/segment".as_ref()).await.unwrap();
                for offset in (BLOCK..content.len() + READ_BYTES).step_by(75 * BLOCK) {
                    let rest = content.get(offset..).unwrap_or_default();
                    let bytes = window.at_least(offset, 100 * BLOCK).await.unwrap();
                    assert!(rest.starts_with(bytes) && bytes.len() >= rest.len().min(100 * BLOCK));
                    assert!(window.bytes.capacity() <= 2 * READ_BYTES);
                }
            });
        });
    }
}
