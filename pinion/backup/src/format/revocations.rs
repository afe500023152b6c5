//! The file in which a follower keeps all revocations of its cluster, in the folder of the changes.
//! The body is the cluster (8), and then the entries of its list of revocations (32 each).

use super::{Fields, FormatError, Kind};
use crate::followed::Followed;
use pinion_security::Digest;
use std::collections::BTreeSet;

/// The content of the file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RevocationFile {
    pub(crate) cluster: u64,
    pub(crate) revoked: BTreeSet<Digest>,
}

impl Followed for RevocationFile {
    const SUFFIX: &str = "revoked";

    fn cluster(&self) -> u64 {
        self.cluster
    }

    fn encode(&self) -> Vec<u8> {
        let mut body = self.cluster.to_le_bytes().to_vec();
        body.extend(self.revoked.iter().flat_map(|entry| entry.0));
        Kind::Revocations.seal(&body)
    }

    fn decode(file: &[u8]) -> Result<Self, FormatError> {
        let mut fields = Fields(Kind::Revocations.open(file)?);
        let mut decoded = Self { cluster: fields.u64()?, revoked: BTreeSet::new() };
        while !fields.0.is_empty() {
            decoded.revoked.insert(Digest(fields.array()?));
        }
        Ok(decoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &[u8] = include_bytes!("revocations-1.revoked");

    #[test]
    fn the_first_format_is_read_and_any_damage_is_noticed() {
        let revoked = [Digest([1; 32]), Digest([2; 32])].into();
        let file = RevocationFile { cluster: 7, revoked };
        assert_eq!(file.encode(), FIXTURE);
        assert_eq!(RevocationFile::decode(FIXTURE), Ok(file));
        for offset in 0..FIXTURE.len() {
            let mut damaged = FIXTURE.to_vec();
            *damaged.get_mut(offset).unwrap() ^= 1;
            assert!(RevocationFile::decode(&damaged).is_err());
            assert!(RevocationFile::decode(FIXTURE.split_at(offset).0).is_err());
        }
    }
}
