//! Which of the formats that release 0.2.0 does not read the settings permit.

use super::Config;
use pinion_engine::formats::Format;
use pinion_shard::options::FormatChoice;
use pinion_shard::records::formats::FormatSet;
use serde::Serialize;

/// How the last level of a tree is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LastLevelCompression {
    /// With zstd, unless a release without it has founded the cluster.
    Auto,
    /// With zstd.
    Zstd,
    /// Like the other levels.
    Lz4,
}

impl Config {
    pub(crate) fn formats(&self) -> FormatChoice {
        let last_level = self.tree.last_level_compression;
        let accepted = FormatSet::matching(|format| match format {
            Format::ValueFrames => self.tree.value_frames,
            Format::Zstd => self.tree.compress && last_level != LastLevelCompression::Lz4,
            Format::ValueRecords => self.txn.value_records,
            Format::ArchiveChecksums => self.log.archive_checksums,
            _ => false,
        });
        FormatChoice { accepted, prefers_zstd: last_level == LastLevelCompression::Zstd }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_a_setting_that_turns_it_off() {
        let choice = |text| Config::from_toml(text).unwrap().formats();
        assert_eq!(choice(""), FormatChoice::USUAL);
        assert!(choice("tree.last_level_compression = 'zstd'").prefers_zstd);
        for (text, off) in [
            ("tree.value_frames = false", Format::ValueFrames),
            ("tree.last_level_compression = 'LZ4'", Format::Zstd),
            ("tree.compress = false", Format::Zstd),
            ("txn.value_records = false", Format::ValueRecords),
            ("log.archive_checksums = false", Format::ArchiveChecksums),
        ] {
            assert_eq!(choice(text).accepted, FormatSet::ALL - off.into(), "{text}");
        }
    }
}
