//! Shows a test each entry that a peer applies, so that it can compare the replicas of a region.

use super::Peer;
use pinion_raft::Entry;
use pinion_types::RegionId;
use std::sync::OnceLock;

static WITNESS: OnceLock<fn(&Applied<'_>)> = OnceLock::new();

/// An entry that a peer begins to apply.
#[non_exhaustive]
pub struct Applied<'a> {
    /// The id of the peer's cluster.
    pub cluster: u64,
    /// The peer's region.
    pub region: RegionId,
    /// The version of the region's epoch before the entry.
    pub version: u64,
    /// The entry.
    pub entry: &'a Entry,
}

/// Makes all peers of this process call `witness`, in a build with debug assertions. Only the first
/// call has an effect.
pub fn witness_applied_entries(witness: fn(&Applied<'_>)) {
    WITNESS.get_or_init(|| witness);
}

impl Peer {
    pub(super) fn show_to_witness<'a>(&self, entries: impl IntoIterator<Item = &'a Entry>) {
        if cfg!(debug_assertions)
            && let Some(witness) = WITNESS.get()
        {
            let cluster = self.roster.cluster.get();
            let version = self.region().epoch.version;
            for entry in entries {
                witness(&Applied { cluster, region: self.id, version, entry });
            }
        }
    }
}
