//! Keys that are drawn from a table in proportion to the bytes of their entries.

use super::Table;
use crate::error::Result;
use crate::table::Block;
use crate::table::block::Layout;

impl Table {
    /// A key in `[first, end)` from the block that lies `offset` bytes behind `first`. `None` if
    /// that block has no such key.
    pub(crate) async fn sample_key(
        &self,
        first: &[u8],
        end: &[u8],
        offset: u64,
    ) -> Result<Option<Vec<u8>>> {
        // Without its partition, only a rough place of the key is known.
        let target = super::Target { key: first, sequence: u64::MAX };
        let Some(child) = self.child_of(target) else { return Ok(None) };
        let partition = self.partition(child).await?;
        let start =
            partition.search(target).and_then(|index| self.block_start(&partition, child, index));
        let Some(start) = start else { return Ok(None) };
        let block = self.block_at(child, start + offset).await?;
        Ok(block.and_then(|block| draw(self, block.bytes(), first, end)))
    }

    /// The first data block that ends behind `offset`, or else the last, from partition `low` on.
    async fn block_at(&self, mut low: usize, offset: u64) -> Result<Option<Block>> {
        let mut high = self.children();
        while low + 1 < high {
            let middle = low.midpoint(high);
            match self.partition(middle - 1).await?.last_section() {
                Some(section) if section.end() <= offset => low = middle,
                _ => high = middle,
            }
        }
        let partition = self.partition(low).await?;
        let sections = (0..partition.len()).map_while(|index| partition.section(index));
        let before = sections.take_while(|section| section.end() <= offset).count();
        let index = before.min(partition.len().saturating_sub(1));
        let Some(section) = partition.section(index) else { return Ok(None) };
        let (key, home) = (self.block_key(section.offset), partition.home(index));
        self.cache().get_or_read(key, home, || self.read_block(section)).await.map(Some)
    }
}

/// Draws one of a block's keys in `[first, end)`, by weighted reservoir sampling.
fn draw(table: &Table, block: &[u8], first: &[u8], end: &[u8]) -> Option<Vec<u8>> {
    let layout = Layout::read(block)?;
    let (mut drawn, mut key, mut total) = (None, Vec::new(), 0);
    for index in 0..layout.len() {
        let record = layout.record(block, index);
        layout.key_into(block, index, &record, false, &mut key);
        if (first..end).contains(&key.as_slice()) {
            let framed = table.reference(&record).map_or(0, |it| u64::from(it.section.len));
            let bytes = (key.len() + record.value.len()) as u64 + framed;
            total += bytes;
            if pinion_runtime::random_u64() % total.max(1) < bytes {
                drawn = Some(key.clone());
            }
        }
    }
    drawn
}
