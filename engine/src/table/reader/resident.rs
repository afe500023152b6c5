//! The part of a table's filter and index that is in memory, and how it is loaded.
#![deny(clippy::indexing_slicing, clippy::expect_used)]

use super::balance::{IndexForm, Residency, Sizes};
use super::open::OpeningFile;
use super::{Inner, Partition};
use crate::cache::{Purpose, Reservation};
use crate::error::Result;
use crate::table::Block;
use crate::table::filter::{Filter, Trimmed};
use crate::table::index::{IndexNode, PackedPartition};
use pinion_runtime::compiled_once;
use std::rc::Rc;

/// A table's filter and index in memory. Any shape gives the same answers.
#[derive(Default)]
pub(super) struct Resident {
    filter: ResidentFilter,
    index: ResidentIndex,
    pub(super) shape: Residency,
    filter_reservation: Option<Reservation>,
    index_reservation: Option<Reservation>,
}

enum ResidentFilter {
    Whole(Filter),
    Trimmed(Trimmed),
}

impl Default for ResidentFilter {
    fn default() -> Self {
        Self::Trimmed(Trimmed::default())
    }
}

#[derive(Default)]
enum ResidentIndex {
    #[default]
    OnDisk,
    Packed(Rc<[PackedPartition]>),
    Decoded(Rc<[IndexNode]>),
}

impl Resident {
    #[inline]
    pub(super) fn may_contain(&self, hash: u64) -> bool {
        match &self.filter {
            ResidentFilter::Whole(filter) => filter.may_contain(hash),
            ResidentFilter::Trimmed(filter) => filter.may_contain(hash),
        }
    }

    #[inline]
    pub(super) fn touch_filter(&self, hash: u64) {
        match &self.filter {
            ResidentFilter::Whole(filter) => filter.touch(hash),
            ResidentFilter::Trimmed(filter) => filter.touch(hash),
        }
    }

    /// A partition, if the index is in memory.
    #[inline]
    pub(super) fn partition(&self, child: usize) -> Option<Partition> {
        match &self.index {
            ResidentIndex::OnDisk => None,
            ResidentIndex::Packed(all) => Some(Partition::Packed(all.clone(), child)),
            ResidentIndex::Decoded(all) => Some(Partition::Decoded(all.clone(), child)),
        }
    }

    /// A partition, if the index is packed.
    #[inline]
    pub(super) fn packed(&self, child: usize) -> Option<&PackedPartition> {
        let ResidentIndex::Packed(all) = &self.index else { return None };
        all.get(child)
    }

    /// A partition, if the index is decoded.
    #[inline]
    pub(super) fn node(&self, child: usize) -> Option<&IndexNode> {
        let ResidentIndex::Decoded(nodes) = &self.index else { return None };
        nodes.get(child)
    }
}

impl Inner {
    /// Reads what the table lacks for a shape. Lookups use the present shape meanwhile.
    #[compiled_once(?Send)]
    pub(super) async fn load(&self, source: &OpeningFile<'_>, shape: Residency) -> Result<()> {
        let (before, sizes) = (self.resident.borrow().shape, self.sizes.get());
        let has_filter = (before.words, before.is_decoded()) == (shape.words, shape.is_decoded());
        // The space is taken before the first read, because several tables open at the same time.
        let filter_reservation =
            (!has_filter).then(|| self.cache.reserve(Purpose::Filter, sizes.filter_bytes(shape)));
        let index_reservation = (before.index != shape.index)
            .then(|| self.cache.reserve(Purpose::Index, sizes.index_bytes(shape)));
        let filter = if has_filter { None } else { Some(self.read_filter(source, shape).await?) };
        if let Some(estimated) = index_reservation {
            let index = self.read_index(source, shape.index).await?;
            drop(estimated);
            let reservation =
                self.cache.reserve(Purpose::Index, self.sizes.get().index_bytes(shape));
            let mut resident = self.resident.borrow_mut();
            (resident.index, resident.index_reservation) = (index, Some(reservation));
        }
        let mut resident = self.resident.borrow_mut();
        if let Some(filter) = filter {
            (resident.filter, resident.filter_reservation) = (filter, filter_reservation);
        }
        resident.shape = shape;
        Ok(())
    }

    async fn read_filter(
        &self,
        source: &OpeningFile<'_>,
        shape: Residency,
    ) -> Result<ResidentFilter> {
        let section = self.properties.filter;
        if section.len == 0 || shape.words == 0 {
            return Ok(ResidentFilter::default());
        }
        let frame = source.frame(section).await?;
        let part = source.unseal(&frame, section.offset)?;
        let filter = match shape.is_decoded() {
            true => Filter::decode(&part).map(ResidentFilter::Whole),
            false => Trimmed::decode(&part, shape.words).await.map(ResidentFilter::Trimmed),
        };
        let what = "the table's filter is no whole number of lines";
        filter.ok_or_else(|| source.corrupt(section.offset, what))
    }

    /// Reads the index, and corrects the estimate of its size.
    async fn read_index(&self, source: &OpeningFile<'_>, form: IndexForm) -> Result<ResidentIndex> {
        let (sections, within) =
            (self.top.as_ref().map_or(&[][..], IndexNode::sections), self.data());
        Ok(match form {
            IndexForm::OnDisk => ResidentIndex::OnDisk,
            IndexForm::Packed => {
                let all =
                    source.partitions(sections, |part| PackedPartition::new(part, &within)).await?;
                let packed = all.iter().map(PackedPartition::byte_len).sum();
                self.sizes.update(|sizes| Sizes { packed, ..sizes });
                ResidentIndex::Packed(all)
            }
            IndexForm::Decoded => {
                let decode = |part: &[u8]| IndexNode::new(Block::new(part.into()), &within);
                let all = source.partitions(sections, decode).await?;
                let decoded = all.iter().map(IndexNode::byte_len).sum();
                self.sizes.update(|sizes| Sizes { decoded, ..sizes });
                ResidentIndex::Decoded(all)
            }
        })
    }
}
