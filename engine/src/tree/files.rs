//! A tree's files: their numbers, and those that are to be removed.

use super::Tree;
use super::notifier::ChangeNotifier;
use crate::Error;
use crate::linker::UNFINISHED_COPY;
use crate::manifest::{TableRef, TreeState, table_file_name, table_file_number};
use pinion_runtime::compiled_once;
use pinion_runtime::fs;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

/// A tree's directory.
pub(crate) struct Files {
    directory: RefCell<PathBuf>,
    next: Cell<u64>,
    /// Files that nobody reads any more. Bounded by the files that there are.
    obsolete: RefCell<VecDeque<u64>>,
    /// The files are somebody else's, or nobody knows whose.
    given_up: Cell<bool>,
    /// The tree's notifier. It is here because a table becomes obsolete when its last reader ends.
    pub(crate) notifier: Rc<ChangeNotifier>,
}

impl Files {
    pub(crate) fn new(directory: PathBuf, next: u64) -> Self {
        Self {
            directory: RefCell::new(directory),
            next: Cell::new(next),
            obsolete: RefCell::default(),
            given_up: Cell::new(false),
            notifier: Rc::default(),
        }
    }

    pub(crate) fn directory(&self) -> PathBuf {
        self.directory.borrow().clone()
    }

    /// The directory has another name now.
    pub(crate) fn move_to(&self, directory: PathBuf) {
        *self.directory.borrow_mut() = directory;
    }

    /// From here on no file is removed.
    pub(crate) fn give_up(&self) {
        self.given_up.set(true);
        self.obsolete.take();
        self.notifier.notify();
    }

    pub(crate) fn path(&self, file: u64) -> PathBuf {
        self.directory.borrow().join(table_file_name(file))
    }

    /// No file has this number or a higher one.
    pub(crate) fn next(&self) -> u64 {
        self.next.get()
    }

    /// A number that no file has.
    pub(crate) fn allocate(&self) -> u64 {
        let file = self.next.get();
        self.next.set(file + 1);
        file
    }

    /// No file below `next` is to be made any more.
    pub(crate) fn skip_to(&self, next: u64) {
        self.next.set(next.max(self.next.get()));
    }

    pub(crate) fn add_obsolete(&self, file: u64) {
        if !self.given_up.get() {
            self.obsolete.borrow_mut().push_back(file);
            self.notifier.notify();
        }
    }

    pub(crate) fn has_obsolete(&self) -> bool {
        !self.obsolete.borrow().is_empty()
    }

    pub(crate) fn obsolete_count(&self) -> usize {
        self.obsolete.borrow().len()
    }

    /// Removes what nobody reads any more. What cannot be removed is tried again the next time.
    #[compiled_once(?Send)]
    pub(crate) async fn purge(&self) -> Result<(), Error> {
        let mut purged = Ok(());
        let count = self.obsolete.borrow().len();
        for _ in 0..count {
            purged = self.purge_next().await.and(purged);
        }
        purged
    }

    /// The same for the file that has waited longest.
    #[compiled_once(?Send)]
    pub(crate) async fn purge_next(&self) -> Result<(), Error> {
        let Some(file) = self.obsolete.borrow_mut().pop_front() else { return Ok(()) };
        self.notifier.notify();
        let path = self.path(file);
        match fs::remove_large_file(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.add_obsolete(file);
                Err(Error::io(&path, error))
            }
            _ => Ok(()),
        }
    }

    /// Removes tables in the directory that the state does not name: what a crash left behind.
    pub(crate) async fn remove_strays(&self, state: &TreeState) -> Result<(), Error> {
        let directory = self.directory();
        let entries =
            fs::read_dir(&directory).await.map_err(|error| Error::io(&directory, error))?;
        let mut has_removed = false;
        for entry in &entries {
            let stray = table_file_number(&entry.name).is_some_and(|file| {
                !entry.is_dir && state.tables.iter().all(|table| table.file != file)
            });
            // A copy of a table that was deleted may be its last one.
            let is_there = |table: &TableRef| entries.iter().any(|it| it.name == table.file_name());
            let is_spent = entry.name == "restored.tmp" && state.tables.iter().all(is_there);
            if stray || is_spent || entry.name == UNFINISHED_COPY {
                let path = directory.join(&entry.name);
                fs::remove_file(&path).await.map_err(|error| Error::io(&path, error))?;
                has_removed = true;
            }
        }
        // If one came back after a power cut, a start might no longer be able to explain it.
        if has_removed { self.sync().await } else { Ok(()) }
    }

    /// Makes the names of new files durable.
    pub(crate) async fn sync(&self) -> Result<(), Error> {
        let directory = self.directory();
        fs::sync_dir(&directory).await.map_err(|error| Error::io(&directory, error))
    }
}

impl Tree {
    /// Removes files that nobody reads any more.
    ///
    /// # Errors
    /// When a file could not be removed; it is tried again the next time.
    #[cfg(test)]
    pub(crate) async fn purge_obsolete(&self) -> Result<(), Error> {
        self.0.files.purge().await
    }

    /// Removes the file that has waited longest for it. A large one takes a second or so.
    ///
    /// # Errors
    /// When the file could not be removed; it is tried again the next time.
    #[compiled_once(?Send)]
    pub(crate) async fn purge_next(&self) -> Result<(), Error> {
        self.0.files.purge_next().await
    }

    /// Removes them at the end of a flush or a compaction, unless the trees' owner does it. A file
    /// that cannot be removed is tried again after the next one.
    pub(crate) async fn purge_after_step(&self) {
        if self.0.env.removes_files {
            drop(self.0.files.purge().await);
        }
    }

    /// Grows whenever the tree gets or loses a table.
    pub(crate) fn last_edit(&self) -> u64 {
        self.0.state.borrow().edit
    }

    /// How many files nobody reads any more.
    pub(crate) fn obsolete_count(&self) -> usize {
        self.0.files.obsolete_count()
    }

    /// Whether there are files that nobody reads any more.
    pub(crate) fn has_obsolete(&self) -> bool {
        self.0.files.has_obsolete()
    }
}
