//! What merges add to a region's log and to its metadata. Integers are little-endian.
//!
//! The entries have the [header](super::command) of all entries, and these kinds and bodies:
//!
//! | kind | entry | body |
//! | --- | --- | --- |
//! | 5 | freeze | the target: id (8), conf_ver (8), version (8) |
//! | 6 | thaw | none |
//! | 7 | merge | the source: id (8), version (8), `end_since` (8), end: length (4), bytes |
//! | 8 | fence | none |
//!
//! [Metadata](super::meta) of format 3 end with `end_since` (8) and the target, as above; its id is
//! 0 unless the region is frozen. A region for which both are 0 keeps format 2.

use super::command::{self, EntryDecoder, Header, MalformedEntry};
use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use pinion_engine::StagedMerge;
use pinion_types::{Epoch, RegionId};

const KIND_FREEZE: u8 = 5;
const KIND_THAW: u8 = 6;
const KIND_MERGE: u8 = 7;
const KIND_FENCE: u8 = 8;

/// A step of a merge, in the log of one of its two regions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MergeEntry {
    /// The source stops serving, for this merge.
    Freeze(StagedMerge),
    /// The source serves again, because the merge can no longer happen.
    Thaw,
    /// The target takes the range and the tables of the frozen source.
    Merge {
        /// The source.
        source: RegionId,
        /// The version of its epoch.
        version: u64,
        /// The version from which its end is a border.
        end_since: u64,
        /// Its end.
        end: Vec<u8>,
    },
    /// The target leaves its epoch, so that no merge of that epoch can happen.
    Fence,
}

impl MergeEntry {
    /// The entry's kind, in a word.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Freeze(_) => "freeze",
            Self::Thaw => "thaw",
            Self::Merge { .. } => "merge",
            Self::Fence => "fence",
        }
    }

    pub(crate) fn encode(&self, header: Header) -> Bytes {
        let mut entry = BytesMut::new();
        match self {
            Self::Freeze(merge) => {
                command::put_header(&mut entry, KIND_FREEZE, header);
                put_target(&mut entry, Some(*merge));
            }
            Self::Thaw => command::put_header(&mut entry, KIND_THAW, header),
            Self::Merge { source, version, end_since, end } => {
                command::put_header(&mut entry, KIND_MERGE, header);
                for number in [source.0, *version, *end_since] {
                    entry.put_u64_le(number);
                }
                command::put_bytes(&mut entry, end);
            }
            Self::Fence => command::put_header(&mut entry, KIND_FENCE, header),
        }
        entry.freeze()
    }

    /// Decodes an entry. `None` if it is of another kind: see [`command::decode`].
    pub fn decode(entry: &Bytes) -> Result<Option<(Header, Self)>, MalformedEntry> {
        let mut reader = EntryDecoder { rest: entry.clone(), len: entry.len() };
        let (kind, header) = reader.header()?;
        let body = match kind {
            KIND_FREEZE => {
                let target = get_target(&mut reader.rest).ok().flatten();
                Self::Freeze(target.ok_or_else(|| reader.malformed("no target"))?)
            }
            KIND_THAW => Self::Thaw,
            KIND_MERGE => Self::Merge {
                source: RegionId(reader.u64()?),
                version: reader.u64()?,
                end_since: reader.u64()?,
                end: reader.bytes()?.to_vec(),
            },
            KIND_FENCE => Self::Fence,
            _ => return Ok(None),
        };
        reader.end()?;
        Ok(Some((header, body)))
    }
}

/// A region's part in merges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MergeState {
    /// The version from which the region's end is a border. It tells a border that has stayed from
    /// one that was merged away and made again. 0 if neither the region nor one that it was split
    /// from has ever merged, and 1 for a border that such a region had.
    pub(crate) end_since: u64,
    /// The merge for which the region is frozen.
    pub(crate) frozen: Option<StagedMerge>,
}

impl MergeState {
    /// The state of a part of this region that gets a new end in a split to `version`.
    pub(crate) fn split_in(self, version: u64) -> Self {
        Self { end_since: if self.end_since == 0 { 0 } else { version }, frozen: None }
    }

    pub(super) fn put(self, to: &mut BytesMut) {
        to.put_u64_le(self.end_since);
        put_target(to, self.frozen);
    }

    pub(super) fn get(from: &mut Bytes) -> Result<Self, TryGetError> {
        Ok(Self { end_since: from.try_get_u64_le()?, frozen: get_target(from)? })
    }
}

fn put_target(to: &mut BytesMut, merge: Option<StagedMerge>) {
    for number in merge.map_or([0; 3], |it| [it.target.0, it.epoch.conf_ver, it.epoch.version]) {
        to.put_u64_le(number);
    }
}

fn get_target(from: &mut Bytes) -> Result<Option<StagedMerge>, TryGetError> {
    let target = RegionId(from.try_get_u64_le()?);
    let epoch = Epoch { conf_ver: from.try_get_u64_le()?, version: from.try_get_u64_le()? };
    Ok((target.0 != 0).then_some(StagedMerge { target, epoch }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::meta::Meta;
    use pinion_types::RegionStamp;

    const EPOCH: Epoch = Epoch { conf_ver: 2, version: 9 };
    const STAGED: StagedMerge = StagedMerge { target: RegionId(4), epoch: EPOCH };

    #[test]
    fn what_decodes_after_any_change_of_a_byte_encodes_to_the_same_bytes() {
        let header = Header { stamp: RegionStamp::from_ms(77), epoch: EPOCH };
        let merge =
            MergeEntry::Merge { source: RegionId(5), version: 6, end_since: 3, end: b"rm".into() };
        for entry in [MergeEntry::Freeze(STAGED), MergeEntry::Thaw, merge, MergeEntry::Fence] {
            let whole = entry.encode(header);
            assert_eq!(MergeEntry::decode(&whole), Ok(Some((header, entry))));
            for offset in 0..whole.len() {
                assert!(MergeEntry::decode(&whole.slice(..offset)).is_err());
                for byte in 0..=u8::MAX {
                    let mut changed = whole.to_vec();
                    changed[offset] = byte;
                    if let Ok(Some((header, entry))) = MergeEntry::decode(&changed.clone().into()) {
                        assert_eq!(entry.encode(header), changed);
                    }
                }
            }
        }
    }

    #[test]
    fn only_regions_with_a_part_in_merges_get_the_new_format() {
        let meta = Meta::default();
        assert_eq!(meta.encode_with(MergeState::default().split_in(7))[0], 2);
        for (end_since, frozen) in [(0, Some(STAGED)), (5, None)] {
            let state = MergeState { end_since, frozen };
            let whole = meta.encode_with(state);
            assert_eq!(whole[0], 3);
            assert!((0..whole.len()).all(|len| Meta::decode(whole.slice(..len)).is_err()));
            assert_eq!(Meta::decode_with(whole), Ok((meta.clone(), state)));
        }
    }
}
