//! Finds the blocks of a table without its index.
//!
//! A frame does not say how long it is. So the scan tries each offset at which the bytes look like
//! the beginning of a block, and looks for the end at which the checksum matches. The checksum
//! covers the offset, so a value that has the bytes of a block never passes for one.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::{BlockWalk, FileWindow, Remains};
use crate::table::footer::{HEADER_LEN, Section};
use crate::table::frame::{self, EndSearch, FRAME_LEN_MAX, TRAILER_LEN};
use crate::table::framed::PIECE_LEN;
use crate::table::index;
use crate::table::writer::WASTE_SHARE;
use pinion_runtime::fs::ALIGNMENT;
use std::io;
use std::path::Path;

/// Bytes of a block with several entries at most: twice the largest setting.
const SHARED_LEN_MAX: usize = 2 << 20;
/// How often the scan may checksum the file in vain, before it gives the rest of it up.
const PASSES_MAX: u64 = 256;
/// The bytes by which an offset is judged, and those in which a frame's end is looked for at first.
const HEAD_LEN: usize = 32;
const FIRST_LEN: usize = 16 << 10;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

struct Scan<'a> {
    table: &'a Remains,
    window: FileWindow,
    /// Bytes that were checksummed in vain.
    wasted: u64,
}

/// Adds all data blocks that are sound.
pub(super) fn blocks(table: &Remains, walk: &mut BlockWalk) -> io::Result<()> {
    let end = table.properties.as_ref().map_or(table.meta.file_len, |it| it.data_end);
    let mut scan = Scan { table, window: FileWindow::default(), wasted: 0 };
    let (mut offset, mut padded_to) = (HEADER_LEN as u64, 0);
    while offset < end && scan.wasted / PASSES_MAX < end.max(SHARED_LEN_MAX as u64) {
        let mut head = [0; HEAD_LEN];
        let read = scan.window.get(table, offset, HEAD_LEN)?;
        head.iter_mut().zip(read).for_each(|(to, from)| *to = *from);
        if let Some(section) = scan.block_at(offset, &head)? {
            let block = table.part(&mut scan.window, section)?.unwrap_or_default();
            // The index follows the data, and consists of blocks too.
            if table.properties.is_none() && index::check(&block, &(0..offset)).is_ok() {
                break;
            }
            walk.add(section, &block);
            offset = section.end();
            let page = offset.next_multiple_of(ALIGNMENT as u64);
            padded_to =
                if page - offset <= u64::from(section.len) / WASTE_SHARE as u64 { page } else { 0 };
        } else if let Some(section) = scan.piece_at(offset, &head)? {
            offset = section.end();
        } else {
            walk.is_in_gap |= offset >= padded_to || head.first() != Some(&0);
            offset += 1;
        }
    }
    walk.is_in_gap |= offset < end;
    Ok(())
}

impl Scan<'_> {
    fn block_at(&mut self, offset: u64, head: &[u8]) -> io::Result<Option<Section>> {
        let Some(len_max) = frame_len_max(head) else { return Ok(None) };
        let mut len = FIRST_LEN;
        loop {
            let bytes = self.window.get(self.table, offset, len.min(len_max))?;
            if let Some(end) = EndSearch::new(self.table.salt, offset).feed(bytes) {
                return Ok(Some(Section::between(offset, end)));
            }
            if bytes.len() < len {
                self.wasted += bytes.len() as u64;
                return Ok(None);
            }
            len *= 4;
        }
    }

    /// The frame of a framed value's piece, whose length is at `offset`.
    fn piece_at(&mut self, offset: u64, head: &[u8]) -> io::Result<Option<Section>> {
        let len = head.first_chunk().map_or(0, |len| u32::from_le_bytes(*len));
        if !(TRAILER_LEN + 1..=PIECE_LEN + TRAILER_LEN).contains(&(len as usize)) {
            return Ok(None);
        }
        let section = Section { offset: offset + 4, len };
        let frame = self.window.get(self.table, section.offset, len as usize)?;
        if frame::check(frame, self.table.salt, section.offset, Path::new("")).is_ok() {
            return Ok(Some(section));
        }
        self.wasted += u64::from(len);
        Ok(None)
    }
}

/// How long a block's frame can be that begins so; `None` if none does.
fn frame_len_max(head: &[u8]) -> Option<usize> {
    if let Some(entries) = entries_of(head) {
        return Some(if entries == 1 { FRAME_LEN_MAX } else { SHARED_LEN_MAX });
    }
    let (plain_len, body) = head.split_first_chunk()?;
    let plain_len = u32::from_le_bytes(*plain_len) as usize;
    // An LZ4 block begins with literals, and then has the distance of a match within them.
    let is_compressed = match (usize::from(body.first()? >> 4), body.get(1..)?) {
        _ if body.starts_with(&ZSTD_MAGIC) => true,
        (15, [more, literals @ ..]) => *more == u8::MAX || entries_of(literals).is_some(),
        (literals, rest) => {
            let distance = u16::from_le_bytes(*rest.get(literals..)?.first_chunk()?);
            (1..=literals).contains(&usize::from(distance))
        }
    };
    (is_compressed && plain_len <= FRAME_LEN_MAX).then_some(plain_len + TRAILER_LEN)
}

/// The number of entries, if these bytes can be the header of a block.
fn entries_of(bytes: &[u8]) -> Option<u16> {
    let &[low, high, _, _, 0..=8, 2 | 4, 0, 0] = bytes.first_chunk()? else { return None };
    Some(u16::from_le_bytes([low, high])).filter(|entries| *entries > 0)
}
