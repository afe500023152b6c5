//! The tables of a stopped store's region as a tree, for tools that only read.

use super::{EditSink, Files, Tree, TreeEnv, TreeOptions};
use crate::Error;
use crate::cache::BlockCache;
use crate::manifest::{ManifestEdit, TreeState};
use futures_util::future::LocalBoxFuture;
use std::path::PathBuf;
use std::rc::Rc;

impl Tree {
    /// Like [`Self::open`], but no file is removed, and the tree takes no edits.
    pub async fn open_read_only(
        cache: Rc<BlockCache>,
        directory: PathBuf,
        state: TreeState,
    ) -> Result<Self, Error> {
        let env = Rc::new(TreeEnv::new(TreeOptions::default(), cache));
        let files = Rc::new(Files::new(directory.clone(), state.next_file));
        Self::open_with(env, Rc::new(ReadOnlySink(directory)), files, state).await
    }
}

struct ReadOnlySink(PathBuf);

impl EditSink for ReadOnlySink {
    fn commit(&self, _: ManifestEdit) -> LocalBoxFuture<'_, Result<(), Error>> {
        Box::pin(async { Err(Error::io(&self.0, std::io::ErrorKind::ReadOnlyFilesystem.into())) })
    }
}
