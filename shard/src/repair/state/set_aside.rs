//! How much the store has set aside. Only a start adds to that, so a store without such files never
//! looks for them again.

use pinion_engine::SetAside;
use std::cell::Cell;
use std::path::Path;

#[derive(Default)]
pub(crate) struct SetAsideFiles(Cell<SetAside>);

impl SetAsideFiles {
    /// The last count.
    pub(crate) fn get(&self) -> SetAside {
        self.0.get()
    }

    /// Counts the files at a start, and reminds the operator of them.
    pub(crate) async fn find(&self, data_dir: &Path) {
        self.count(data_dir).await;
        if let files @ 1.. = self.get().files {
            log::warn!(
                "{} has {files} files that a start could not explain. Remove the folder when you \
                 have checked that no keys are missing",
                SetAside::directory(data_dir).display()
            );
        }
    }

    /// Notices what the operator has removed.
    pub(crate) async fn refresh(&self, data_dir: &Path) -> SetAside {
        if self.get().files > 0 {
            self.count(data_dir).await;
        }
        self.get()
    }

    async fn count(&self, data_dir: &Path) {
        match SetAside::count(data_dir).await {
            Ok(counted) => self.0.set(counted),
            Err(error) => log::warn!("the files that were set aside cannot be counted: {error}"),
        }
    }
}
