//! The choice between zstd and LZ4.

use super::Config;
use serde::Serialize;

/// How the last level of a tree is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LastLevelCompression {
    /// With zstd, if the other levels are compressed.
    Auto,
    /// With zstd.
    Zstd,
    /// Like the other levels.
    Lz4,
}

impl Config {
    pub(crate) fn has_zstd(&self) -> bool {
        self.tree.compress && self.tree.last_level_compression != LastLevelCompression::Lz4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zstd_is_the_default_and_two_settings_turn_it_off() {
        let has_zstd = |text| Config::from_toml(text).unwrap().has_zstd();
        assert!(has_zstd("") && has_zstd("tree.last_level_compression = 'zstd'"));
        assert!(!has_zstd("tree.last_level_compression = 'LZ4'"));
        assert!(!has_zstd("tree.compress = false"));
    }
}
