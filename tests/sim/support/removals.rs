//! What an operator removes by mistake: any two files, any folder, or any suffix of a log.
//!
//! All functions work below `/store`, and must run on the store's host.

use pinion_runtime::{fs, random_u64};
use std::path::{Path, PathBuf};

const STORE: &str = "/store";
/// Where the files are until they are put back.
const AWAY: &str = "/away";

/// A kind of mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemovalKind {
    TwoFiles,
    Folder,
    /// The segments of one log from some number on.
    LogSuffix,
}

impl RemovalKind {
    pub(crate) const ALL: [Self; 3] = [Self::TwoFiles, Self::Folder, Self::LogSuffix];
}

/// The files or the folder that are removed.
#[derive(Clone, Debug)]
pub(crate) struct Removal(pub(crate) Vec<PathBuf>);

impl Removal {
    /// Chooses by the simulation's seed.
    pub(crate) async fn choose(kind: RemovalKind) -> Self {
        let (mut files, mut folders) = walk(Path::new(STORE)).await;
        Self(match kind {
            RemovalKind::TwoFiles => {
                vec![take_of_any_kind(&mut files), take_of_any_kind(&mut files)]
            }
            RemovalKind::Folder => vec![folders.swap_remove(below(folders.len()))],
            RemovalKind::LogSuffix => {
                files.retain(|path| path.extension().is_some_and(|end| end == "log"));
                let first = files[below(files.len())].clone();
                files.retain(|path| path.parent() == first.parent() && *path >= first);
                files
            }
        })
    }

    /// Moves the files out of the data directory. Skips those that a running store has removed.
    pub(crate) async fn take_away(&self) {
        log::warn!("-- {:?} are removed", self.0);
        fs::create_dir_all(AWAY).await.unwrap();
        for (number, path) in self.0.iter().enumerate() {
            match fs::rename(path, away(number)).await {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                moved => moved.unwrap(),
            }
        }
    }

    /// Moves them back. Fails if the store has made others in their place.
    pub(crate) async fn put_back(&self) {
        for (number, path) in self.0.iter().enumerate() {
            assert!(!fs::exists(path).await.unwrap(), "{} was made anew", path.display());
            fs::rename(away(number), path).await.unwrap();
        }
    }
}

/// The files and the folders below a directory, each in the order of their paths.
pub(crate) async fn walk(directory: &Path) -> (Vec<PathBuf>, Vec<PathBuf>) {
    let (mut files, mut folders, mut due) = (Vec::new(), Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = due.pop() {
        // A running store may have removed it meanwhile.
        for entry in fs::read_dir(&directory).await.unwrap_or_default() {
            let path = directory.join(entry.name);
            if entry.is_dir {
                folders.push(path.clone());
                due.push(path);
            } else {
                files.push(path);
            }
        }
    }
    files.sort();
    folders.sort();
    (files, folders)
}

/// Takes a file out of the list. Each kind is as likely as another, however many files it has.
fn take_of_any_kind(files: &mut Vec<PathBuf>) -> PathBuf {
    let kind = |path: &PathBuf| path.extension().or(path.file_name()).map(ToOwned::to_owned);
    let mut kinds: Vec<_> = files.iter().map(kind).collect();
    kinds.sort();
    kinds.dedup();
    let chosen = &kinds[below(kinds.len())];
    let indexes: Vec<_> =
        (0..files.len()).filter(|index| kind(&files[*index]) == *chosen).collect();
    files.remove(indexes[below(indexes.len())])
}

fn away(number: usize) -> PathBuf {
    Path::new(AWAY).join(number.to_string())
}

pub(crate) fn below(bound: usize) -> usize {
    usize::try_from(random_u64()).unwrap() % bound
}
