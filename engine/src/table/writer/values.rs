//! Writing framed values.

use super::{Encoding, TableWriter};
use crate::error::Result;
use crate::table::codec::Compressor;
use crate::table::footer::Section;
use crate::table::framed::{PIECE_LEN, REFERENCE_LEN, Reference};
use crate::table::{Demand, EntryKind, EntryRef, FramedValue, VALUE_HEAD_LEN};

/// A block ends when its framed values take so many bytes, or one part in so many of a table. Too
/// small: a scan of keys needs many reads. Too large: the index tells sizes only roughly.
const BLOCK_BYTES_MAX: u64 = 512 << 10;
const TABLE_SHARE: u64 = 8;

/// A writer's state for framed values.
#[derive(Default)]
pub(super) struct Values {
    compressor: Compressor,
    /// Bytes of the present block's framed values.
    bytes: u64,
    bytes_max: u64,
}

impl Values {
    pub(super) fn new(encoding: &Encoding) -> Self {
        Self {
            compressor: Compressor::new(encoding.value_compression, Some(encoding.formats.clone())),
            bytes: 0,
            bytes_max: BLOCK_BYTES_MAX.min(encoding.table_bytes / TABLE_SHARE),
        }
    }

    pub(super) fn begin_block(&mut self) {
        self.bytes = 0;
    }
}

impl TableWriter {
    /// Adds a put as a framed value. With `source`, the entry needs only the value's head.
    pub(crate) async fn add_framed(
        &mut self,
        entry: EntryRef<'_>,
        source: Option<&FramedValue>,
    ) -> Result<()> {
        let value_len = source.map_or(entry.value.len(), FramedValue::len);
        if value_len as u64 >= self.values.bytes_max {
            // A limit of 0 ends the block before its next entry.
            self.limit = 0;
        }
        let record = EntryRef { kind: EntryKind::Delete, value: &[0; REFERENCE_LEN], ..entry };
        let shape = self.make_space(&record, value_len);
        let start = self.output.position();
        let cached = source.and_then(FramedValue::cached);
        let plain = match source {
            Some(_) => cached.as_ref().map(|(value, _)| value.bytes()),
            None => Some(entry.value),
        };
        // To read compressed pieces costs less than to compress them again.
        let is_copied = |source: &&FramedValue| {
            plain.is_none() || (source.reference.section.len as usize) < value_len
        };
        match source.filter(is_copied) {
            Some(source) => self.copy_pieces(source).await?,
            None => self.write_pieces(plain.unwrap_or_default()).await?,
        }
        let reference = Reference {
            section: Section::between(start, self.output.position()),
            value_len: u32::try_from(value_len).expect("a value's length is bounded"),
        };
        if let Some((warming, plain)) = self.warming.as_ref().zip(plain) {
            let heat = cached.as_ref().map_or_else(|| warming.heat_of(entry.key), |(_, it)| *it);
            warming.add_value(reference.section, plain, heat).await;
        }
        let value = &reference.encode(&entry.value[..VALUE_HEAD_LEN]);
        self.block.push(&EntryRef { value, ..record }, shape);
        self.count(&entry, value_len);
        self.values.bytes += u64::from(reference.section.len);
        if self.values.bytes >= self.values.bytes_max {
            self.limit = 0;
        }
        Ok(())
    }

    async fn write_pieces(&mut self, value: &[u8]) -> Result<()> {
        for piece in value.chunks(PIECE_LEN) {
            self.output.append_piece(self.values.compressor.compress(piece));
            self.drain().await?;
        }
        Ok(())
    }

    /// Each piece gets a new checksum after its old one was checked. It is decompressed only if the
    /// settings have changed since it was written.
    async fn copy_pieces(&mut self, source: &FramedValue) -> Result<()> {
        let mut pieces = source.pieces(&Demand::default())?;
        while let Some(piece) = pieces.next().await? {
            let compressor = &mut self.values.compressor;
            match compressor.keeps(piece.stored) {
                true => self.output.append_piece(piece.stored),
                false => {
                    self.output
                        .append_piece(compressor.compress(&source.table().open_piece(&piece)?));
                }
            }
            self.drain().await?;
        }
        Ok(())
    }
}
