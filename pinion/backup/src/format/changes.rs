//! Change files: all commits of the transactional keys between two timestamps, in their order. They
//! stand in one folder beside the backups, and belong to none of them. The body:
//!
//! | size | name | meaning |
//! | --- | --- | --- |
//! | 8 | cluster | |
//! | 8, 8 | after, through | the timestamps in the file's name |
//! | 4 | plain length | |
//! | … | changes | one LZ4 block if that is shorter, and otherwise as they are |
//!
//! A change is `commit_ts` (8), `start_ts` (8), the key's length (4; the highest bit is set for a
//! deletion), the value's length (4), the key and the value.

use super::{Fields, FormatError, Kind, chunk, length};
use pinion_types::Timestamp;

pub(crate) const FOLDER: &str = "changes";
const DELETES: u32 = 1 << 31;
/// LZ4 makes no block smaller by more than this factor.
const PACKING_MAX: usize = 256;

/// The name of a change file. It has the commits of `(after, through]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Span {
    pub(crate) after: Timestamp,
    pub(crate) through: Timestamp,
    /// There were none. Such a file is replaced by a longer one while that stays so.
    pub(crate) is_empty: bool,
}

/// A committed change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Change<'a> {
    pub(crate) commit_ts: Timestamp,
    pub(crate) start_ts: Timestamp,
    pub(crate) key: &'a [u8],
    /// `None` for a deletion.
    pub(crate) value: Option<&'a [u8]>,
}

/// The content of a change file.
pub(crate) struct ChangeFile {
    pub(crate) cluster: u64,
    pub(crate) span: Span,
    pub(crate) plain: Vec<u8>,
}

impl Span {
    /// `None` for any other file.
    pub(crate) fn of_name(name: &str) -> Option<Self> {
        let (after, rest) = name.split_once('-')?;
        let (through, suffix) = rest.split_once('.')?;
        let [after, through] = [after.parse().ok()?, through.parse().ok()?].map(Timestamp);
        let span = Self { after, through, is_empty: suffix == "none" };
        (after < through && span.name() == name).then_some(span)
    }

    /// Whether a name begins like that of a change file, and is none.
    pub(crate) fn is_renamed(name: &str) -> bool {
        let stem = name.get(..41).and_then(|stem| Self::of_name(&format!("{stem}.none")));
        stem.is_some() && Self::of_name(name).is_none()
    }

    fn name(self) -> String {
        let suffix = if self.is_empty { "none" } else { "changes" };
        format!("{:020}-{:020}.{suffix}", self.after.0, self.through.0)
    }

    pub(crate) fn path(self) -> String {
        format!("{FOLDER}/{}", self.name())
    }
}

impl Change<'_> {
    pub(crate) fn append_to(&self, plain: &mut Vec<u8>) {
        let (flag, value) = self.value.map_or((DELETES, &[][..]), |value| (0, value));
        plain.extend(self.commit_ts.0.to_le_bytes());
        plain.extend(self.start_ts.0.to_le_bytes());
        plain.extend((length(self.key.len()) | flag).to_le_bytes());
        plain.extend(length(value.len()).to_le_bytes());
        plain.extend_from_slice(self.key);
        plain.extend_from_slice(value);
    }
}

impl ChangeFile {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let numbers = [self.cluster, self.span.after.0, self.span.through.0];
        let mut body = numbers.map(u64::to_le_bytes).concat();
        body.extend(length(self.plain.len()).to_le_bytes());
        body.extend(chunk::pack(&self.plain, &mut Vec::new()));
        Kind::Changes.seal(&body)
    }

    /// Reads and checks the file of this name.
    pub(crate) fn decode(file: &[u8], span: Span) -> Result<Self, FormatError> {
        let mut fields = Fields(Kind::Changes.open(file)?);
        let (cluster, after, through) = (fields.u64()?, fields.u64()?, fields.u64()?);
        let len = fields.u32()? as usize;
        if (after, through, len == 0) != (span.after.0, span.through.0, span.is_empty) {
            return Err(FormatError::invalid("its content does not fit its name"));
        }
        let plain = unpack(fields.0, len);
        let plain = plain.ok_or_else(|| FormatError::invalid("its changes cannot be unpacked"))?;
        let file = Self { cluster, span, plain };
        file.changes()?;
        Ok(file)
    }

    /// The changes in the order of their commits.
    pub(crate) fn changes(&self) -> Result<Vec<Change<'_>>, FormatError> {
        let (mut fields, mut changes) = (Fields(&self.plain), Vec::new());
        let mut earliest = self.span.after.next();
        while !fields.0.is_empty() {
            let [commit_ts, start_ts] = [fields.u64()?, fields.u64()?].map(Timestamp);
            let (key_len, value_len) = (fields.u32()?, fields.u32()?);
            let (key, value) = (fields.bytes(key_len & !DELETES)?, fields.bytes(value_len)?);
            if !(earliest..=self.span.through).contains(&commit_ts) {
                return Err(FormatError::invalid("its commits are out of order"));
            }
            earliest = commit_ts;
            let value = (key_len & DELETES == 0).then_some(value);
            changes.push(Change { commit_ts, start_ts, key, value });
        }
        Ok(changes)
    }
}

/// The `len` plain bytes of stored changes.
fn unpack(stored: &[u8], len: usize) -> Option<Vec<u8>> {
    if stored.len() == len {
        return Some(stored.to_vec());
    }
    let mut plain = (len <= PACKING_MAX * stored.len()).then(|| vec![0; len])?;
    (lz4_flex::block::decompress_into(stored, &mut plain).ok()? == len).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_come_back_whole_or_are_refused() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let count = random.usize(..6);
            let span = Span { after: Timestamp(9), through: Timestamp(20), is_empty: count == 0 };
            assert_eq!(Span::of_name(&span.name()), Some(span));
            let bytes: Vec<u8> = (0..40).map(|_| random.u8(..3)).collect();
            let change = |(ts, _)| Change {
                commit_ts: Timestamp(ts),
                start_ts: Timestamp(random.u64(..)),
                key: bytes.split_at(random.usize(1..40)).0,
                value: random.bool().then_some(bytes.split_at(random.usize(..=40)).1),
            };
            let changes: Vec<_> = (10..).zip(0..count).map(change).collect();
            let mut plain = Vec::new();
            for change in &changes {
                change.append_to(&mut plain);
            }
            let mut file = ChangeFile { cluster: 7, span, plain }.encode();
            assert_eq!(ChangeFile::decode(&file, span).unwrap().changes(), Ok(changes));
            assert!(ChangeFile::decode(&file, Span { through: Timestamp(21), ..span }).is_err());
            let offset = random.usize(..file.len());
            *file.get_mut(offset).unwrap() ^= random.u8(1..);
            assert!(ChangeFile::decode(&file, span).is_err());
            // With a right checksum, any answer but a panic will do.
            let body = file.get(16..file.len() - 4).unwrap();
            drop(ChangeFile::decode(&Kind::Changes.seal(body), span));
        }
        assert_eq!(Span::of_name("1-2.changes"), None);
    }
}
