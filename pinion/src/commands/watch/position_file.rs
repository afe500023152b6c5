//! The file in which `pinion watch` keeps its position.
//!
//! A transactional watch keeps its mark. Its position would be past the changes that are not
//! printed yet, because their transactions are not complete.

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pinion_capnp::watch::Keys;
use pinion_client::{Timestamp, WatchFrom, WatchRange, Watcher};
use pinion_console::exit;
use pinion_console::failure::Failure;
use serde::{Deserialize, Serialize};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The content of the file, which is JSON.
#[derive(Deserialize, PartialEq, Serialize)]
pub(super) struct Saved {
    cluster: u64,
    /// The kind of keys, and the bounds of the range in base64.
    keys: [String; 3],
    /// The `--after` of the watch's first run, or 0. Files of 0.5.0 and raw watches have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<u64>,
    #[serde(flatten)]
    resume_point: ResumePoint,
}

#[derive(Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
enum ResumePoint {
    Mark(u64),
    /// In base64.
    Position(String),
}

/// The file of one watch.
pub(super) struct PositionFile {
    path: PathBuf,
    keys: [String; 3],
    is_txn: bool,
    /// The `--after` of this run, or that of the first one once the file is read.
    after: Option<u64>,
    last: Option<Saved>,
}

impl PositionFile {
    pub(super) fn new(path: &Path, range: &WatchRange, after: Option<u64>) -> Self {
        let kind = match range.keys {
            Keys::Raw(family) => format!("raw {}", family.name()),
            Keys::Transactional => "txn".to_owned(),
        };
        let keys = [kind, STANDARD.encode(&range.start), STANDARD.encode(&range.end)];
        let is_txn = range.keys == Keys::Transactional;
        Self { path: path.to_owned(), keys, is_txn, after, last: None }
    }

    /// `None` if there is no file yet.
    pub(super) fn read(&mut self) -> anyhow::Result<Option<Saved>> {
        let name = self.path.display();
        if !self.path.try_exists().with_context(|| format!("cannot read {name}"))? {
            return Ok(None);
        }
        let saved: Saved = serde_json::from_str(&pinion_console::lines::read_text(&self.path)?)
            .with_context(|| format!("{name} is not a position file of `pinion watch`"))?;
        ensure!(saved.keys == self.keys, "{name} has the position of a watch of other keys");
        if let (Some(after), ResumePoint::Mark(mark)) = (self.after, &saved.resume_point) {
            let is_same_watch = saved.after.map_or(after <= *mark, |first| first == after);
            ensure!(
                is_same_watch || after == *mark,
                "{name} goes on after {mark}, and its watch did not begin with --after {after}: \
                 remove the file, or leave out --after"
            );
        }
        self.after = saved.after.or(self.after);
        Ok(Some(saved))
    }

    /// Replaces the file as a whole, if the watch has got further.
    pub(super) fn save(&mut self, cluster: u64, watcher: &Watcher) -> anyhow::Result<()> {
        let resume_point = match self.is_txn {
            true => ResumePoint::Mark(watcher.mark().0),
            false => ResumePoint::Position(STANDARD.encode(watcher.position())),
        };
        let after = self.is_txn.then(|| self.after.unwrap_or(0));
        let saved = Saved { cluster, keys: self.keys.clone(), after, resume_point };
        if self.last.as_ref() != Some(&saved) {
            self.write(&saved).with_context(|| format!("cannot write {}", self.path.display()))?;
            self.last = Some(saved);
        }
        Ok(())
    }

    fn write(&self, saved: &Saved) -> anyhow::Result<()> {
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let mut file = tempfile::NamedTempFile::new_in(folder.unwrap_or(Path::new(".")))?;
        file.write_all(format!("{}\n", serde_json::to_string(saved)?).as_bytes())?;
        file.as_file().sync_data()?;
        file.persist(&self.path)?;
        Ok(())
    }
}

impl Saved {
    /// Where the watch goes on in a cluster.
    pub(super) fn resume_in(self, cluster: u64) -> Result<WatchFrom, Failure> {
        let wrong = |why: &str| Failure::new(exit::USAGE, format!("the position file {why}"));
        match self.resume_point {
            _ if self.cluster != cluster => Err(wrong(
                "is of another cluster: connect to that one, or else remove the file, begin a new \
                 watch, and scan the range again",
            )),
            ResumePoint::Mark(mark) => Ok(WatchFrom::After(Timestamp(mark))),
            ResumePoint::Position(text) => {
                STANDARD.decode(text).map(WatchFrom::Position).map_err(|_| wrong("is damaged"))
            }
        }
    }
}
