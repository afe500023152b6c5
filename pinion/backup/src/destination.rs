//! Where backups are kept: a directory, a tar archive, or a bucket of S3.

mod archive;
mod directory;
mod encrypted;
#[cfg(feature = "s3")]
mod s3;
mod s3_options;
mod temporary;
mod threads;

pub use s3_options::S3Options;

use crate::encryption::{Keys, Layout};
use crate::format::manifest::Record;
use crate::format::names::TEMPORARY_SUFFIX;
use crate::{BackupId, Error, FormatError};
use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use pinion_runtime::cold::ColdBuffer as _;
use pinion_types::cold_sort::{ColdCollect as _, ColdSort as _};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

/// The outcome of an operation of a [`Storage`].
type Pending<'a, T> = LocalBoxFuture<'a, io::Result<T>>;

/// Files in folders. A path is `FOLDER/FILE`.
pub trait Storage {
    /// The full name of a path, for messages. The empty path is the storage itself.
    fn locate(&self, path: &str) -> String;

    /// Writes a new file, durably and as a whole. It fails if the file exists.
    fn put(&self, path: String, bytes: Bytes) -> Pending<'_, ()>;

    /// Reads a file or a range of it. The error is [`io::ErrorKind::NotFound`] if there is no such
    /// file. A range that reaches beyond the file gives fewer bytes or an error.
    fn get(&self, path: String, range: Option<Range<u64>>) -> Pending<'_, Bytes>;

    /// The names of the folders.
    fn folders(&self) -> Pending<'_, Vec<String>>;

    /// The names and sizes of a folder's files. A folder that does not exist has none.
    fn list(&self, folder: String) -> Pending<'_, Vec<(String, u64)>>;

    /// Removes a file if it exists, and its folder if that is empty then.
    fn delete(&self, path: String) -> Pending<'_, ()>;

    /// Whether files can only be written, and not read again.
    fn is_stream(&self) -> bool {
        false
    }

    /// A sentence for each thing that may be of a backup, and that `folders` and `list` leave out.
    fn passed_over(&self) -> LocalBoxFuture<'_, Vec<String>> {
        Box::pin(std::future::ready(Vec::new()))
    }
}

/// A place for backups. Its errors name the file.
#[derive(Clone)]
pub struct Destination {
    storage: Rc<dyn Storage>,
    keys: Keys,
    /// Whether a file that is not encrypted is an error.
    refuses_plain: bool,
    /// The data files whose headers were read, by their paths. `None` for a plain one.
    layouts: Rc<RefCell<BTreeMap<String, Option<Layout>>>>,
}

impl Destination {
    /// A destination on any storage.
    pub fn new(storage: impl Storage + 'static) -> Self {
        let storage = Rc::new(storage);
        Self { storage, keys: Keys::default(), refuses_plain: false, layouts: Rc::default() }
    }

    /// A directory for new backups. It is made if it is missing, but its parent is not: that may be
    /// a disk which is not mounted.
    pub fn directory(path: &Path) -> Result<Self, Error> {
        directory::create(path).map_err(failed("use the directory", path.display()))?;
        Self::existing(path)
    }

    /// A directory with backups, or a file with what [`Self::standard_output`] has written.
    pub fn existing(path: &Path) -> Result<Self, Error> {
        if path.is_dir() {
            return directory::open(path).map_err(failed("open", path.display()));
        }
        archive::open(path)
    }

    /// Standard output, which gets one backup as a tar archive.
    pub fn standard_output() -> Result<Self, Error> {
        archive::standard_output().map_err(failed("use", "standard output"))
    }

    /// The archive on standard input. A pipe is first copied to a temporary file.
    pub fn standard_input() -> Result<Self, Error> {
        archive::standard_input()
    }

    /// The prefix of a bucket, from a URL such as `s3://BUCKET/PREFIX`. It needs the feature `s3`.
    pub fn s3(url: &str, options: &S3Options) -> Result<Self, Error> {
        #[cfg(feature = "s3")]
        return s3::open(url, options);
        #[cfg(not(feature = "s3"))]
        {
            let _ = (url, options);
            let why = "this program is built without the feature `s3`; `cargo build --release` in \
                       the checkout builds it with all default features";
            Err(Error::Destination(why.to_owned()))
        }
    }

    /// A temporary file, to which each write is appended.
    pub(crate) fn temporary() -> Result<Self, Error> {
        temporary::open()
    }

    pub(crate) fn is_stream(&self) -> bool {
        self.storage.is_stream()
    }

    pub(crate) fn locate(&self, path: &str) -> String {
        self.storage.locate(path)
    }

    pub(crate) async fn put(&self, path: &str, bytes: impl Into<Bytes>) -> Result<(), Error> {
        self.put_sealed(path, self.seal(path, bytes.into())?).await
    }

    /// Writes what [`Self::seal`] has returned.
    pub(crate) async fn put_sealed(&self, path: &str, bytes: Bytes) -> Result<(), Error> {
        self.storage.put(path.to_owned(), bytes).await.map_err(failed("write", self.locate(path)))
    }

    /// Fails unless a folder takes a file of this size. A command checks that before it renews an
    /// old GC barrier: restarted on a full destination, it would keep old versions for ever.
    pub(crate) async fn check_space(&self, folder: &str, bytes: usize) -> Result<(), Error> {
        let path = format!("{folder}/{:016x}{TEMPORARY_SUFFIX}", pinion_runtime::random_u64());
        self.put(&path, vec![0; bytes]).await?;
        self.delete_path(&path).await
    }

    /// Reads a file or a range of it, and decrypts that if it is encrypted.
    pub(crate) async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        match range {
            None => self.get_whole(path).await,
            Some(_) if self.keys.is_empty() => self.get_stored(path, range).await,
            Some(range) => Box::pin(self.get_range(path, range)).await,
        }
    }

    async fn get_stored(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, Error> {
        let read = self.storage.get(path.to_owned(), range.clone()).await;
        let bytes = read.map_err(failed("read", self.locate(path)))?;
        match range.is_none_or(|range| range.end - range.start == bytes.len() as u64) {
            true => Ok(bytes),
            false => Err(self.damaged(path, FormatError::CutShort)),
        }
    }

    /// Reads and checks a record of a backup. `None` if the file does not exist.
    pub(crate) async fn record<R: Record>(
        &self,
        backup: BackupId,
        file: &str,
    ) -> Result<Option<R>, Error> {
        let path = backup.path(file);
        match self.get(&path, None).await {
            Ok(file) => R::decode(&file, backup).map(Some).map_err(|why| self.damaged(&path, why)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn folders(&self) -> Result<Vec<String>, Error> {
        self.storage.folders().await.map_err(failed("list", self.locate("")))
    }

    pub(crate) async fn passed_over(&self) -> Vec<String> {
        self.storage.passed_over().await
    }

    /// The complete and the unfinished backups, the oldest first. Other folders are ignored.
    pub(crate) async fn backups(&self) -> Result<Vec<BackupId>, Error> {
        let folders = self.folders().await?;
        let mut backups: Vec<BackupId> = folders.iter().flat_map(|name| name.parse()).collect();
        backups.cold_sort();
        Ok(backups)
    }

    /// The names and sizes of a backup's files.
    pub(crate) async fn list(&self, backup: BackupId) -> Result<BTreeMap<String, u64>, Error> {
        let folder = backup.to_string();
        let files = self.storage.list(folder.clone()).await;
        Ok(files.map_err(failed("list", self.locate(&folder)))?.into_iter().cold_collect())
    }

    /// Removes files of a backup, several at a time.
    pub(crate) async fn delete(&self, backup: BackupId, files: &[String]) -> Result<(), Error> {
        use futures_util::{StreamExt as _, TryStreamExt as _};
        const AT_ONCE_MAX: usize = 16;
        let delete = async |path: String| self.delete_path(&path).await;
        let paths = futures_util::stream::iter(files).map(|file| backup.path(file));
        paths.map(delete).cold_buffer_unordered(AT_ONCE_MAX).try_collect().await
    }

    /// The names of the files in a folder.
    pub(crate) async fn list_folder(&self, folder: &str) -> Result<Vec<String>, Error> {
        let files = self
            .storage
            .list(folder.to_owned())
            .await
            .map_err(failed("list", self.locate(folder)))?;
        Ok(files.into_iter().map(|(name, _)| name).collect())
    }

    /// Removes a file if it exists.
    pub(crate) async fn delete_path(&self, path: &str) -> Result<(), Error> {
        self.layouts.borrow_mut().remove(path);
        self.storage.delete(path.to_owned()).await.map_err(failed("remove", self.locate(path)))
    }

    pub(crate) fn damaged(&self, path: &str, error: FormatError) -> Error {
        Error::Format { file: self.locate(path), error }
    }
}

fn failed(action: &'static str, file: impl std::fmt::Display) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::Storage { action, file: file.to_string(), error }
}
