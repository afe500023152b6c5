//! The values of the measuring programs. They are in a file, so that all languages get the same.

use crate::workspace;
use anyhow::Result;
use clap::ValueEnum;
use std::fmt::{self, Display};
use std::path::{Path, PathBuf};

/// The beginning of all keys.
pub(crate) const PREFIX: &str = "bench/";
/// The keys of the comparisons with Valkey's clients.
const COMPARED_KEYS: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Size {
    /// 100 bytes
    Small,
    /// 64 KiB
    Large,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Content {
    /// English words in random order
    Text,
    /// Random bytes
    Random,
}

/// A kind of values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) size: Size,
    pub(crate) content: Content,
}

impl Shape {
    pub(crate) const SMALL_TEXT: Self = Self { size: Size::Small, content: Content::Text };

    pub(crate) fn value_bytes(self) -> usize {
        match self.size {
            Size::Small => 100,
            Size::Large => 64 << 10,
        }
    }
}

impl Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{:?} {:?}", self.size, self.content).to_lowercase())
    }
}

/// A file of values of equal length, with nothing between them.
pub(crate) struct Values {
    pub(crate) path: PathBuf,
    pub(crate) shape: Shape,
    bytes: Vec<u8>,
}

impl Values {
    /// Writes `count` new values to a file in `folder`.
    pub(crate) fn write(folder: &Path, shape: Shape, count: usize) -> Result<Self> {
        let length = count * shape.value_bytes();
        let mut bytes = Vec::new();
        if shape.content == Content::Text {
            let license = std::fs::read_to_string(workspace::root().join("LICENSE"))?;
            let words: Vec<_> = license.split_whitespace().collect();
            while bytes.len() < length {
                bytes.extend_from_slice(words[fastrand::usize(..words.len())].as_bytes());
                bytes.push(b' ');
            }
            bytes.truncate(length);
        } else {
            bytes.resize(length, 0);
            fastrand::Rng::new().fill(&mut bytes);
        }
        // A program runs in its own folder.
        let path = std::path::absolute(folder.join("values"))?;
        std::fs::write(&path, &bytes)?;
        Ok(Self { path, shape, bytes })
    }

    /// The values of the comparisons with Valkey's clients.
    pub(crate) fn compared(folder: &Path) -> Result<Self> {
        Self::write(folder, Shape::SMALL_TEXT, COMPARED_KEYS)
    }

    pub(crate) fn count(&self) -> usize {
        self.bytes.len() / self.shape.value_bytes()
    }

    /// Each value with its key.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (String, &[u8])> + Clone {
        let values = self.bytes.chunks(self.shape.value_bytes()).enumerate();
        values.map(|(index, value)| (format!("{PREFIX}{index:08}"), value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_the_values_of_all_keys() {
        let folder = tempfile::tempdir().unwrap();
        for content in [Content::Text, Content::Random] {
            let shape = Shape { size: Size::Small, content };
            let values = Values::write(folder.path(), shape, 3).unwrap();
            let file = std::fs::read(&values.path).unwrap();
            assert_eq!((file.len(), values.count()), (300, 3));
            assert_eq!(file.is_ascii(), content == Content::Text);
            assert_eq!(values.pairs().last(), Some(("bench/00000002".to_owned(), &file[200..])));
        }
    }
}
